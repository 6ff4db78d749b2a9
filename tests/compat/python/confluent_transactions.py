"""librdkafka commits, aborts and is fenced; ../client_transactions.rs has the story."""

import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

BROKERS, NAME = sys.argv[1:]
INPUT = f"{NAME}-input"
PARTITIONS = range(3)


def new_producer() -> Producer:
    producer = Producer({"bootstrap.servers": BROKERS, "transactional.id": NAME})
    producer.init_transactions()
    return producer


def new_consumer(isolation: str) -> Consumer:
    return Consumer({"bootstrap.servers": BROKERS, "group.id": NAME, "enable.auto.commit": False,
                     "isolation.level": isolation, "fetch.wait.max.ms": 20})


def begin(producer: Producer, member: Consumer, value: str, offset: int) -> None:
    producer.begin_transaction()
    for partition in PARTITIONS:
        producer.produce(NAME, value, partition=partition)
    producer.flush()
    producer.send_offsets_to_transaction([TopicPartition(INPUT, 0, offset)], member.consumer_group_metadata())


def print_offset(member: Consumer) -> None:
    print("offset", member.committed([TopicPartition(INPUT, 0)])[0].offset, flush=True)


def write() -> None:
    first, member = new_producer(), new_consumer("read_committed")
    member.subscribe([INPUT])
    while not member.assignment():
        member.poll(0.02)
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
    except KafkaException as error:
        print("the first producer is fenced" if error.args[0].code() == KafkaError._FENCED else error)
    print_offset(member)
    begin(second, member, "last", 4)
    second.commit_transaction()
    print_offset(member)
    member.close()


def read(isolation: str) -> None:
    consumer = new_consumer(isolation)
    consumer.assign([TopicPartition(NAME, partition, OFFSET_BEGINNING) for partition in PARTITIONS])
    seen: list[str] = []
    while sum(entry.endswith("last") for entry in seen) < len(PARTITIONS):
        record = consumer.poll()
        seen.append(f"{record.partition()}@{record.offset()}={record.value().decode()}")
    consumer.close()
    print(isolation, *sorted(seen), flush=True)


write()
read("read_committed")
read("read_uncommitted")
