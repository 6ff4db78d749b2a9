#!/usr/bin/env python3
"""Moves from a real Kafka 2.1.1 to Millrace with backup and restore, as docs/start/from-kafka.md describes.

That Kafka has no topic ids and no leader epoch in a fetch, and it stores messages of the formats 0, 1 and 2. librdkafka writes to it
before each of two backups. After the restore, librdkafka must read the same records and positions from both systems.
`tests/run stores` installs Kafka's jars and Java 8.
"""
import json, random, socket, struct, subprocess, time
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic  # type: ignore[import-not-found]

import processes
from mirrors import in_folder, say
from processes import until
from single_broker import BINARY, Answer, Broker, exchange
from stores import CACHE

# What docs/start/from-kafka.md gives for this version.
BACKUP_OPTIONS = ["--skip", "settings", "--skip", "quotas"]
RETIRED_SETTING = "message.format.version"
# The value of that setting for each old format. Format 2 is the default.
VERSIONS = {0: "0.9.0", 1: "0.10.2"}
# Format 0 has no timestamp. Format 2 always has a type, so it says "none" with a CreateTime of -1. librdkafka shows these pairs.
NO_TIMESTAMP_IN_FORMAT_0, NO_TIMESTAMP_IN_FORMAT_2 = (0, 0), (1, -1)
GROUP = "readers"
HOUR_MS = 3_600_000
FIRST_TIMESTAMP_MS = int(time.time() * 1000) - 3 * HOUR_MS
# Kafka compares `segment.ms` with the timestamps of records, so the test decides where a segment ends.
COMPACTED = {"cleanup.policy": "compact", "segment.ms": str(HOUR_MS), "min.cleanable.dirty.ratio": "0.01"}
# The records of one write to a partition.
RECORDS = 60


@dataclass
class Topic:
    name: str
    format: int
    compression: str = "none"
    partitions: int = 1
    value_bytes: int = 20
    settings: dict[str, str] = field(default_factory=dict)

    @property
    def is_compacted(self) -> bool:
        return self.settings.get("cleanup.policy") == "compact"


LARGE = Topic("large", 2, value_bytes=40_000)
TRANSACTIONS = Topic("transactions", 2, partitions=2)
TOPICS = [
    Topic("format-0", 0),
    Topic("format-0-gzip", 0, "gzip"),
    Topic("format-1", 1, partitions=2),
    Topic("format-1-append-time", 1, settings={"message.timestamp.type": "LogAppendTime"}),
    Topic("format-1-large", 1, value_bytes=40_000),
    Topic("format-1-gzip", 1, "gzip"),
    Topic("format-1-gzip-append-time", 1, "gzip", settings={"message.timestamp.type": "LogAppendTime"}),
    Topic("format-1-compacted", 1, settings=COMPACTED),
    Topic("format-1-gzip-compacted", 1, "gzip", settings=COMPACTED),
    Topic("format-2", 2, "gzip", partitions=3),
    Topic("format-2-append-time", 2, settings={"message.timestamp.type": "LogAppendTime"}),
    LARGE,
    TRANSACTIONS,
]
# A topic's name and a partition's index.
Partition = tuple[str, int]
PARTITIONS = [(topic.name, index) for topic in TOPICS for index in range(topic.partitions)]


class Record(NamedTuple):
    offset: int
    key: bytes | None
    # The type, and the milliseconds.
    timestamp: tuple[int, int]
    headers: list[tuple[str, bytes | None]] | None
    value: bytes | None


class OldKafka:
    """One broker and its ZooKeeper."""

    last_started: subprocess.Popen

    def __init__(self, folder: Path, session_ms: int = 60_000) -> None:
        self.folder, self.data = folder, folder / "data"
        zookeeper, port = processes.free_port(), processes.free_port()
        self.bootstrap = f"127.0.0.1:{port}"
        folder.mkdir()
        self.start("zookeeper", "org.apache.zookeeper.server.ZooKeeperServerMain", 32, lambda: accepts(zookeeper), {
            "dataDir": folder / "zookeeper", "clientPortAddress": "127.0.0.1", "clientPort": zookeeper, "forceSync": "no"})
        self.zookeeper = zookeeper
        self.start_broker = lambda: self.start("kafka", "kafka.Kafka", 192, lambda: names_controller(port), {
            "broker.id": 1, "listeners": f"PLAINTEXT://{self.bootstrap}", "log.dirs": self.data, "auto.create.topics.enable": "false",
            "zookeeper.connect": f"127.0.0.1:{zookeeper}", "zookeeper.session.timeout.ms": session_ms,
            "offsets.topic.num.partitions": 1, "offsets.topic.replication.factor": 1, "transaction.state.log.num.partitions": 1,
            "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1,
            "log.cleaner.backoff.ms": 100, "log.cleaner.dedupe.buffer.size": 2 << 20})
        self.start_broker()

    def kill_and_restart(self) -> None:
        def is_forgotten() -> bool:
            with socket.create_connection(("127.0.0.1", self.zookeeper), 5) as connection:
                connection.sendall(b"dump")
                return b"/brokers/ids/1" not in connection.makefile("rb").read()

        self.last_started.kill()
        until("the broker's session ends", is_forgotten, pause=0.5)
        self.start_broker()

    def start(self, name: str, main_class: str, heap_mb: int, answers: Callable[[], bool], settings: dict[str, object]) -> None:
        properties = self.folder / f"{name}.properties"
        properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        with open(self.folder / "output", "a") as output:
            self.last_started = process = processes.begin([
                CACHE / "java-8/bin/java", f"-Xmx{heap_mb}m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
                "-Dzookeeper.jmx.log4j.disable=true", "-cp", CACHE / "old-kafka/*", main_class, properties,
            ], cwd=self.folder, stdout=output, stderr=output)

        def is_ready() -> bool:
            assert process.poll() is None, f"{name} has ended with status {process.returncode}"
            try:
                return answers()
            except (OSError, EOFError):
                return False

        until(f"{name} answers", is_ready)

    def segments(self, topic: Topic) -> list[Path]:
        return sorted((self.data / f"{topic.name}-0").glob("*.log"))

    def stored_as(self, topic: Topic) -> tuple[int, str]:
        """The format and the compression of a topic's first batch on the disk."""
        magic, old_attributes, attributes = struct.unpack_from(">16xBB4xB", self.segments(topic)[0].read_bytes())
        return magic, ["none", "gzip"][(attributes if magic == 2 else old_attributes) & 7]

    def has_compacted(self, topic: Topic) -> bool:
        return f"\n{topic.name} 0 {2 * RECORDS}\n" in (self.data / "cleaner-offset-checkpoint").read_text()


def accepts(port: int) -> bool:
    with socket.create_connection(("127.0.0.1", port), 5):
        return True


def names_controller(port: int) -> bool:
    """Kafka answers Metadata before it knows itself. After such an answer, librdkafka waits in vain for a controller."""
    answer = Answer(exchange(port, 3, 1, False, struct.pack(">i", 0)))
    brokers = [(answer.take("i"), answer.text(), answer.take("i"), answer.text())[0] for _ in answer.items()]
    controller = answer.take("i")
    return controller in brokers


def millrace(bootstrap: str, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command = [BINARY, *arguments, "--bootstrap-server", bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=processes.left(), check=False)
    assert done.returncode == 0, f"{arguments[0]} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done


def create_topics(bootstrap: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    wanted = [NewTopic(topic.name, topic.partitions, 1, config=topic.settings | (
        {RETIRED_SETTING: VERSIONS[topic.format]} if topic.format in VERSIONS else {})) for topic in TOPICS]
    for created in admin.create_topics(wanted, operation_timeout=30).values():
        created.result(processes.left())


def send(producer: Producer, topic: Topic, numbers: range, timestamp_ms: int, key_of: Callable[[int], int] = lambda number: number) -> None:
    """Writes a record for each number to each partition. Some have no key, no value or an empty value."""
    errors: list[KafkaError | None] = []
    for index in range(topic.partitions):
        for number in numbers:
            key = None if number % 7 == 3 and not topic.is_compacted else f"key-{key_of(number)}"
            text = random.Random(f"{topic.name} {index} {number}").randbytes(topic.value_bytes // 2).hex()
            value = {4: None, 5: ""}.get(number % 11, text)
            headers = [("number", str(number)), ("twice", "a"), ("twice", None)] if topic.format == 2 and number % 2 else []
            # The timestamps do not rise with the offsets.
            producer.produce(topic.name, value, key, index, timestamp=timestamp_ms + number * 37 % 101, headers=headers,
                             on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(processes.left()) == 0 and not any(errors), f"{topic.name}: {set(map(str, errors))}"


def write(bootstrap: str, turn: int) -> None:
    """Adds RECORDS committed records to each partition. In the first turn, records that compaction thins out come before them."""
    common = {"bootstrap.servers": bootstrap, "linger.ms": 1000, "batch.num.messages": 20, "retry.backoff.max.ms": 100}
    producers = {name: Producer(common | {"compression.type": name}) for name in ("none", "gzip")}
    numbers = range((turn + 2) * RECORDS, (turn + 3) * RECORDS)
    timestamp_ms = FIRST_TIMESTAMP_MS + 2 * HOUR_MS + turn * 1000
    for topic in TOPICS:
        producer = producers[topic.compression]
        # Without the topic's metadata, librdkafka would wait a second for it.
        producer.list_topics(topic.name, processes.left())
        if topic.is_compacted and turn == 0:
            # Two of three records share a key, so batches lose records at their start, in their middle and at their end.
            send(producer, topic, range(2 * RECORDS), FIRST_TIMESTAMP_MS, lambda number: number if number % 3 == 1 else 0)
        if topic is not TRANSACTIONS:
            send(producer, topic, numbers, timestamp_ms)
    producer = Producer(common | {"transactional.id": "writer"})
    producer.init_transactions(processes.left())
    producer.list_topics(TRANSACTIONS.name, processes.left())
    for end in (producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        send(producer, TRANSACTIONS, numbers, timestamp_ms)
        end(processes.left())


def consumer_of(bootstrap: str, isolation: str = "read_committed") -> Consumer:
    return Consumer({"bootstrap.servers": bootstrap, "group.id": GROUP, "enable.auto.commit": False, "check.crcs": True,
                     "isolation.level": isolation, "auto.offset.reset": "error", "enable.partition.eof": True,
                     "fetch.wait.max.ms": 10, "fetch.queue.backoff.ms": 10})


def commit(bootstrap: str, turn: int) -> dict[Partition, tuple[int, str]]:
    """Gives the group another position in each partition, and returns the positions with their metadata."""
    wanted = {partition: (turn * RECORDS + number, f"turn {turn}") for number, partition in enumerate(PARTITIONS)}
    consumer = consumer_of(bootstrap)
    # This call waits for the coordinator.
    consumer.committed([TopicPartition(*PARTITIONS[0])], processes.left())
    consumer.commit(offsets=[TopicPartition(*partition, *position) for partition, position in wanted.items()], asynchronous=False)
    consumer.close()
    return wanted


def positions(bootstrap: str) -> dict[Partition, tuple[int, str]]:
    consumer = consumer_of(bootstrap)
    found = consumer.committed([TopicPartition(*partition) for partition in PARTITIONS], processes.left())
    consumer.close()
    return {(position.topic, position.partition): (position.offset, position.metadata) for position in found}


def read(bootstrap: str, isolation: str) -> tuple[dict[Partition, list[Record]], dict[Partition, int]]:
    """The records of each partition, and the offset at which it ends."""
    consumer = consumer_of(bootstrap, isolation)
    consumer.assign([TopicPartition(*partition, 0) for partition in PARTITIONS])
    records: dict[Partition, list[Record]] = {partition: [] for partition in PARTITIONS}
    ends: dict[Partition, int] = {}
    while len(ends) < len(PARTITIONS) and processes.left():
        for message in consumer.consume(500, 0.1):
            partition = message.topic(), message.partition()
            if error := message.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                ends[partition] = message.offset()
            else:
                records[partition].append(Record(message.offset(), message.key(), message.timestamp(), message.headers(), message.value()))
    consumer.close()
    return records, ends


def back_up(kafka: OldKafka, place: Path) -> dict:
    done = millrace(kafka.bootstrap, "backup", place, *BACKUP_OPTIONS, "-o", "json")
    assert "from its start" not in done.stderr, done.stderr
    saved = json.loads(done.stdout)
    say(f"snapshot {saved['snapshot']} has {saved['bytes']} bytes, of which {saved['new_bytes']} are new")
    return saved


def differences(old: str, new: str, isolation: str) -> list[str]:
    """For each partition, the first record that differs between the two systems."""
    lines = []
    (expected, expected_ends), (found, ends) = read(old, isolation), read(new, isolation)
    for topic in TOPICS:
        count = 2 * RECORDS
        if topic.is_compacted:
            count += 2 * RECORDS // 3 + 1
        if topic is TRANSACTIONS and isolation == "read_uncommitted":
            count *= 2
        for index in range(topic.partitions):
            on_kafka, restored = expected[topic.name, index], found[topic.name, index]
            assert len(on_kafka) == count, f"Kafka has {len(on_kafka)} records in {topic.name}-{index}, not {count}"
            if topic.format == 0:
                assert {record.timestamp for record in on_kafka} == {NO_TIMESTAMP_IN_FORMAT_0}
                on_kafka = [record._replace(timestamp=NO_TIMESTAMP_IN_FORMAT_2) for record in on_kafka]
            for before, after in zip_longest(on_kafka, restored):
                if before != after:
                    lines.append(f"{topic.name}-{index} differs with {isolation}:\n  Kafka    {before!s:.300}\n  Millrace {after!s:.300}")
                    break
    assert ends == expected_ends, f"the logs end at {ends}, not at {expected_ends}"
    say(f"{sum(map(len, found.values()))} records are read with {isolation}; {len(PARTITIONS) - len(lines)} of {len(PARTITIONS)} partitions are equal")
    return lines


def check_settings(bootstrap: str) -> None:
    """A topic keeps its settings, except the retired one."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    answers = admin.describe_configs([ConfigResource("topic", topic.name) for topic in TOPICS])
    described = {resource.name: answer.result(processes.left()) for resource, answer in answers.items()}
    for topic in TOPICS:
        found = {name: entry.value for name, entry in described[topic.name].items()}
        assert topic.settings.items() <= found.items() and RETIRED_SETTING not in found, f"{topic.name} has {found}"


def main(folder: Path) -> None:
    place = folder / "move"
    broker = Broker("millrace", str(folder / "millrace"), {"offsets.topic.num.partitions": 1})
    broker.start()
    kafka = OldKafka(folder / "kafka")
    old, new = kafka.bootstrap, f"127.0.0.1:{broker.port}"
    say("Kafka serves")

    create_topics(old)
    write(old, 0)
    commit(old, 0)
    until("Kafka has compacted its topics", lambda: all(kafka.has_compacted(topic) for topic in TOPICS if topic.is_compacted))
    for topic in TOPICS:
        assert kafka.stored_as(topic) == (topic.format, topic.compression), f"Kafka stores {topic.name} as {kafka.stored_as(topic)}"
    assert kafka.segments(LARGE)[0].stat().st_size > 1 << 20
    first = back_up(kafka, place)

    write(old, 1)
    committed = commit(old, 1)
    second = back_up(kafka, place)
    assert second["snapshot"] == 2 and second["bytes"] == first["bytes"] + second["new_bytes"], (first, second)

    broker.wait_serving()
    restored = millrace(new, "restore", place)
    assert RETIRED_SETTING in restored.stdout + restored.stderr, f"the restore does not name {RETIRED_SETTING}"
    check_settings(new)
    say(f"{len(TOPICS)} topics are restored, without {RETIRED_SETTING}")
    on_kafka, on_millrace = positions(old), positions(new)
    assert on_kafka == on_millrace == committed, f"the positions are {on_millrace}, and on Kafka {on_kafka}"
    say(f"{len(committed)} positions are equal")
    different = differences(old, new, "read_committed") + differences(old, new, "read_uncommitted")
    assert not different, "\n".join(different)


if __name__ == "__main__":
    in_folder(main, 240)
