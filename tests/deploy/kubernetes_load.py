"""Writes numbered records to `orders` with librdkafka until its input ends, and then reads them back.

Takes the client's settings as JSON. Fails unless each record was acknowledged, and is there once, at its acknowledged offset.
Prints the count and the longest wait for an acknowledgement as JSON.
"""
import json, select, sys, time, uuid
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition  # type: ignore[import-not-found]

# A pod's address vanishes with the pod, so a connection to it must time out.
SETTINGS = json.loads(sys.argv[1]) | {"log_level": 0, "socket.connection.setup.timeout.ms": 2000, "reconnect.backoff.max.ms": 500}
RUN = uuid.uuid4().hex.encode()
PARTITIONS = range(6)
Record = tuple[int, int, bytes]


def write() -> tuple[list[Record], float]:
    producer = Producer(SETTINGS | {"enable.idempotence": True, "message.timeout.ms": 600_000, "socket.timeout.ms": 10_000})
    acknowledged: list[Record] = []
    waits: list[float] = []

    def note(error: object, message: Any) -> None:
        assert not error, error
        acknowledged.append((message.partition(), message.offset(), message.value()))
        waits.append(message.latency())

    sent = 0
    while not select.select([sys.stdin], [], [], 0.05)[0]:
        producer.produce("orders", b"%s %d" % (RUN, sent), partition=sent % len(PARTITIONS), on_delivery=note)
        producer.poll(0)
        sent += 1
        if sent == len(PARTITIONS):
            assert producer.flush(90) == 0, "the first records were not acknowledged"
            waits.clear()
            print("writing", flush=True)
    assert producer.flush(120) == 0 and len(acknowledged) == sent, f"{len(acknowledged)} of {sent} records were acknowledged"
    return acknowledged, max(waits, default=0)


def read() -> list[Record]:
    consumer = Consumer(SETTINGS | {"group.id": "shop", "enable.auto.commit": False, "enable.partition.eof": True})
    consumer.assign([TopicPartition("orders", partition, OFFSET_BEGINNING) for partition in PARTITIONS])
    records = []
    unfinished = set(PARTITIONS)
    deadline = time.monotonic() + 90
    while unfinished:
        assert time.monotonic() < deadline, f"cannot read the partitions {unfinished}"
        if (message := consumer.poll(1)) is None:
            continue
        if message.error():
            assert message.error().name() == "_PARTITION_EOF", message.error()
            unfinished.discard(message.partition())
        elif message.value().startswith(RUN):
            records.append((message.partition(), message.offset(), message.value()))
    consumer.close()
    return records


if __name__ == "__main__":
    written, longest_wait = write()
    found = read()
    assert sorted(found) == sorted(written), f"lost, moved or doubled: {sorted(set(found) ^ set(written))[:10]}"
    print(json.dumps({"records": len(written), "longest_wait": round(longest_wait, 1)}))
