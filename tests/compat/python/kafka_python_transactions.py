"""kafka-python commits, aborts and is fenced; ../client_transactions.rs has the story."""

import sys

from kafka import KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.errors import ProducerFencedError

BROKERS, NAME = sys.argv[1].split(","), sys.argv[2]
INPUT = TopicPartition(f"{NAME}-input", 0)
PARTITIONS = range(3)


def new_producer() -> KafkaProducer:
    producer = KafkaProducer(bootstrap_servers=BROKERS, transactional_id=NAME)
    producer.init_transactions()
    return producer


def new_consumer(isolation: str) -> KafkaConsumer:
    return KafkaConsumer(bootstrap_servers=BROKERS, group_id=NAME, enable_auto_commit=False,
                         auto_offset_reset="earliest", isolation_level=isolation, fetch_max_wait_ms=20)


def begin(producer: KafkaProducer, member: KafkaConsumer, value: str, offset: int) -> None:
    producer.begin_transaction()
    for partition in PARTITIONS:
        producer.send(NAME, value.encode(), partition=partition).get()
    producer.send_offsets_to_transaction({INPUT: OffsetAndMetadata(offset, "", -1)}, member.group_metadata())


def print_offset(member: KafkaConsumer) -> None:
    print("offset", member.committed(INPUT), flush=True)


def write() -> None:
    first, member = new_producer(), new_consumer("read_committed")
    member.subscribe([INPUT.topic])
    # One long poll, which ends with the first records. If a poll ends while the client joins again,
    # it drops its assignment for good. If one ends during OffsetFetch, the next call gets that old answer.
    assert member.poll(60_000)
    assert member.committed(INPUT) is None
    begin(first, member, "committed", 1)
    first.commit_transaction()
    print_offset(member)
    begin(first, member, "aborted", 2)
    first.abort_transaction()
    print_offset(member)
    begin(first, member, "fenced", 3)
    second = new_producer()
    try:
        first.commit_transaction()
    except ProducerFencedError:
        print("the first producer is fenced")
    print_offset(member)
    begin(second, member, "last", 4)
    second.commit_transaction()
    print_offset(member)
    member.close()


def read(isolation: str) -> None:
    consumer = new_consumer(isolation)
    consumer.assign([TopicPartition(NAME, partition) for partition in PARTITIONS])
    consumer.seek_to_beginning()
    seen: list[str] = []
    while sum(entry.endswith("last") for entry in seen) < len(PARTITIONS):
        record = next(consumer)
        seen.append(f"{record.partition}@{record.offset}={record.value.decode()}")
    consumer.close()
    print(isolation, *sorted(seen), flush=True)


write()
read("read_committed")
read("read_uncommitted")
