"""Callers that come near the limits of docs/reference/http.md, and the budgets of the gateway and the schema registry.

A case never repeats a request, so status 429 fails it."""
import gzip, http.client, json, time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from processes import free_port, output_of, until
from single_broker import BINARY
from small_node import IS_STOCK, Case, NoCounterpart, SmallNode, running

# The minimum rate of the manual, in bytes a second.
RATE = 4096
EVENTS = {"Accept": "text/event-stream"}


class Caller:
    """One connection, which is kept alive."""

    def __init__(self, port: int) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=90)

    def send(self, method: str, path: str, body: object = None, headers: Mapping[str, str] = {}) -> "Caller":
        """Sends bytes as they are, and anything else as JSON."""
        self.connection.request(method, path, body if body is None or isinstance(body, bytes) else json.dumps(body).encode(), dict(headers))
        return self

    def response(self) -> http.client.HTTPResponse:
        response = self.connection.getresponse()
        assert response.status in (200, 204), response.read()
        return response

    def answer(self) -> Any:
        return json.loads(self.response().read() or "null")

    def call(self, method: str, path: str, body: object = None, headers: Mapping[str, str] = {}) -> Any:
        return self.send(method, path, body, headers).answer()


@contextmanager
def gateway(folder: Path, kind: str = "http", **topic_settings: object) -> Iterator[tuple[SmallNode, int]]:
    """A node with the topic `events`, and the port of its gateway."""
    if IS_STOCK:
        raise NoCounterpart
    port = free_port()
    settings = {f"millrace.gateway.{kind}.listener": f"http://127.0.0.1:{port}", "offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1}
    with running(SmallNode(folder, settings)) as node:
        node.create("events", 1, **topic_settings)
        until("the gateway listens", lambda: f"is at http://127.0.0.1:{port}" in Path(node.folder, "output").read_text())
        yield node, port


def read_through(tail: http.client.HTTPResponse, offset: int) -> None:
    assert any(b'"offset":%d,' % offset in line for line in tail), "the tail has ended"


def http_slow_tails_go_on_while_memory_is_short(folder: Path) -> str:
    seconds, records = 40, 8
    with gateway(folder) as (node, port), ThreadPoolExecutor(10) as threads:
        for _ in range(records):
            Caller(port).call("POST", "/v1/topics/events", b"x" * 900_000)

        def follow(caller: Caller) -> None:
            tail = caller.send("GET", "/v1/topics/events/records?from=earliest", None, EVENTS).response()
            for second in range(seconds):
                time.sleep(max(0, began + second - time.monotonic()))
                tail.read(RATE)
            read_through(tail, records - 1)

        began = time.monotonic()
        tails = threads.map(follow, [Caller(port) for _ in range(10)])
        # The fetched records of readers may take three eighths of the budget, and are short from half of that on.
        short_bytes = node.metric('budget_limit_bytes{budget="gateway_readers"}') * 3 / 16
        until("the memory is short", lambda: node.metric('budget_used_bytes{budget="gateway_readers"}') > short_bytes, pause=0.5)
        list(tails)
    return f"10 tails read records of 900 kB at 4 KiB/s for {seconds} s, and then the rest"


def http_shippers_send_full_bodies(folder: Path) -> str:
    """Five bodies of 4 MiB come at once. Then one has the most records, and one the longest lines."""
    path = "/v1/topics/events?lines"
    with gateway(folder) as (_, port), ThreadPoolExecutor(5) as threads:
        def ship(body: bytes, headers: Mapping[str, str] = {}) -> int:
            return len(Caller(port).call("POST", path, body, headers)["records"])

        assert list(threads.map(ship, [(b"x" * 4095 + b"\n") * 1024] * 5)) == [1024] * 5
        assert ship(gzip.compress((b"x" * 79 + b"\n") * 50_000), {"Content-Encoding": "gzip"}) == 50_000
        assert ship((b"x" * 1_000_000 + b"\n") * 4) == 4
    return "5 bodies of 4 MiB at once, 50,000 records in one, and lines of 1,000,000 bytes were written"


def http_many_callers_keep_their_connections(folder: Path) -> str:
    with gateway(folder) as (_, port):
        callers = [Caller(port).send("POST", "/v1/topics/events", b"x") for _ in range(1000)]
        assert len({caller.answer()["records"][0]["offset"] for caller in callers}) == len(callers)
    return f"{len(callers)} connections wrote at once"


def http_dashboards_follow_and_poll_a_topic(folder: Path) -> str:
    with gateway(folder) as (_, port), ThreadPoolExecutor(64) as threads:
        path = "/v1/topics/events/records?from=earliest"
        tails = list(threads.map(Caller.response, [Caller(port).send("GET", path, None, EVENTS) for _ in range(64)]))
        polls = [Caller(port).send("GET", f"{path}&wait=30000") for _ in range(32)]
        Caller(port).call("POST", "/v1/topics/events", b"x")
        assert all(len(poll.answer()["records"]) == 1 for poll in polls)
        for tail in tails:
            read_through(tail, 0)
    return f"{len(tails)} tails and {len(polls)} waiting pages got the record"


def http_readers_catch_up_on_large_records(folder: Path) -> str:
    sizes = [2_000_000] + [300_000] * 20
    with gateway(folder, max_message_bytes=4 << 20) as (_, port), ThreadPoolExecutor(8) as threads:
        for size in sizes:
            Caller(port).call("POST", "/v1/topics/events", b"x" * size)

        def catch_up(caller: Caller) -> list[int]:
            pages = [caller.call("GET", "/v1/topics/events/records")]
            while pages[-1]["more"]:
                pages.append(caller.call("GET", f"/v1/topics/events/records?cursor={pages[-1]['cursor']}"))
            return [len(record["value"]) for page in pages for record in page["records"]]

        assert list(threads.map(catch_up, [Caller(port) for _ in range(8)])) == [sizes] * 8
    return "8 readers got 8 MB each at once, with a record of 2 MB"


def http_services_each_have_a_rest_consumer(folder: Path) -> str:
    count = 200
    with gateway(folder) as (_, port), ThreadPoolExecutor(20) as threads:
        Caller(port).call("POST", "/v1/topics/events", b"x")

        def consume(number: int) -> None:
            caller, own = Caller(port), f"/consumers/service-{number}/instances/a"
            caller.call("POST", f"/consumers/service-{number}", {"name": "a", "auto.offset.reset": "earliest"})
            caller.call("POST", f"{own}/subscription", {"topics": ["events"]})
            assert len(until("the record", lambda: caller.call("GET", f"{own}/records"))) == 1
            caller.call("POST", f"{own}/offsets")

        list(threads.map(consume, range(count)))
    return f"{count} consumers exist at once; each read and committed"


def http_workers_hold_many_receipts(folder: Path) -> str:
    count = 400
    with gateway(folder) as (node, port):
        output_of(BINARY, "queue", "create", "jobs", "--bootstrap-server", f"127.0.0.1:{node.port}")
        caller, receipts = Caller(port), []
        for _ in range(count):
            caller.call("POST", "/v1/topics/jobs", b"x")
        for _ in range(count):
            receipts.append(caller.call("POST", "/v1/queues/jobs/receive?topic=jobs&limit=1&wait=30000")["receipt"])
        for receipt in receipts:
            caller.call("POST", "/v1/queues/jobs/ack", {"receipt": receipt})
    return f"{count} receipts were open at once, and were acknowledged"


def http_registry_holds_the_schemas_of_a_company(folder: Path) -> str:
    subjects, versions = 500, 2
    with gateway(folder, "schemas") as (_, port), ThreadPoolExecutor(4) as threads:
        def register(subject: int) -> list[int]:
            caller, ids = Caller(port), []
            for version in range(versions):
                fields = [{"name": f"field_{number}", "type": ["null", "string"], "default": None} for number in range(30 + version)]
                schema = json.dumps({"type": "record", "name": f"Event{subject}", "fields": fields})
                ids.append(caller.call("POST", f"/subjects/topic-{subject}-value/versions", {"schema": schema}, {"Content-Type": "application/json"})["id"])
            return ids

        assert len({found for ids in threads.map(register, range(subjects)) for found in ids}) == subjects * versions
    return f"{subjects} subjects have {versions} versions of 2 kB each"


CASES: list[Case] = [
    http_slow_tails_go_on_while_memory_is_short, http_shippers_send_full_bodies, http_many_callers_keep_their_connections,
    http_dashboards_follow_and_poll_a_topic, http_readers_catch_up_on_large_records, http_services_each_have_a_rest_consumer,
    http_workers_hold_many_receipts, http_registry_holds_the_schemas_of_a_company]
