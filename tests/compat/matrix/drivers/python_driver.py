"""librdkafka, kafka-python and aiokafka in the matrix. ../application.py describes the arguments and the lines."""
import asyncio, functools, itertools, os, sys, threading, time
from typing import Any, Callable

CLIENT, BROKERS, TOPIC, GROUP, OPTION = sys.argv[1:]
# Settings of the two libraries that are written in Python.
ACKS = {"acks": "all"} if OPTION == "acks-all" else {}
ISOLATION = {"isolation_level": "read_committed"} if OPTION == "read-committed" else {}
READING = {"bootstrap_servers": BROKERS, "group_id": GROUP, "auto_offset_reset": "earliest"}


def say(line: str) -> None:
    os.write(1, line.replace("\n", " ").encode() + b"\n")


def answered(number: str, error: object) -> None:
    say(f"acknowledged {number}" if error is None else f"failed {number} {error!r}")


def received(partition: int, offset: int, value: bytes) -> None:
    say(f"received {partition} {offset} {value[:8].hex()}")


def complain(error: object) -> None:
    """Reports an error of the consumer, and pauses as an application does before it tries again."""
    say(f"error {error!r}")
    time.sleep(0.1)


def in_background(work: Callable[[], object]) -> None:
    threading.Thread(target=work, daemon=True).start()


def obey(send: Callable[[str], object], consume: Callable[[], object]) -> None:
    say("ready")
    for line in map(str.strip, sys.stdin):
        if line == "consume":
            in_background(consume)
            continue
        try:
            send(line)
        except Exception as error:
            answered(line, error)
    os._exit(0)


class Joins:
    """The methods of a rebalance listener."""

    def on_partitions_assigned(self, partitions: object) -> None:
        say("joined")

    def on_partitions_revoked(self, partitions: object) -> None:
        pass


def librdkafka() -> None:
    from confluent_kafka import Consumer, Producer  # type: ignore[import-not-found]

    of_option: dict[str, dict[str, object]] = {"idempotent": {"enable.idempotence": True}, "transactional": {"transactional.id": GROUP}}
    producer = Producer({"bootstrap.servers": BROKERS, **of_option.get(OPTION, {})})
    has_id = False

    def serve_reports() -> None:
        while True:
            producer.poll(1)

    def send(number: str) -> None:
        producer.produce(TOPIC, number, number, on_delivery=lambda error, _: answered(number, error))

    def send_in_transaction(number: str) -> None:
        nonlocal has_id
        if not has_id:
            producer.init_transactions()
            has_id = True
        producer.begin_transaction()
        send(number)
        producer.commit_transaction()

    # It reads only committed records by default.
    def consume() -> None:
        consumer = Consumer({"bootstrap.servers": BROKERS, "group.id": GROUP, "auto.offset.reset": "earliest"})
        consumer.subscribe([TOPIC], on_assign=lambda *_: say("joined"))
        while True:
            record = consumer.poll(1)
            if record is not None and record.error():
                complain(record.error())
            elif record is not None:
                received(record.partition(), record.offset(), record.value())

    if OPTION == "transactional":
        obey(send_in_transaction, consume)
    in_background(serve_reports)
    obey(send, consume)


def kafka_python() -> None:
    from kafka import ConsumerRebalanceListener, KafkaConsumer, KafkaProducer  # type: ignore[import-untyped]

    class Listener(Joins, ConsumerRebalanceListener):
        pass

    producer = KafkaProducer(bootstrap_servers=BROKERS, **ACKS)

    def send(number: str) -> None:
        sent = producer.send(TOPIC, number.encode(), number.encode())
        sent.add_callback(lambda _: answered(number, None))
        sent.add_errback(lambda error: answered(number, error))

    def consume() -> None:
        # Release 2.0 knows no transactions.
        isolation = ISOLATION if "isolation_level" in KafkaConsumer.DEFAULT_CONFIG else {}
        consumer = KafkaConsumer(**READING, **isolation)
        consumer.subscribe([TOPIC], listener=Listener())
        while True:
            try:
                for record in itertools.chain(*consumer.poll(1000).values()):
                    received(record.partition, record.offset, record.value)
            except Exception as error:
                complain(error)

    obey(send, consume)


async def aiokafka() -> None:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener  # type: ignore[import-not-found]

    class Listener(Joins, ConsumerRebalanceListener):
        pass

    producer = AIOKafkaProducer(bootstrap_servers=BROKERS, **ACKS)
    await producer.start()

    async def send(number: str) -> None:
        sent = await producer.send(TOPIC, number.encode(), number.encode())
        sent.add_done_callback(lambda done: answered(number, done.exception()))

    async def consume() -> None:
        consumer = AIOKafkaConsumer(**READING, **ISOLATION)
        consumer.subscribe([TOPIC], listener=Listener())
        await consumer.start()
        while True:
            try:
                record = await consumer.getone()
                received(record.partition, record.offset, record.value)
            except Exception as error:
                await asyncio.to_thread(complain, error)

    def call(loop: asyncio.AbstractEventLoop, work: Callable[..., Any], *arguments: str) -> None:
        asyncio.run_coroutine_threadsafe(work(*arguments), loop).result()

    in_loop = functools.partial(call, asyncio.get_running_loop())
    await asyncio.to_thread(obey, functools.partial(in_loop, send), functools.partial(in_loop, consume))


if CLIENT == "librdkafka":
    librdkafka()
elif CLIENT == "aiokafka":
    asyncio.run(aiokafka())
else:
    kafka_python()
