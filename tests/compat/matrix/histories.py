"""Topics that are written before the applications start. Each function returns the numbers that a consumer must get."""
import itertools
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition  # type: ignore[import-not-found]

from brokers import STATE_LIMIT, Cluster, until

# Above the numbers that applications send.
FIRST_NUMBER = 10_000_000


class Writer:
    """A producer of numbered records, each of which must be acknowledged."""

    numbers = itertools.count(FIRST_NUMBER)

    def __init__(self, cluster: Cluster, settings: dict[str, object]) -> None:
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0, **settings})
        self.failures: list[object] = []

    def write(self, topic: str, partition: int, key: str, size: int = 8) -> int:
        number = next(self.numbers)
        self.producer.produce(topic, f"{number:<{size}}", key, partition, on_delivery=self.note)
        return number

    def note(self, error: object, _: object) -> None:
        if error is not None:
            self.failures.append(error)

    def flush(self) -> None:
        if self.producer.flush(STATE_LIMIT) or self.failures:
            raise ConnectionError(f"a history could not be written: {self.failures[:1]}")


def backlog(cluster: Cluster, topic: str) -> set[int]:
    writer = Writer(cluster, {"enable.idempotence": True})
    numbers = {writer.write(topic, index % 3, "key") for index in range(300)}
    writer.flush()
    return numbers


def compacted(cluster: Cluster, topic: str) -> set[int]:
    """Three tables in segments of 1 MiB, from which the cleaner has removed all that it can."""
    cluster.create([topic], "segment.bytes=1048576")
    plain = Writer(cluster, {"batch.num.messages": 1, "max.in.flight": 1})
    idempotent = Writer(cluster, {"batch.num.messages": 3, "enable.idempotence": True})
    tables = [
        # Segments that are too large to merge, some of which end with a record that is overwritten.
        (plain, 20_000, [*range(150), *list(range(0, 150, 2)) * 2]),
        # Segments of which nothing stays.
        (plain, 100_000, [0] * 35),
        # Batches that lose some of their records or all, and that carry a producer's state.
        (idempotent, 20_000, [*range(150), *range(30, 120), *range(1, 150, 4)])]
    newest = {}
    for partition, (writer, size, keys) in enumerate(tables):
        for key in keys:
            newest[partition, key] = writer.write(topic, partition, str(key), size)
        # These close the last segment that has an update.
        for key in range(1000, 1014):
            newest[partition, key] = writer.write(topic, partition, str(key), 100_000)
        writer.flush()
    # Compaction begins only now, so that both systems clean the same segments in one round.
    cluster.command("configs", "--topic", topic, "--alter", "--add-config",
                    "cleanup.policy=compact,min.cleanable.dirty.ratio=0.01")
    until("the topic is compacted", lambda: read(cluster, topic) == set(newest.values()))
    return set(newest.values())


def transactions(cluster: Cluster, topic: str) -> set[int]:
    """Two producers whose transactions overlap. Aborted ones come first, in a row, last, and larger than a fetch."""
    cluster.create([topic], "segment.bytes=1048576")
    writers = [Writer(cluster, {"transactional.id": f"{topic}-{index}"}) for index in range(2)]
    for writer in writers:
        writer.producer.init_transactions(STATE_LIMIT)
    committed = set()
    rounds = [("abort", "abort", 8), ("commit", "abort", 8), ("abort", "commit", 8), ("abort", "abort", 80_000),
              ("commit", "commit", 8), ("commit", "abort", 8)]
    for *outcomes, size in rounds:
        for writer, outcome in zip(writers, outcomes):
            writer.producer.begin_transaction()
            numbers = {writer.write(topic, index % 3, "key", size) for index in range(30)}
            writer.flush()
            committed |= numbers if outcome == "commit" else set()
        for writer, outcome in zip(writers, outcomes):
            end = writer.producer.commit_transaction if outcome == "commit" else writer.producer.abort_transaction
            end(STATE_LIMIT)
    until("the transactions have ended", lambda: read(cluster, topic) == committed)
    return committed


def erased(cluster: Cluster, topic: str) -> tuple[set[int], dict[int, int]]:
    """Three logs from which a key is erased. Also returns their end offsets."""
    cluster.create([topic])
    plain = Writer(cluster, {})
    packed = Writer(cluster, {"enable.idempotence": True, "compression.type": "gzip", "linger.ms": 1000})
    # A word is a batch, and `x` is a record of the erased key.
    logs = [(plain, "x x o x x x o o x x"), (plain, "x x x x x"), (packed, "xo xxx oxo xx oxx")]
    kept = set()
    for partition, (writer, batches) in enumerate(logs):
        for batch in batches.split():
            numbers = [(key, writer.write(topic, partition, key, 200)) for key in batch]
            kept |= {number for key, number in numbers if key != "x"}
            writer.flush()
    cluster.command("erase", "--topic", topic, "--key", "x", "--yes", "--wait", str(STATE_LIMIT))
    return kept, {partition: len(batches.replace(" ", "")) for partition, (_, batches) in enumerate(logs)}


def afterwards(cluster: Cluster, topic: str) -> set[int]:
    """A record of the erased key in each partition."""
    writer = Writer(cluster, {})
    numbers = {writer.write(topic, partition, "x") for partition in range(3)}
    writer.flush()
    return numbers


def read(cluster: Cluster, topic: str) -> set[int]:
    """The committed records of a topic, as librdkafka reads them without a group."""
    consumer: Any = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "history", "log_level": 0,
                              "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(3)])
    numbers = set()
    ended: set[int] = set()
    while len(ended) < 3:
        record = consumer.poll(STATE_LIMIT)
        if record is None:
            raise TimeoutError(f"{topic} could not be read to its end")
        if not record.error():
            numbers.add(int(record.value()))
        elif record.error().code() == KafkaError._PARTITION_EOF:
            ended.add(record.partition())
    consumer.close()
    return numbers
