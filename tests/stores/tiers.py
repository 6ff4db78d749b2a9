#!/usr/bin/env python3
"""Tiers on real processes and real stores:

    tests/run tiers MB [PASS ...]

librdkafka writes transactions while leaders are killed, the store is paused and a broker loses its disk. Then every committed
record is read from offset 0, the bucket must hold only what its manifests name, and disks and objects are searched for values.

    seaweedfs     MB of committed records, three brokers, encryption: the search must find nothing
    azurite       4 MB, one broker, no encryption: the search must find values
    folder        4 MB, one broker, encryption
"""
import base64, os, random, re, shutil, signal, struct, sys, tempfile, time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition  # type: ignore[import-not-found]

import processes, stores
from processes import output_of, until, until_none
from single_broker import BINARY, Broker

TOPIC, PARTITIONS, PREFIX = "tiered", 3, "tiers"
KNOWN = b"a value that only clients may see"
# A value goes on with the numbers of its producer, its transaction and its record, and with bytes that follow from them.
LABEL = struct.Struct(">BIH")
RECORD_BYTES = 4000
NOISE = random.Random(31).randbytes(1 << 20)
# The MB of the first pass in the part `stores`, and of the other passes.
USUAL_MB, SHORT_MB = 20, 4
BEGAN = time.monotonic()
SETTINGS = {
    "millrace.durability": "fsync", "log.initial.task.delay.ms": 100, "log.retention.check.interval.ms": 200,
    "log.segment.delete.delay.ms": 100, "transaction.state.log.num.partitions": 2, "offsets.topic.num.partitions": 1,
    "remote.log.manager.task.interval.ms": 200, "millrace.remote.delete.delay.ms": 500,
    "millrace.remote.listing.interval.ms": 1000, "millrace.remote.removal.repeat.ms": 1000,
}


class Folder:
    """A folder with the methods of `stores.Store`."""

    process = None

    def __init__(self, path: Path) -> None:
        self.path, self.url = path, "file://"
        (path / PREFIX).mkdir(parents=True)

    def properties(self, prefix: str) -> dict[str, str]:
        return {"remote.log.storage.system.enable": "true", "millrace.remote.url": f"file://{self.path}/{prefix}"}

    def keys(self, prefix: str) -> list[str]:
        return [str(file.relative_to(self.path)) for file in files_in(self.path / prefix)]

    def read(self, key: str) -> bytes:
        return (self.path / key).read_bytes()


class Cluster:
    """Brokers that are controllers too, with one store and the tiered topic."""

    def __init__(self, folder: Path, size: int, store: stores.Store | Folder, is_encrypted: bool, segment_bytes: int) -> None:
        self.folder, self.store = folder, store
        ports = {node: (processes.free_port(), processes.free_port()) for node in range(1, size + 1)}
        common = SETTINGS | store.properties(PREFIX) | {
            "controller.quorum.voters": ",".join(f"{node}@127.0.0.1:{port}" for node, (_, port) in ports.items()),
            **{f"{name}.replication.factor": size for name in ("default", "offsets.topic", "transaction.state.log")},
            "min.insync.replicas": min(size, 2), "transaction.state.log.min.isr": min(size, 2)}
        folder.mkdir()
        if is_encrypted:
            (folder / "keys").touch(0o600)
            (folder / "keys").write_bytes(b"one=" + base64.b64encode(os.urandom(32)))
            common["millrace.encryption.key.file"] = folder / "keys"
        self.brokers = {node: Broker("millrace", f"{folder}/{node}", common | {
            "node.id": node, "advertised.listeners": f"PLAINTEXT://127.0.0.1:{port}",
            "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}"}) for node, (port, controller) in ports.items()}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port, _ in ports.values())
        for broker in self.brokers.values():
            broker.start()
        until("all brokers serve", lambda: self.ask("broker-api-versions").count(" (id: ") == size)
        output_of(BINARY, "topics", "--bootstrap-server", self.bootstrap, "--create", "--topic", TOPIC, "--partitions", str(PARTITIONS),
                  "--config", "remote.storage.enable=true", "--config", "local.retention.ms=1000",
                  "--config", f"internal.segment.bytes={segment_bytes}")
        self.wait_in_sync()

    def say(self, words: str) -> None:
        print(f"{time.monotonic() - BEGAN:3.0f} s, {self.folder.parent.name}: {words}\n", end="", flush=True)

    def ask(self, words: str) -> str:
        """What a command of `millrace` prints, or nothing if it fails."""
        processes.left()
        for node, broker in self.brokers.items():
            assert broker.process.returncode is not None or broker.process.poll() is None, f"broker {node} has ended by itself"
        with suppress(processes.Failed):
            return output_of(BINARY, *words.split(), "--bootstrap-server", self.bootstrap)
        return ""

    def offsets(self, time: str) -> list[int]:
        def ask() -> list[int]:
            found = re.findall(r":(\d+)$", self.ask(f"get-offsets --topic {TOPIC} --time {time}"), re.MULTILINE)
            return list(map(int, found)) if len(found) == PARTITIONS else []

        return until(f"all leaders tell their {time} offsets", ask)

    def leader(self, partition: int) -> Broker:
        line = rf"Partition: {partition}\s+Leader: (\d+)"
        return self.brokers[int(until("a leader", lambda: re.search(line, self.ask(f"topics --describe --topic {TOPIC}")))[1])]

    def wait_in_sync(self) -> None:
        def is_in_sync() -> bool:
            in_sync = re.findall(r"Isr: ([\d,]*)", self.ask("topics --describe"))
            return len(in_sync) >= PARTITIONS and all(len(re.findall(r"\d+", ids)) == len(self.brokers) for ids in in_sync)

        until("all replicas are in sync", is_in_sync, 90, 0.2)


class Writer:
    """One transactional id. A fifth of its transactions is aborted."""

    def __init__(self, cluster: Cluster, number: int, records: int, stop: Event, hurries: Callable[[], bool]) -> None:
        self.cluster, self.number, self.records, self.stop, self.hurries = cluster, number, records, stop, hurries
        self.begun = 0
        # Transactions by number. The producer of an uncertain one was fenced during the commit.
        self.committed: set[int] = set()
        self.uncertain: set[int] = set()

    def run(self) -> None:
        while not self.stop.is_set():
            producer = Producer({
                "bootstrap.servers": self.cluster.bootstrap, "transactional.id": f"writer-{self.number}", "linger.ms": 5,
                "transaction.timeout.ms": 30_000, "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200, "log_level": 0})
            try:
                repeat(producer.init_transactions)
                while not self.stop.is_set():
                    self.transact(producer)
                    self.stop.wait(0 if self.hurries() else 0.1)
            except KafkaException as error:
                self.cluster.say(f"writer {self.number} begins anew: {error}")

    def transact(self, producer: Producer) -> None:
        number, self.begun = self.begun, self.begun + 1
        producer.begin_transaction()
        for index in range(self.records):
            producer.produce(TOPIC, value_of(self.number, number, index), partition=index % PARTITIONS)
        if number % 5 == 2:
            producer.flush(30)
            return repeat(producer.abort_transaction)
        self.uncertain.add(number)
        repeat(producer.commit_transaction)
        self.uncertain.remove(number)
        self.committed.add(number)


def repeat(call: Callable[[float], None]) -> None:
    while processes.left():
        try:
            return call(10)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def value_of(writer: int, transaction: int, index: int) -> bytes:
    begin = (writer * 104_729 + transaction * 7_919 + index * 1_009) % (len(NOISE) - RECORD_BYTES)
    return KNOWN + LABEL.pack(writer, transaction, index) + NOISE[begin:begin + RECORD_BYTES - len(KNOWN) - LABEL.size]


def files_in(folder: Path) -> list[Path]:
    return [Path(parent, name) for parent, _, names in os.walk(folder) for name in names]


@contextmanager
def paused(store: stores.Store | Folder) -> Iterator[None]:
    if store.process:
        store.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        if store.process:
            store.process.send_signal(signal.SIGCONT)


def strike(cluster: Cluster, go_on: Callable[[], None]) -> None:
    """The faults. `go_on` returns when further records are committed, and is called eight times."""
    def restart(broker: Broker, loses_disk: bool = False) -> None:
        broker.end(signal.SIGKILL)
        if loses_disk:
            shutil.rmtree(broker.data)
            output_of(BINARY, "format", "-t", "AAAAAAAAAAAAAAAAAAAAAQ", "-c", broker.properties)
        if len(cluster.brokers) > 1:
            go_on()
            broker.start()
        else:
            broker.start()
            go_on()

    go_on()
    restart(cluster.leader(0))
    cluster.wait_in_sync()
    with paused(cluster.store):
        go_on()
        restart(cluster.leader(1))
    cluster.wait_in_sync()
    go_on()
    until("each partition has records only in its tier", lambda: all(cluster.offsets("earliest-local")))
    restart(cluster.leader(2), loses_disk=len(cluster.brokers) > 1)
    cluster.wait_in_sync()
    restart(cluster.leader(0))
    go_on()
    cluster.wait_in_sync()


def write(cluster: Cluster, megabytes: int) -> list[Writer]:
    """The writers go on slowly while no fault waits for their progress."""
    records = min(max(megabytes * 2, 24), 600)
    stop, wanted = Event(), [0.0]
    writers = [Writer(cluster, number, records, stop, lambda: committed_mb() < wanted[0]) for number in range(2)]

    def committed_mb() -> float:
        return sum(len(writer.committed) for writer in writers) * records * RECORD_BYTES / 1e6

    def go_on() -> None:
        wanted[0] = max(wanted[0] + megabytes / 8, committed_mb() + megabytes / 16)
        until(f"{wanted[0]:.0f} MB are committed", lambda: committed_mb() >= wanted[0] or any(task.done() for task in tasks), 120, 0.01)

    with ThreadPoolExecutor() as pool:
        tasks = [pool.submit(writer.run) for writer in writers]
        try:
            strike(cluster, go_on)
        finally:
            stop.set()
        for task in tasks:
            task.result()
    cluster.say(f"{committed_mb():.0f} MB in {sum(len(writer.committed) for writer in writers)} transactions are committed, "
                f"of {sum(writer.begun for writer in writers)} begun")
    return writers


def read_back(cluster: Cluster, writers: list[Writer]) -> int:
    """Each partition has each writer's committed records once and in order, and no others. Returns their number."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "enable.auto.commit": False, "check.crcs": True,
                         "isolation.level": "read_committed", "auto.offset.reset": "error", "enable.partition.eof": True,
                         "fetch.queue.backoff.ms": 10})
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
    seen: dict[tuple[int, int], list[tuple[int, int]]] = {(writer.number, at): [] for writer in writers for at in range(PARTITIONS)}
    ended: set[int] = set()
    while len(ended) < PARTITIONS and processes.left():
        for record in consumer.consume(500, 0.1):
            if error := record.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                ended.add(record.partition())
                continue
            value = record.value()
            number, transaction, index = LABEL.unpack_from(value, len(KNOWN))
            assert value == value_of(number, transaction, index), f"offset {record.offset()} of {record.partition()} has changed"
            seen[number, record.partition()].append((transaction, index))
    consumer.close()
    for (number, partition), found in seen.items():
        writer = writers[number]
        visible = writer.committed | (writer.uncertain & {transaction for transaction, _ in seen[number, 0]})
        expected = [(transaction, index) for transaction in sorted(visible) for index in range(partition, writer.records, PARTITIONS)]
        assert found == expected, (f"partition {partition} has {len(found)} records of writer {number}, not {len(expected)}; "
                                   f"these differ: {sorted(set(found) ^ set(expected))[:10]}")
    return sum(map(len, seen.values()))


def orphans(cluster: Cluster) -> set[str]:
    """The keys that are in the bucket or in the newest manifest of a partition, but not in both."""
    keys = {key for key in cluster.store.keys(PREFIX) if "/owner/" not in key}
    named = {key for key in keys if re.fullmatch(rf"{PREFIX}/[^/]+/identity", key)}
    by_age = sorted((key for key in keys if key.endswith(".manifest")), key=lambda key: list(map(int, re.findall(r"\d+", key)[-2:])))
    newest = {key.rpartition("/")[0]: key for key in by_age}
    if len(named) != 1 or len(newest) != PARTITIONS:
        return named | set(newest.values()) or {"identity"}
    for prefix, key in newest.items():
        copy = cluster.folder / "copies" / key
        copy.parent.mkdir(parents=True, exist_ok=True)
        try:
            copy.write_bytes(cluster.store.read(key))
        except FileNotFoundError:
            return {key}
        dump = output_of(BINARY, "dump-log", "--files", copy)
        named |= {key, key.removesuffix(".manifest") + ".spare", *(f"{prefix}/{name}" for name in re.findall(r"\d+-\d+\.(?:log|index|snapshot|attached)", dump))}
    return keys ^ named


def holders(names: Iterable[str], read: Callable[[str], bytes]) -> list[str]:
    """Those that hold a record's value. Brokers delete files meanwhile."""
    def holds(name: str) -> bool:
        with suppress(FileNotFoundError):
            return KNOWN in read(name)
        return False

    return list(filter(holds, names))


def prove(folder: Path, store: stores.Store | Folder, size: int, is_encrypted: bool, megabytes: int) -> None:
    cluster = Cluster(folder, size, store, is_encrypted, min(max(megabytes * 20_000, 200_000), 32 << 20))

    def search_disks() -> list[str]:
        files = [str(file) for broker in cluster.brokers.values() for file in files_in(Path(broker.folder))]
        return holders(files, lambda file: Path(file).read_bytes())

    writers = write(cluster, megabytes)
    on_disks = search_disks()
    until("no broker has a record on its disk", lambda: not any(broker.log_bytes(TOPIC) for broker in cluster.brokers.values()), 120)
    assert cluster.offsets("earliest") == [0] * PARTITIONS
    cluster.say("all is uploaded")
    cluster.say(f"{read_back(cluster, writers)} records are read from the store")
    if isinstance(store, Folder):
        # A kill in the middle of a write leaves such a file, but not in every run.
        beside = next(key for key in store.keys(PREFIX) if key.endswith(".log"))
        (store.path / beside).with_name("0-0.log.0a1b.tmp").touch()
    until_none("the bucket has what the manifests name", lambda: orphans(cluster), 60, 0.3)
    keys = store.keys(PREFIX)
    in_store = holders(keys, store.read)
    on_disks += search_disks()
    cluster.say(f"{len(keys)} objects, no orphan; values are found in {len(in_store)} objects and {len(on_disks)} files")
    assert not (in_store or on_disks) if is_encrypted else in_store and on_disks, in_store + on_disks
    cluster.ask(f"topics --delete --topic {TOPIC}")
    until_none("a deleted topic has no objects", lambda: [key for key in store.keys(PREFIX) if not re.search("/identity$|/owner/", key)], 60, 0.2)
    cluster.say("the deleted topic's objects are gone")


def main(folder: Path) -> None:
    """The passes run at the same time, since they mostly wait."""
    megabytes = int(sys.argv[1]) if sys.argv[1:] else USUAL_MB
    passes: dict[str, tuple[Callable[[Path], stores.Store | Folder], int, bool, int]] = {
        "seaweedfs": (stores.seaweedfs, 3, True, megabytes), "azurite": (stores.azurite, 1, False, SHORT_MB), "folder": (Folder, 1, True, SHORT_MB)}
    if not set(sys.argv[2:]) <= set(passes):
        raise SystemExit(__doc__)
    processes.DEADLINE[0] = time.time() + 300 + megabytes / 4
    running = {name: passes[name][0](folder / name / "store") for name in sys.argv[2:] or passes}
    with ThreadPoolExecutor() as pool:
        tasks = {pool.submit(prove, folder / name / "cluster", store, *passes[name][1:]): name for name, store in running.items()}
        try:
            for task in as_completed(tasks):
                for output in folder.glob(f"{tasks[task]}/cluster/*/output") if task.exception() else ():
                    print(f"== {output}", *output.read_text().splitlines()[-40:], sep="\n")
                task.result()
        finally:
            processes.DEADLINE[0] = 0
            processes.end_all()


signal.signal(signal.SIGTERM, signal.default_int_handler)
with tempfile.TemporaryDirectory(prefix="millrace-tiers-") as temporary:
    try:
        main(Path(temporary))
    finally:
        processes.end_all()
