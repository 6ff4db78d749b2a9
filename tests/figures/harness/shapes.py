"""The shapes of load of `tests/run figures sweep`. Their settings are those that tuning guides name."""
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

JAVA = "java"
LIBRDKAFKA = "librdkafka"
CODECS = ("gzip", "snappy", "lz4", "zstd")
# The clients with this id have a quota of bytes.
LIMITED = "limited"
# librdkafka's names of Java's settings.
RENAMED = {"max.request.size": "message.max.bytes", "fetch.max.wait.ms": "fetch.wait.max.ms"}


@dataclass(frozen=True)
class Shape:
    """A load. Without producers, its consumers read a filled topic again and again. With producers they follow its end."""

    name: str
    # The field, or the setting of its producers or consumers, that is ten times as large in the large size.
    grows: str
    producers: int = 0
    consumers: int = 0
    record_bytes: int = 1000
    partitions: int = 12
    # Records a second of each producer; 0 for as many as it can.
    rate: int = 0
    # Records of a transaction; 0 for no transactions.
    transaction_records: int = 0
    # How consumers read. "assign": each reads all. "groups": each has a group, and commits each poll.
    # "group": they share one such group. "queue": they share a share group.
    reading: str = "assign"
    producer: Mapping[str, int | str] = field(default_factory=dict)
    consumer: Mapping[str, int | str] = field(default_factory=dict)
    topic: Mapping[str, int | str] = field(default_factory=dict)
    # PLAINTEXT, SSL or DISTANT.
    listener: str = "PLAINTEXT"
    # The topic's files leave the page cache again and again.
    is_cold: bool = False
    # It is measured so many times as long, since its clients pause for a second or so.
    length: int = 1
    clients: tuple[str, ...] = (JAVA, LIBRDKAFKA)

    def size(self) -> int:
        return int({**vars(self), **self.producer, **self.consumer}[self.grows])

    def offered_rate(self) -> float:
        """Records a second that its clients count while they keep up. Each consumer outside a shared group counts all."""
        copies = 1 if self.reading in ("group", "queue") else max(self.consumers, 1)
        return self.rate * self.producers * copies or math.inf

    def large(self) -> "Shape":
        grown: dict[str, Any] = {self.grows: 10 * self.size()}
        if self.grows in self.producer:
            return replace(self, producer={**self.producer, **grown})
        if self.grows in self.consumer:
            return replace(self, consumer={**self.consumer, **grown})
        return replace(self, **grown)


def producing() -> Iterator[Shape]:
    no_idempotence = {"enable.idempotence": "false"}
    yield Shape("small-records", "record_bytes", 1, record_bytes=100)
    yield Shape("large-records", "record_bytes", 1, record_bytes=200_000, producer={"max.request.size": 4_000_000})
    yield Shape("small-batches", "batch.size", 1, record_bytes=100, producer={"batch.size": 1000, "linger.ms": 0})
    yield Shape("large-batches", "batch.size", 1, producer={"batch.size": 100_000, "linger.ms": 50})
    yield Shape("acks-0", "producers", 1, rate=2000, producer={"acks": 0, **no_idempotence})
    yield Shape("acks-1", "producers", 1, producer={"acks": 1, **no_idempotence})
    yield Shape("one-in-flight", "producers", 1, record_bytes=100, producer={"max.in.flight.requests.per.connection": 1})
    yield Shape("single-records", "rate", 1, rate=300, producer={"linger.ms": 0})
    yield Shape("many-producers", "producers", 5, rate=50)
    yield Shape("many-partitions", "partitions", 1, partitions=100, rate=2000)
    yield Shape("transactions", "transaction_records", 1, record_bytes=100, transaction_records=10)
    yield Shape("transactional-producers", "producers", 1, record_bytes=100, transaction_records=10)
    for codec in CODECS:
        yield Shape(f"producer-{codec}", "batch.size", 1, producer={"compression.type": codec, "batch.size": 50_000})
        yield Shape(f"topic-{codec}", "batch.size", 1, producer={"batch.size": 50_000}, topic={"compression.type": codec})
    yield Shape("produce-tls", "producers", 1, listener="SSL")
    yield Shape("produce-distant", "batch.size", 1, producer={"batch.size": 50_000}, listener="DISTANT")
    yield Shape("produce-quota", "producers", 1, producer={"client.id": LIMITED}, length=4)


def catching_up() -> Iterator[Shape]:
    yield Shape("catch-up", "consumers", consumers=1)
    yield Shape("catch-up-min-bytes", "fetch.min.bytes", consumers=1, consumer={"fetch.min.bytes": 100_000, "fetch.max.wait.ms": 500}, length=4)
    yield Shape("catch-up-small-fetches", "max.partition.fetch.bytes", consumers=1, consumer={"max.partition.fetch.bytes": 16_000})
    yield Shape("catch-up-large-fetches", "max.partition.fetch.bytes", consumers=1, consumer={"max.partition.fetch.bytes": 1_000_000})
    yield Shape("catch-up-partitions", "partitions", consumers=1, partitions=50)
    yield Shape("catch-up-zstd", "consumers", consumers=1, topic={"compression.type": "zstd"})
    yield Shape("catch-up-cold", "consumers", consumers=1, is_cold=True)
    yield Shape("catch-up-follower", "consumers", consumers=1, consumer={"client.rack": "rack-1"})
    yield Shape("catch-up-tls", "consumers", consumers=1, listener="SSL")
    yield Shape("catch-up-distant", "consumers", consumers=1, listener="DISTANT")
    yield Shape("catch-up-quota", "consumers", consumers=1, consumer={"client.id": LIMITED}, length=4)


def following() -> Iterator[Shape]:
    yield Shape("fan-out", "consumers", 1, 2, rate=1000)
    yield Shape("tail-min-bytes", "fetch.min.bytes", 1, 2, rate=5000, consumer={"fetch.min.bytes": 10_000, "fetch.max.wait.ms": 100})
    yield Shape("read-committed", "consumers", 1, 1, transaction_records=100, rate=2000, consumer={"isolation.level": "read_committed"})
    yield Shape("many-groups", "consumers", 1, 2, rate=500, reading="groups")
    yield Shape("consumer-protocol", "consumers", 1, 1, rate=2000, reading="group", consumer={"group.protocol": "consumer"})
    yield Shape("queue", "consumers", 1, 1, rate=2000, reading="queue", clients=(JAVA,))


SHAPES = [*producing(), *catching_up(), *following()]
