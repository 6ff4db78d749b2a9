"""SERVER TOPIC COUNT: writes numbers in small batches, and fails unless all are acknowledged."""
import sys

from confluent_kafka import Producer

server, topic, count = sys.argv[1:]
producer = Producer({"bootstrap.servers": server, "enable.idempotence": True, "batch.size": 1024, "linger.ms": 200})
errors = []
for number in range(int(count)):
    producer.produce(topic, f"{number:080}", on_delivery=lambda error, _: errors.append(error))
producer.flush()
assert errors == [None] * int(count), set(map(str, errors))
