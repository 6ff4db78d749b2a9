"""A worker of a share group by librdkafka; it does and prints what ../java/QueueWorker.java does."""

import sys

from confluent_kafka import AcknowledgeType, ShareConsumer

BROKERS, QUEUE = sys.argv[1:]
VERDICTS = {b"invalid": AcknowledgeType.REJECT, b"poison": AcknowledgeType.RELEASE}

consumer = ShareConsumer({"bootstrap.servers": BROKERS, "group.id": QUEUE, "share.acknowledgement.mode": "explicit",
                          "max.poll.records": 20, "log_level": 2})
consumer.subscribe([QUEUE])
while True:
    finished = []
    for record in consumer.poll(0.2):
        verdict = VERDICTS.get(record.value() or b"", AcknowledgeType.ACCEPT)
        if verdict == AcknowledgeType.ACCEPT:
            print(f"accepting {record.partition()}/{record.offset()}", flush=True)
        if verdict != AcknowledgeType.RELEASE:
            finished.append(record)
        consumer.acknowledge(record, verdict)
    confirmed = {place.partition for place, error in consumer.commit_sync().items() if error is None}
    for record in finished:
        if record.partition() in confirmed:
            print(f"done {record.partition()}/{record.offset()}", flush=True)
