"""librdkafka's load for `tests/run figures sweep`. `SweepLoad.java` has the same commands, and describes them."""
import json, random, sys, threading, time
from collections.abc import Callable
from functools import partial

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition  # type: ignore[import-not-found]

Settings = dict[str, str]
WORDS = [bytes(random.Random(seed).choices(b"abcdefghijklmnopqrstuvwxyz", k=7)) for seed in range(4000)]
TEXT = b" ".join(random.Random(0).choices(WORDS, k=1 << 20))


class Load:
    def __init__(self, words: list[str]) -> None:
        self.options = dict(word.split("=", 1) for word in words)
        self.topic = self.options["topic"]
        self.is_over = False
        self.failure: object = None
        self.producers: list[Producer] = []
        self.sent = [0] * self.number("producers")
        self.received = [0] * self.number("consumers")
        work = [partial(self.produce, place) for place in range(len(self.sent))]
        work += [partial(self.consume, place) for place in range(len(self.received))]
        self.threads = [threading.Thread(target=self.note_failure, args=[one]) for one in work]
        for thread in self.threads:
            thread.start()

    def number(self, name: str) -> int:
        return int(self.options[name])

    def settings(self, prefix: str) -> Settings:
        return {name.removeprefix(prefix): value for name, value in self.options.items() if name.startswith(prefix)}

    def note_failure(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception as error:
            self.failure = error

    def undelivered(self, error: KafkaError, _: object) -> None:
        if not self.is_over:
            self.failure = error

    def produce(self, place: int) -> None:
        size = self.number("record_bytes")
        rate = self.number("rate")
        partitions = self.number("partitions")
        in_transaction = self.number("transaction_records")
        # Java's producer has as much room.
        own = {"queue.buffering.max.kbytes": 32768, "delivery.report.only.error": True, "on_delivery": self.undelivered, "log_level": 0}
        transactional = {"transactional.id": f"{self.topic}-{place}"} if in_transaction else {}
        producer = Producer({**self.settings("producer."), **own, **transactional})
        self.producers.append(producer)
        if in_transaction:
            producer.init_transactions(60)
            producer.begin_transaction()
        began = time.monotonic()
        while not self.is_over:
            sent = self.sent[place]
            if rate and (early := began + sent / rate - time.monotonic()) > 0:
                time.sleep(early)
            start = sent * size % (len(TEXT) - size)
            try:
                producer.produce(self.topic, TEXT[start:start + size], partition=sent % partitions)
            except BufferError:
                producer.poll(0.005)
                continue
            self.sent[place] += 1
            # An acknowledged record stays in the producer's queue until a poll.
            if rate or sent % 50 == 0:
                producer.poll(0)
            if in_transaction and self.sent[place] % in_transaction == 0:
                producer.commit_transaction(60)
                producer.begin_transaction()
        producer.poll(0)
        producer.purge()
        if in_transaction:
            producer.abort_transaction(60)

    def consume(self, place: int) -> None:
        reading = self.options["reading"]
        group = self.topic if reading == "group" else f"{self.topic}-{place}"
        # By default it pauses for a second whenever its queue is full, which would hide the broker's speed.
        consumer = Consumer({**self.settings("consumer."), "group.id": group, "fetch.queue.backoff.ms": 1, "log_level": 0})
        beginning = [TopicPartition(self.topic, index, OFFSET_BEGINNING) for index in range(self.number("partitions"))]
        if reading == "assign":
            consumer.assign(beginning)
        else:
            consumer.subscribe([self.topic])
        filled = self.number("filled")
        while not self.is_over:
            # A call waits until it has all records that it asks for.
            most = min(500, filled - self.received[place] % filled) if filled else 500
            records = consumer.consume(most, 0.02)
            if records and (error := records[-1].error()):
                raise KafkaException(error)
            self.received[place] += len(records)
            if records and reading != "assign":
                consumer.commit(asynchronous=True)
            if records and filled and self.received[place] % filled == 0:
                for partition in beginning:
                    consumer.seek(partition)
        consumer.close()

    def count(self) -> dict[str, float]:
        for producer in self.producers:
            producer.poll(0)
        done = self.received or self.sent
        unacknowledged = 0 if self.received else sum(map(len, self.producers))
        return {"records": sum(done) - unacknowledged, "busy": sum(count > 0 for count in done), "seconds": time.monotonic()}

    def end(self) -> None:
        self.is_over = True
        for thread in self.threads:
            thread.join()


def main() -> None:
    for command, *words in map(str.split, sys.stdin):
        if command == "begin":
            load = Load(words)
        elif command == "end":
            load.end()
        if load.failure:
            print(f"{load.topic}: {load.failure}", file=sys.stderr)
        print(json.dumps(load.count() | {"failed": int(bool(load.failure))}), flush=True)


if __name__ == "__main__":
    main()
