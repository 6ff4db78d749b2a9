#!/usr/bin/env python3
"""Three brokers lose their power at once, on real file systems. No acknowledged record may be missing afterwards.

    tests/run power-cuts        CUTS=5 for each of ext4, XFS and btrfs

The brokers' file system is on a loop device, whose file is on a second one. A cut shuts that second file system down
without a flush. So both the page cache and the "cache of the disk" are lost, as with a real disk.
On tmpfs and overlayfs the brokers are only killed, and must log no warning about their files.
"""
import fcntl, os, random, re, signal, struct, tempfile, time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition  # type: ignore[import-not-found]

from processes import DEADLINE, end_all, free_port, left, output_of, until
from single_broker import BINARY, Broker

CUTS = int(os.environ.get("CUTS", 5))
SMALL_PARTITIONS = 24
# EXT4_IOC_SHUTDOWN, and its flag that drops all unsynced data.
SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
REPLAYED = "restored records from the journal"
ABOUT_FILES = re.compile(r"(WARN|ERROR).*(journal|log directory|not as this broker left it|log is damaged)")

# A topic, a partition and an offset.
Place = tuple[str, int, int]


class Cluster:
    """Brokers whose data is in `data`. Their properties and their output are not."""

    def __init__(self, folder: Path, data: Path) -> None:
        ports = {node: (free_port(), free_port()) for node in (1, 2, 3)}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port, _ in ports.values())
        self.brokers = [Broker("millrace", f"{folder}/{node}", {
            "node.id": node, "log.dirs": data / str(node), "millrace.durability": "fsync",
            "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{port}",
            "controller.quorum.voters": ",".join(f"{other}@127.0.0.1:{both[1]}" for other, both in ports.items()),
            "default.replication.factor": 3, "min.insync.replicas": 2, "log.segment.bytes": 1 << 20,
            # Cuts then meet checkpoints of the journal and of the rows.
            "millrace.log.journal.bytes": 2 << 20, "replica.high.watermark.checkpoint.interval.ms": 300,
        }) for node, (port, controller) in ports.items()]
        self.acknowledged: dict[Place, bytes] = {}
        self.start()
        for topic, partitions in (("small", SMALL_PARTITIONS), ("large", 2)):
            self.command("topics", "--create", "--topic", topic, "--partitions", str(partitions))

    def command(self, verb: str, *options: str) -> str:
        return output_of(BINARY, verb, "--bootstrap-server", self.bootstrap, *options)

    def start(self) -> None:
        """Drops the output of the last run, which ends with the errors of a disk without power."""
        for broker in self.brokers:
            Path(broker.folder, "output").unlink(missing_ok=True)
            broker.start()
        until("all brokers serve", lambda: self.output().count("Kafka Server started") == len(self.brokers))
        until("all replicas are in sync", lambda: not self.command("topics", "--describe", "--under-replicated-partitions").strip())

    def kill(self) -> None:
        for broker in self.brokers:
            broker.end(signal.SIGKILL)

    def output(self) -> str:
        return "".join(Path(broker.folder, "output").read_text(errors="replace") for broker in self.brokers)

    def write_until(self, cut: Callable[[], None]) -> None:
        """Writes small records to many partitions, and large ones that followers write past the page cache."""
        def note(error: KafkaError | None, record: Message) -> None:
            if not error:
                self.acknowledged[record.topic(), record.partition(), record.offset()] = record.key()

        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "linger.ms": 0, "log_level": 0, "on_delivery": note})
        wanted = len(self.acknowledged) + random.randrange(2000, 8000)
        while left() and len(self.acknowledged) < wanted:
            sizes = [("small", index, random.randrange(50, 2000)) for index in range(SMALL_PARTITIONS)]
            for topic, index, size in [*sizes, ("large", random.randrange(2), random.randrange(30_000, 200_000))]:
                key = os.urandom(8)
                producer.produce(topic, key * (size // 8), key, index)
            while left() and len(producer) > 100:
                producer.poll(0.001)
        cut()
        self.kill()
        producer.poll(0.5)
        producer.purge()

    def check(self) -> None:
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": "none", "enable.auto.commit": False,
                             "enable.partition.eof": True, "check.crcs": True, "fetch.queue.backoff.ms": 1, "log_level": 0})
        unread = {place[:2] for place in self.acknowledged}
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for topic, index in unread])
        found = {}
        while unread and left():
            if not (record := consumer.poll(0.1)):
                continue
            if not (error := record.error()):
                found[record.topic(), record.partition(), record.offset()] = record.key()
            else:
                assert error.code() == KafkaError._PARTITION_EOF, error
                unread.discard((record.topic(), record.partition()))
        consumer.close()
        lost = [place for place, key in self.acknowledged.items() if found.get(place) != key]
        assert not lost, f"{len(lost)} of {len(self.acknowledged)} acknowledged records are lost, such as {lost[0]}"
        self.check_output()

    def check_output(self) -> None:
        complaints = [line for line in self.output().splitlines() if ABOUT_FILES.search(line)]
        assert not complaints, complaints[0]


@contextmanager
def mounted(target: Path, *options: str | Path) -> Iterator[None]:
    target.mkdir(exist_ok=True)
    output_of("mount", *options, target)
    try:
        yield
    finally:
        end_all()
        output_of("umount", target)


def format_file(path: Path, megabytes: int, kind: str) -> None:
    with path.open("w") as file:
        file.truncate(megabytes << 20)
    output_of(f"mkfs.{kind}", "-q", path)


def cut_power(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY)
    fcntl.ioctl(descriptor, SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
    os.close(descriptor)


def with_power_cuts(kind: str, folder: Path) -> str:
    disk, data = folder / "disk", folder / "data"
    format_file(folder / "disk.img", 8192, "ext4")
    cluster = None
    replays = 0
    for cuts in range(CUTS + 1):
        with ExitStack() as mounts:
            mounts.enter_context(mounted(disk, "-o", "loop", folder / "disk.img"))
            if not cluster:
                format_file(disk / "data.img", 6144, kind)
                os.sync()
            mounts.enter_context(mounted(data, "-o", "loop", disk / "data.img"))
            if cluster:
                cluster.start()
                replays += cluster.output().count(REPLAYED)
                cluster.check()
            cluster = cluster or Cluster(folder, data)
            if cuts < CUTS:
                cluster.write_until(partial(cut_power, disk))
    assert cluster and replays, "no cut has left a record in the journal only"
    return f"{len(cluster.acknowledged)} records in {CUTS} cuts; {replays} starts restored records from the journal"


def with_a_kill(kind: str, folder: Path) -> str:
    layers = ",".join(f"{name}dir={tempfile.mkdtemp(dir=folder)}" for name in ("lower", "upper", "work"))
    with mounted(folder / "data", "-t", kind, "-o", layers if kind == "overlay" else "size=4g", "none"):
        cluster = Cluster(folder, folder / "data")
        cluster.write_until(lambda: None)
        cluster.check_output()
        cluster.start()
        cluster.check()
    return f"{len(cluster.acknowledged)} records"


def main() -> None:
    cases = {kind: with_power_cuts for kind in ("ext4", "xfs", "btrfs")} | {kind: with_a_kill for kind in ("tmpfs", "overlay")}
    for kind, case in cases.items():
        DEADLINE[0] = time.time() + 60 * (CUTS + 1)
        with tempfile.TemporaryDirectory(prefix="millrace-power-") as folder:
            print(f"test {kind} ... ok: {case(kind, Path(folder))}", flush=True)
    print(f"test result: ok. {len(cases)} passed; 0 failed")


if __name__ == "__main__":
    main()
