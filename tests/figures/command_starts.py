"""Measures how long each command takes from its start to its end, and fails above 20 ms.

    tests/run figures command-starts        with target/release/millrace, or with MILLRACE_BIN

Every stock name runs with --help. Those that answer a question also ask a broker on this machine.
"""
import os
import statistics
import subprocess
import sys
import tempfile
import time

from processes import DEADLINE, end_all, run
from single_broker import BINARY, Broker

GOAL_MS = 20
RUNS = 21
QUESTIONS = [
    "cub kafka-ready {} 1 10",
    "kafka-broker-api-versions {}",
    "kafka-cluster cluster-id {}",
    "kafka-configs {} --describe --topic t",
    "kafka-console-consumer {} --topic t --from-beginning --max-messages 1",
    "kafka-console-producer {} --topic t",
    "kafka-consumer-groups {} --list",
    "kafka-features {} describe",
    "kafka-get-offsets {} --topic t",
    "kafka-log-dirs {} --describe",
    "kafka-metadata-quorum {} describe --status",
    "kafka-reassign-partitions {} --list",
    "kafka-topics {} --describe",
    "kafka-transactions {} list",
]


def call(line: str) -> subprocess.CompletedProcess[bytes]:
    """Runs the binary under the name that begins the line, with one line of input."""
    return subprocess.run(line.split(), executable=BINARY, input=b"1\n", capture_output=True)


def median_ms(line: str) -> float:
    times = []
    for _ in range(RUNS):
        began = time.perf_counter()
        call(line).check_returncode()
        times.append((time.perf_counter() - began) * 1000)
    return statistics.median(times)


def prepare(broker: Broker) -> str:
    """Gives the broker a topic with a record. Returns the option that names the broker."""
    server = f"--bootstrap-server 127.0.0.1:{broker.port}"
    for line in ["cub kafka-ready {} 1 60", "kafka-topics {} --create --topic t", "kafka-console-producer {} --topic t"]:
        call(line.format(server)).check_returncode()
    return server


def measure(folder: str) -> bool:
    broker = Broker("millrace", os.path.join(folder, "broker"), {"millrace.http.listener": "127.0.0.1:0"})
    broker.start()
    server = prepare(broker)
    names = [name for name in run([BINARY, "links", "--list"]).split() if not name.endswith(".sh")]
    helps = [f"{name} --help" for name in names if b" needs " not in call(f"{name} --help").stderr]
    slowest = 0.0
    print(f"| command | ms, median of {RUNS} |\n|---|---|")
    for line in helps + QUESTIONS:
        median = median_ms(line.format(server))
        slowest = max(slowest, median)
        print(f"| `{line.replace(' {}', '')}` | {median:.1f} |")
    return slowest <= GOAL_MS


if __name__ == "__main__":
    DEADLINE[0] = time.time() + 300
    with tempfile.TemporaryDirectory() as scratch:
        try:
            sys.exit(0 if measure(scratch) else f"a command takes more than {GOAL_MS} ms")
        finally:
            end_all()
