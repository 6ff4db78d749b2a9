#!/usr/bin/env python3
"""Three brokers lose their power at once, on real file systems. No acknowledged record may be missing afterwards.

    tests/run power-cuts                    CUTS=5 for each of ext4, XFS and btrfs, plain, with linked folders and encrypted
    CASES="xfs xfs-linked" tests/run power-cuts
    MILLRACE_OLD_BIN=...                    adds the cases back and back-encrypted, in which that release starts after each cut

Each broker has its own file system, so that no broker's sync saves the data of another. In the linked cases, half of
its partition folders are symbolic links to a second file system of its own.
These file systems are on loop devices, whose files are on one outer file system. A cut shuts the outer one down without
a flush. So all lose both the page cache and the "cache of the disk" at the same moment, as real disks do.
In the encrypted cases, `storage decrypt` runs after every second cut, and must replay the journal as a start does.
On tmpfs and overlayfs the brokers are only killed, and must log no warning about their files.
"""
import base64, fcntl, itertools, os, random, re, shutil, signal, struct, tempfile, time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition  # type: ignore[import-not-found]

from processes import DEADLINE, end_all, free_port, left, output_of, until
from single_broker import BINARY, Broker

CUTS = int(os.environ.get("CUTS", 5))
OLD_BINARY = os.environ.get("MILLRACE_OLD_BIN")
NODES = (1, 2, 3)
PARTITIONS = {"many": 24, "few": 2}
# EXT4_IOC_SHUTDOWN, and its flag that drops all unsynced data.
SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
REPLAYED = "restored records from the journal"
ABOUT_FILES = re.compile(r"(WARN|ERROR).*(journal|log directory|not as this broker left it|log is damaged|partition with records is missing)")

# A topic, a partition and an offset.
Place = tuple[str, int, int]
# The topic, the partition and the size of each record that the producer sends in one round.
Round = list[tuple[str, int, int]]


def small() -> int:
    """The size of a batch for the journal."""
    return random.randrange(50, 2000)


def large() -> int:
    """The size of a batch that followers write past the page cache."""
    return random.randrange(30_000, 200_000)


def small_on_many() -> Round:
    return [("many", index, small()) for index in range(PARTITIONS["many"])] + [("few", random.randrange(PARTITIONS["few"]), large())]


def large_on_many() -> Round:
    return [("many", index, large()) for index in range(PARTITIONS["many"])]


def both_on_many() -> Round:
    return [("many", index, random.choice((small, large))()) for index in range(PARTITIONS["many"])]


class Cluster:
    """Brokers whose data is in `data`, in a folder for each node. Their properties and their output are not."""

    def __init__(self, folder: Path, data: Path, is_encrypted: bool = False, binary: str = BINARY) -> None:
        keys = folder / "master.keys"
        keys.write_bytes(b"cuts=" + base64.b64encode(os.urandom(32)))
        ports = {node: (free_port(), free_port()) for node in NODES}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port, _ in ports.values())
        self.brokers = [Broker("millrace", f"{folder}/{node}", {
            "node.id": node, "log.dirs": data / str(node) / "logs", "millrace.durability": "fsync",
            "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{port}",
            "controller.quorum.voters": ",".join(f"{other}@127.0.0.1:{both[1]}" for other, both in ports.items()),
            "default.replication.factor": 3, "min.insync.replicas": 2, "log.segment.bytes": 1 << 20,
            # Cuts then meet checkpoints of the journal and of the rows.
            "millrace.log.journal.bytes": 2 << 20, "replica.high.watermark.checkpoint.interval.ms": 300,
            **({"millrace.encryption.key.file": keys} if is_encrypted else {}),
        }, binary) for node, (port, controller) in ports.items()]
        self.acknowledged: dict[Place, bytes] = {}
        self.loads = itertools.cycle((small_on_many, large_on_many, both_on_many))
        self.data = data
        self.start()
        for topic, partitions in PARTITIONS.items():
            self.command("topics", "--create", "--topic", topic, "--partitions", str(partitions))

    def command(self, verb: str, *options: str) -> str:
        return output_of(BINARY, verb, "--bootstrap-server", self.bootstrap, *options)

    def start(self) -> None:
        """Drops the output of the last run, which ends with the errors of a disk without power."""
        for broker in self.brokers:
            Path(broker.folder, "output").unlink(missing_ok=True)
            broker.start()
        until("all brokers serve", lambda: self.output().count("Kafka Server started") == len(self.brokers))
        until("all replicas are in sync", self.is_in_sync)

    def is_in_sync(self) -> bool:
        """Fails early if a broker has lost files, because its partitions may never get a leader."""
        self.check_output()
        return not self.command("topics", "--describe", "--under-replicated-partitions").strip()

    def kill(self) -> None:
        for broker in self.brokers:
            broker.end(signal.SIGKILL)

    def decrypt(self) -> None:
        for broker in self.brokers:
            output_of(BINARY, "storage", "decrypt", "-c", broker.properties)

    def switch_to(self, binary: str) -> None:
        """Stops the brokers that run, and starts all with this binary."""
        for broker in self.brokers:
            broker.end(signal.SIGTERM)
            broker.binary = binary
        self.start()

    def link_folders(self, second: Path) -> None:
        """Stops the brokers, and moves every other partition folder below `second`, as an operator with a full disk does."""
        producer = self.producer()
        for topic, partitions in PARTITIONS.items():
            for index in range(partitions):
                producer.produce(topic, b"An empty partition has no folder.", b"first", index)
        assert producer.flush(left()) == 0
        folders = [Path(str(node), "logs", f"{topic}-{index}") for node in NODES for topic, count in PARTITIONS.items() for index in range(0, count, 2)]
        until("all replicas have a folder", lambda: all((self.data / folder).exists() for folder in folders))
        for broker in self.brokers:
            broker.end(signal.SIGTERM)
        for folder in folders:
            shutil.move(self.data / folder, second / folder)
            (self.data / folder).symlink_to(second / folder)
        for top, node in itertools.product((self.data, second), NODES):
            output_of("sync", "--file-system", top / str(node))
        self.start()

    def output(self) -> str:
        return "".join(Path(broker.folder, "output").read_text(errors="replace") for broker in self.brokers)

    def producer(self) -> Producer:
        def note(error: KafkaError | None, record: Message) -> None:
            if not error:
                self.acknowledged[record.topic(), record.partition(), record.offset()] = record.key()

        return Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "linger.ms": 0, "log_level": 0, "on_delivery": note})

    def write_until(self, cut: Callable[[], None]) -> None:
        """Writes the next kind of load, and cuts while records are in flight."""
        producer, load = self.producer(), next(self.loads)
        bytes_left = random.randrange(20 << 20, 40 << 20)
        while left() and bytes_left > 0:
            for topic, index, size in load():
                key = os.urandom(8)
                producer.produce(topic, key * (size // 8), key, index)
                bytes_left -= size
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
    target.mkdir(parents=True, exist_ok=True)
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


def with_power_cuts(kind: str, folder: Path, has_links: bool = False, is_encrypted: bool = False, older: str | None = None) -> str:
    """With an `older` binary, the cluster comes from that release, is not finalized, and goes back to it after each cut."""
    disk, data, second = folder / "disk", folder / "data", folder / "second"
    images = {top / str(node): disk / f"{top.name}-{node}.img" for top in ([data, second] if has_links else [data]) for node in NODES}
    format_file(folder / "disk.img", 2048 * (len(images) + 1), "ext4")
    cluster = None
    replays = 0
    for cuts in range(CUTS + 1):
        with ExitStack() as mounts:
            mounts.enter_context(mounted(disk, "-o", "loop", folder / "disk.img"))
            if not cluster:
                for image in images.values():
                    format_file(image, 2048, kind)
                output_of("sync", "--file-system", disk)
            for target, image in images.items():
                mounts.enter_context(mounted(target, "-o", "loop", image))
            if cluster:
                if is_encrypted and not older and cuts % 2 == 0:
                    cluster.decrypt()
                cluster.switch_to(older or BINARY)
                replays += cluster.output().count(REPLAYED)
                cluster.check()
            else:
                cluster = Cluster(folder, data, is_encrypted, older or BINARY)
                if has_links:
                    cluster.link_folders(second)
            if cuts < CUTS:
                if older:
                    cluster.switch_to(BINARY)
                cluster.write_until(partial(cut_power, disk))
    assert cluster
    has_journal = not (older and is_encrypted)
    assert replays or not has_journal, "no cut has left a record in the journal only"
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
    cases: dict[str, Callable[[Path], str]] = {}
    for kind in ("ext4", "xfs", "btrfs"):
        cases |= {kind: partial(with_power_cuts, kind), f"{kind}-linked": partial(with_power_cuts, kind, has_links=True),
                  f"{kind}-encrypted": partial(with_power_cuts, kind, is_encrypted=True)}
    if OLD_BINARY:
        cases |= {"back": partial(with_power_cuts, "ext4", older=OLD_BINARY),
                  "back-encrypted": partial(with_power_cuts, "ext4", is_encrypted=True, older=OLD_BINARY)}
    cases |= {kind: partial(with_a_kill, kind) for kind in ("tmpfs", "overlay")}
    chosen = os.environ.get("CASES", "").split() or list(cases)
    for name in chosen:
        DEADLINE[0] = time.time() + 60 * (CUTS + 1)
        with tempfile.TemporaryDirectory(prefix="millrace-power-") as folder:
            print(f"test {name} ... ok: {cases[name](Path(folder))}", flush=True)
    print(f"test result: ok. {len(chosen)} passed; 0 failed")


if __name__ == "__main__":
    main()
