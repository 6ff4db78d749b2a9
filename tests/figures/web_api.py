"""Measures the console's API on one broker with 10,000 partitions and 50,000 records.

    tests/run figures web-api [TOPICS]      the partitions are spread over 100 topics, or over TOPICS

Prints the median of three loads of each page. MILLRACE_BIN names the binary.
"""
import http.client
import json
import statistics
import subprocess
import sys
import tempfile
import time
from typing import Any

from processes import DEADLINE, end_all, free_port, left, run
from single_broker import BINARY, Broker

PARTITIONS = 10_000
RECORDS = 50_000
PAGES = [
    "cluster",
    "disks?broker=1",
    "topics",
    "topic?topic=figures-0",
    "messages?topic=figures-0",
    "groups",
    "group?group=all&sort=lag",
    "groups/reset-preview?group=all&to=latest",
]


def get(port: int, path: str) -> tuple[Any, float]:
    """The answer, and the milliseconds that it took."""
    began = time.monotonic()
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=left())
    connection.request("GET", f"/api/{path}", headers={"X-Millrace-Console": "1"})
    answer = json.load(connection.getresponse())
    connection.close()
    if "error" in answer or answer.get("warnings"):
        raise SystemExit(f"{path}: {answer}")
    return answer, (time.monotonic() - began) * 1000


def fill(broker: Broker, topics: int) -> None:
    """Creates the topics, records in the first of them, and a group with offsets in all."""
    names = [f"figures-{index}" for index in range(topics)]
    for name in names:
        broker.create(name, PARTITIONS // topics)
    broker.wait_serving(PARTITIONS)
    server = ["--bootstrap-server", f"127.0.0.1:{broker.port}"]
    lines = "".join(f'{n}\t{{"order":{n},"note":"{"x" * 70}"}}\n' for n in range(RECORDS))
    produce = [BINARY, "produce", *server, "--topic", names[0], "--reader-property", "parse.key=true"]
    subprocess.run(produce, input=lines, text=True, check=True, timeout=left())
    reset = ["--reset-offsets", "--to-earliest", "--execute", *(f"--topic={name}" for name in names)]
    run([BINARY, "groups", *server, "--group", "all", *reset])


def load(port: int, path: str) -> tuple[int, float]:
    """The rows of a page and its milliseconds. A search goes on until it has 50 records."""
    rows, total, cursor = 0, 0.0, ""
    while True:
        answer, ms = get(port, path + cursor)
        rows, total = rows + len(answer.get("items", [])), total + ms
        if rows >= 50 or not answer.get("cursor"):
            return rows, total
        cursor = f"&cursor={answer['cursor']}"


def measure(port: int) -> None:
    for path in PAGES:
        print(f"{statistics.median(load(port, path)[1] for _ in range(3)):7.0f} ms  {path}", flush=True)
    rows, ms = load(port, "messages?topic=figures-0&text=:12345,")
    if rows != 1:
        raise SystemExit(f"the search found its record {rows} times")
    print(f"{ms:7.0f} ms  a text in all records")


def main() -> None:
    DEADLINE[0] = time.time() + 400
    port = free_port()
    with tempfile.TemporaryDirectory() as folder:
        try:
            settings = {"millrace.console.listener": f"http://127.0.0.1:{port}"}
            broker = Broker("millrace", folder + "/broker", settings)
            broker.start()
            broker.wait_serving()
            fill(broker, int(sys.argv[1]) if sys.argv[1:] else 100)
            measure(port)
        finally:
            end_all()


main()
