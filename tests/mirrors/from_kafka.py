#!/usr/bin/env python3
"""Moves running applications from a real Kafka to three brokers of Millrace, as docs/start/from-kafka.md describes, and back.

    tests/run mirrors from-kafka 4.4.0 [BROKERS]     with one broker of Kafka, or so many
    tests/run mirrors from-kafka 2.1.1

Java, librdkafka, franz-go and KafkaJS each write and read a topic. Transactions go to all these and to a compacted topic. On 4.4.0,
Streams counts words exactly once. On 2.1.1, which is too old for that, further topics have the formats 0 and 1.
A broker of each cluster and processes of the mirror are killed meanwhile.
"""
import os, signal, sys, threading, time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import KafkaException, Producer, TopicPartition  # type: ignore[import-not-found]

from mirrors import Mirror, consumer_of, in_folder, millrace, read, say
from processes import TOP, begin, left, output_of
from single_broker import KIT

sys.path += [TOP + "/tests/compat/matrix", TOP + "/tests/stores"]
import old_kafka
from application import CACHE, PARTITIONS, Application, build_drivers
from brokers import Cluster, Shape, until

CLIENTS = ["java", "librdkafka", "franz-go", "kafkajs"]
TABLE = "table"
WORDS = "one two three"


class Transactions(threading.Thread):
    """Writes to all topics in transactions, and aborts every third."""

    def __init__(self, bootstrap: str) -> None:
        super().__init__(daemon=True)
        self.bootstrap = bootstrap
        self.number = 0
        self.commits = 0
        self.is_ending = False
        self.start()

    def run(self) -> None:
        while True:
            producer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": "load", "log_level": 0, "reconnect.backoff.max.ms": 500})
            try:
                producer.init_transactions(30)
                while not self.is_ending:
                    self.transact(producer)
                return
            except KafkaException as error:
                say(f"the transactional producer starts anew: {error}")

    def transact(self, producer: Producer) -> None:
        self.number += 1
        commits = self.number % 3 > 0
        producer.begin_transaction()
        for topic in [*CLIENTS, "lines"]:
            for index in range(PARTITIONS):
                producer.produce(topic, WORDS if commits else "aborted", partition=index)
        producer.produce(TABLE, None if self.number % 5 == 0 else str(self.number), f"key-{self.number % 17}")
        producer.flush(30)
        (producer.commit_transaction if commits else producer.abort_transaction)(30)
        self.commits += commits
        time.sleep(0.1)

    def go_on(self) -> None:
        wanted = self.commits + 8
        until("further transactions commit", lambda: self.commits >= wanted)

    def end(self) -> None:
        self.is_ending = True
        self.join(left())


class Applications:
    """The applications on one cluster."""

    def __init__(self, folder: Path, drivers: dict[str, list[str]], bootstrap: str) -> None:
        folder.mkdir()
        self.folder = folder
        self.bootstrap = bootstrap
        self.all = [Application(name, [*drivers[name], name, bootstrap, name, name, "read-committed" if name != "librdkafka" else "defaults"],
                                name, name, str(folder)) for name in CLIENTS]
        self.end_streams: Callable[[], None] = lambda: None
        until("the applications run", lambda: all(one.is_ready for one in self.all))
        for one in self.all:
            one.tell("consume")

    def start_streams(self) -> None:
        command = [KIT + "/run-class", TOP + "/tests/compat/java/WordCount.java", self.bootstrap, "one", str(self.folder.parent / "state")]
        with open(self.folder / "streams.output", "w") as log:
            self.end_streams = begin(command, stdout=log, stderr=log).kill

    def end(self) -> None:
        self.end_streams()
        for one in self.all:
            one.end()


def start_kafka(folder: Path, version: str, brokers: int) -> tuple[str, Callable[[], None]]:
    """The address of a new cluster, and what kills and restarts one of its brokers."""
    if version == "2.1.1":
        kafka = old_kafka.OldKafka(folder, session_ms=6000)
        old_kafka.create_topics(kafka.bootstrap)
        old_kafka.write(kafka.bootstrap, 0)
        until("Kafka compacts", lambda: all(kafka.has_compacted(topic) for topic in old_kafka.TOPICS if topic.is_compacted))
        return kafka.bootstrap, kafka.kill_and_restart
    jars = Path(CACHE, f"mirror-source-{version}")
    if not (jars / ".complete").exists():
        output_of("mvn", "-B", "-C", "-q", "-f", TOP + "/tests/mirrors/pom.xml", f"-Dkafka.version={version}", f"-DoutputDirectory={jars}",
                  "-DincludeScope=runtime", "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies")
        (jars / ".complete").touch()
    os.environ["MILLRACE_TEST_KAFKA_JARS"] = str(jars)
    cluster = Cluster("kafka", Shape(brokers), str(folder))
    cluster.start()
    return cluster.bootstrap, lambda: kill_and_restart(cluster, 1)


def kill_and_restart(cluster: Cluster, node: int) -> None:
    cluster.nodes[node].end(signal.SIGKILL)
    cluster.nodes[node].start()
    cluster.wait_in_sync()


def positions(bootstrap: str, name: str) -> list[int]:
    consumer = consumer_of(bootstrap, name)
    found = consumer.committed([TopicPartition(name, index) for index in range(PARTITIONS)], left())
    consumer.close()
    return [position.offset for position in found]


def table(bootstrap: str) -> dict[bytes, object]:
    """The last record of each key with its offset. The two clusters compact at their own times."""
    return {record[0]: (place, record) for place, record in sorted(read(bootstrap, TABLE).items())}


def check_application(before: Application, after: Application, old: str, new: str, cuts: dict[tuple[str, int], int]) -> None:
    name = before.topic
    until(f"{name} has all answers", lambda: all(sent.answered_at < float("inf") for sent in after.report.sent))
    records = read(new, name)
    copied = {place: record for place, record in records.items() if place[1] < cuts[name, place[0]]}
    assert copied == read(old, name), f"{name} differs below the cut"
    for application, places in ((before, copied.keys()), (after, records.keys() - copied.keys())):
        acknowledged = {b"%08d" % number for number, sent in enumerate(application.report.sent) if sent.is_acknowledged}
        assert acknowledged and acknowledged <= {records[place][1] for place in places}, f"{name} lacks acknowledged records"
    stopped_at = positions(old, name)
    due = {(index, offset) for index, offset in records if offset >= stopped_at[index]}

    def received(application: Application) -> set[tuple[int, int]]:
        return {(record.partition, record.offset) for record in application.report.received}

    until(f"{name} reads all from its positions on", lambda: due <= received(after))
    assert received(after) == due and received(before) | due == records.keys(), f"the group of {name} skips or repeats records"
    pause = max(sent.answered_at - sent.at for sent in after.report.sent)
    failed = sum(not sent.is_acknowledged for sent in after.report.sent)
    say(f"{name}: {len(copied)} records are at their offsets, and its group skips none; a write took up to {pause:.1f} s, {failed} failed")


def check_counts(new: str) -> None:
    words = Counter(word for record in read(new, "lines").values() for word in record[1].split())
    until("Streams has counted all words", lambda: len(read(new, "word-counts")) >= words.total(), pause=1)
    counts = [record for _, record in sorted(read(new, "word-counts").items())]
    for word, total in words.items():
        assert [int(record[1]) for record in counts if record[0] == word] == list(range(1, total + 1)), f"the counts of {word} are wrong"
    say(f"Streams has counted each of {words.total()} words once")


def check_return(mirror: Mirror, old: str, new: str) -> None:
    # The killed applications would keep their groups for a further session.
    with open(mirror.file, "a") as file:
        file.write("groups=back\n")
    ours = read(new, "java")
    last = max(offset for index, offset in ours if index == 0)
    consumer = consumer_of(new, "back")
    consumer.commit(offsets=[TopicPartition("java", 0, last)], asynchronous=False)
    consumer.close()
    rows = mirror.do("return", "--topic", "|".join(CLIENTS))["partitions"]
    for name in CLIENTS:
        there, here = ([(index, record) for (index, _), record in sorted(read(side, name).items())] for side in (old, new))
        assert there == here, f"{name} differs after the return"
    consumer = consumer_of(old, "back")
    assert read(old, "java")[0, consumer.committed([TopicPartition("java", 0)], left())[0].offset] == ours[0, last]
    consumer.close()
    say(f"{sum(row['records'] for row in rows)} records and a position have returned to Kafka")


def main(folder: Path) -> None:
    version = sys.argv[1]
    has_streams = version != "2.1.1"
    brokers = int(sys.argv[2]) if sys.argv[2:] and has_streams else 1
    drivers = build_drivers()
    target = Cluster("millrace", Shape(3), str(folder / "millrace"))
    target.start()
    new = target.bootstrap
    old, restart_kafka = start_kafka(folder / "kafka", version, brokers)
    for topic in [*CLIENTS, "lines", "word-counts", f"{TABLE} --config cleanup.policy=compact --config segment.ms=2000"]:
        millrace(old, f"topics --create --partitions {PARTITIONS} --replication-factor {brokers} --topic {topic}")
    load = Transactions(old)
    before = Applications(folder / "before", drivers, old)
    for one in before.all:
        one.start_sending()
    if has_streams:
        before.start_streams()
    mirror = Mirror(folder / "old.properties", old, new)
    say(f"Kafka {version} serves; the mirror will copy {mirror.do('check')['topics']} topics")
    mirror.start()
    mirror.start()
    mirror.do("wait")
    until("all groups have committed", lambda: all(min(positions(old, name)) > 0 for name in CLIENTS), pause=1)
    until("Streams counts", lambda: not has_streams or read(old, "word-counts"), pause=1)
    until("Kafka compacts the table", lambda: load.commits - 8 > len(read(old, TABLE)), pause=1)
    kill_and_restart(target, 1)
    mirror.kill_oldest()
    mirror.start()
    restart_kafka()
    load.go_on()
    before.end()
    say("a broker of each cluster, a process of the mirror and the applications were killed")
    kill_and_restart(target, 2)
    mirror.kill_oldest()
    if not has_streams:
        old_kafka.write(old, 1)
    mirror.do("wait", *(f"--group={name}" for name in CLIENTS + ["word-count"] * has_streams))

    after = Applications(folder / "after", drivers, new)
    until("the consumers read here", lambda: all(one.report.received for one in after.all))
    load.end()
    for one in after.all:
        one.start_sending()
    began = time.monotonic()
    cuts = {(row["topic"], row["partition"]): row["cut"] for row in mirror.do("promote", "--topic", ".*")["partitions"]}
    say(f"{len(cuts)} partitions are promoted in {time.monotonic() - began:.1f} s")
    assert table(new) == table(old) and all(read(new, name) == read(old, name) for name in ("lines", "word-counts"))
    if has_streams:
        after.start_streams()
    load = Transactions(new)
    load.go_on()
    load.end()
    for one in after.all:
        one.stop_sending()
    for earlier, later in zip(before.all, after.all):
        check_application(earlier, later, old, new, cuts)
    if has_streams:
        check_counts(new)
    else:
        assert not (different := old_kafka.differences(old, new, "read_committed")), "\n".join(different)
        old_kafka.check_settings(new)
    after.end()
    mirror.stop()
    check_return(mirror, old, new)


if not sys.argv[1:]:
    sys.exit(__doc__)
in_folder(main, 900)
