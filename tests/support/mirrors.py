"""A mirror between two clusters, and what librdkafka reads from each. It needs the Python of tests/compat/requirements.txt."""
import json, signal, subprocess, tempfile, time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition  # type: ignore[import-not-found]

import processes
from processes import output_of
from single_broker import BINARY

# The key, value, timestamp and headers of each committed record, by partition and offset.
Records = dict[tuple[int, int], tuple[Any, ...]]
BEGAN = time.monotonic()


class Mirror:
    """A mirror's file, and its processes."""

    def __init__(self, file: Path, source: str, target: str, *lines: str) -> None:
        self.file = file
        self.target = target
        self.binary = BINARY
        self.running: list[subprocess.Popen] = []
        file.write_text("\n".join([f"source.bootstrap.servers={source}", *lines, ""]))

    def line(self, verb: str, *options: str) -> list[str]:
        return [self.binary, "mirror", verb, str(self.file), "--bootstrap-server", self.target, *options]

    def start(self, *options: str) -> subprocess.Popen:
        with open(self.file.with_suffix(".output"), "a") as log:
            self.running.append(processes.begin(self.line("run", *options), stdout=log, stderr=log))
        return self.running[-1]

    def kill_oldest(self) -> None:
        process = self.running.pop(0)
        assert process.poll() is None, f"a process of the mirror has ended with {process.returncode}"
        process.kill()
        process.wait()

    def stop(self) -> None:
        while self.running:
            self.running[-1].terminate()
            assert self.running.pop().wait(30) == 0

    def do(self, verb: str, *options: str) -> dict[str, Any]:
        patience = ["--timeout-ms", "90000"] if verb == "wait" else []
        return dict(json.loads(output_of(*self.line(verb, *options, *patience, "-o", "json"))))

    def refuses(self, words: str, verb: str, *options: str) -> str:
        """Checks that a command fails with one sentence, or with a list of obstacles. Returns all that it printed."""
        said = output_of(*self.line(verb, *options), status=1, seconds=60)
        lines = [line for line in said.splitlines() if not line.startswith(("Waiting: ", "WARN: after"))]
        is_list = lines[0].endswith(f"{len(lines) - 1} obstacles:") and all(line.startswith("- ") for line in lines[1:])
        assert (len(lines) == 1 or is_list) and any(words in line for line in lines), f"{verb} does not say '{words}': {said}"
        return said

    def topic(self, name: str) -> dict[str, Any]:
        """The row of `describe`; empty before the topic exists."""
        return dict(*self.do("describe", "--topic", name)["topics"])


def say(words: str) -> None:
    print(f"{time.monotonic() - BEGAN:3.0f} s: {words}", flush=True)


def millrace(bootstrap: str, words: str, status: int = 0) -> str:
    return output_of(BINARY, *words.split(), "--bootstrap-server", bootstrap, status=status)


def consumer_of(bootstrap: str, group: str = "reader", isolation: str = "read_committed") -> Consumer:
    return Consumer({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False, "check.crcs": True,
                     "isolation.level": isolation, "auto.offset.reset": "error", "enable.partition.eof": True,
                     "fetch.wait.max.ms": 10, "fetch.queue.backoff.ms": 10})


def read(bootstrap: str, topic: str, isolation: str = "read_committed") -> Records:
    consumer = consumer_of(bootstrap, isolation=isolation)
    unfinished = set(consumer.list_topics(topic, processes.left()).topics[topic].partitions)
    consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
    records: Records = {}
    while unfinished and processes.left():
        messages: list[Any] = consumer.consume(1000, 0.02)
        for message in messages:
            if error := message.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                unfinished.discard(message.partition())
            else:
                records[message.partition(), message.offset()] = message.key(), message.value(), message.timestamp(), message.headers()
    consumer.close()
    return records


def in_folder(main: Callable[[Path], None], seconds: float) -> None:
    """Runs a test, ends what it has started, and shows the last lines of the logs if it fails."""
    processes.DEADLINE[0] = time.time() + seconds
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="millrace-mirror-") as folder:
        try:
            main(Path(folder))
        except Exception:
            for log in sorted(Path(folder).rglob("*output")):
                print(f"== {log}", *log.read_text(errors="replace").splitlines()[-15:], sep="\n")
            raise
        finally:
            processes.end_all()
