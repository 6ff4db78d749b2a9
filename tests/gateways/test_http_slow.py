"""Slow callers are served, and stalled ones are not. Each case outlasts a time limit of the gateway, so all run side by side."""
import http.client, json, signal, socket, time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from select import select

import pytest

from http_cluster import Caller, start_open_cluster
from processes import free_port, until
from single_broker import Broker

# The minimum rate of the manual, in bytes a second.
RATE = 4096
# Longer than each time limit of a request.
SECONDS = 95
# How long after an answer a rebalance waits for a manual commit.
COMMIT_WAIT = 45


def paced(data: bytes, rate: int) -> Iterator[bytes]:
    """The bytes of each second, as a link of this rate delivers them."""
    began = time.monotonic()
    for second, start in enumerate(range(0, len(data), rate)):
        time.sleep(max(0, began + second - time.monotonic()))
        yield data[start:start + rate]


def status_of_unfinished(caller: Caller, parts: Iterator[bytes]) -> int:
    """Sends parts of a large body until the gateway answers."""
    with closing(http.client.HTTPConnection("127.0.0.1", caller.port, timeout=SECONDS)) as connection:
        connection.request("POST", "/v1/topics/unfinished", headers={"Content-Length": "1000000"})
        for part in parts:
            if select([connection.sock], [], [], 0)[0]:
                break
            connection.send(part)
        return connection.getresponse().status


def send_slowly(caller: Caller, path: str, body: bytes, headers: dict[str, str]) -> tuple[int, bytes]:
    with closing(http.client.HTTPConnection("127.0.0.1", caller.port, timeout=60)) as connection:
        connection.request("POST", path, paced(body, RATE), headers)
        response = connection.getresponse()
        return response.status, response.read()


def a_slow_body_is_written(caller: Caller) -> None:
    body = b"x" * RATE * SECONDS
    assert send_slowly(caller, "/v1/topics/body", body, {"Content-Length": str(len(body))})[0] == 200
    assert caller.values("body") == [body.decode()]


def a_slow_record_of_a_stream_is_written(caller: Caller) -> None:
    cluster = caller.ok("GET", "/v3/clusters")["data"][0]["cluster_id"]
    record = json.dumps({"value": {"type": "STRING", "data": "x" * RATE * SECONDS}}).encode()
    _, report = send_slowly(caller, f"/v3/clusters/{cluster}/topics/stream/records", record, {})
    assert json.loads(report)["error_code"] == 200


def a_slow_body_that_is_refused_gets_its_status(caller: Caller) -> None:
    assert send_slowly(caller, "/v1/topics/body?unknown=1", b"x" * RATE * 40, {})[0] == 400


def a_body_that_stalls_after_a_fast_start_is_refused(caller: Caller) -> None:
    assert status_of_unfinished(caller, iter([b"x" * 900_000])) == 408


def a_body_that_drips_is_refused(caller: Caller) -> None:
    began = time.monotonic()
    assert status_of_unfinished(caller, paced(b"x" * 100 * SECONDS, 100)) == 408
    assert time.monotonic() - began < SECONDS


def a_slow_tail_gets_every_record(caller: Caller) -> None:
    # Together the records exceed the buffers of both sockets.
    for _ in range(16):
        caller.ok("POST", "/v1/topics/tail?partition=0", b"x" * 900_000)
    with caller.open("GET", "/v1/topics/tail/records?from=earliest", None, {"Accept": "text/event-stream"}) as tail:
        for _ in paced(bytes(SECONDS), 1):
            tail.read(RATE)
        assert any(b'"offset":15' in line for line in tail)


def start_worker(caller: Caller, group: str, is_automatic: bool) -> tuple[str, list[dict[str, object]]]:
    """The path of a consumer, and the record that it works on."""
    caller.ok("POST", f"/v1/topics/{group}?partition=0", b"x")
    worker = f"/consumers/{group}/instances/a"
    caller.ok("POST", f"/consumers/{group}", {"name": "a", "auto.offset.reset": "earliest", "auto.commit.enable": is_automatic})
    caller.ok("POST", f"{worker}/subscription", {"topics": [group]})
    return worker, until("a record", lambda: caller.ok("GET", f"{worker}/records"))


def check_abandoned_worker(caller: Caller, group: str, is_automatic: bool, silent_seconds: int) -> None:
    worker, records = start_worker(caller, group, is_automatic)
    time.sleep(silent_seconds)
    newcomer = f"/consumers/{group}/instances/b"
    caller.ok("POST", f"/consumers/{group}", {"name": "b", "auto.offset.reset": "earliest"})
    caller.ok("POST", f"{newcomer}/subscription", {"topics": [group]})
    until("the newcomer has partitions", lambda: caller.ok("GET", f"{newcomer}/assignments")["partitions"], 30)
    for body in None, {"offsets": records}:
        assert caller.call("POST", f"{worker}/offsets", body).status == 409
    assert until("the record comes again", lambda: caller.ok("GET", f"{worker}/records") + caller.ok("GET", f"{newcomer}/records")) == records
    caller.ok("POST", f"{worker}/offsets")


def a_commit_fails_once_the_group_has_stopped_waiting(caller: Caller) -> None:
    check_abandoned_worker(caller, "late", False, COMMIT_WAIT)


def a_group_waits_only_briefly_for_an_automatic_commit(caller: Caller) -> None:
    check_abandoned_worker(caller, "abandoned", True, 0)


def a_late_commit_succeeds_without_a_rebalance(caller: Caller) -> None:
    worker, _ = start_worker(caller, "alone", False)
    time.sleep(COMMIT_WAIT + 10)
    caller.ok("POST", f"{worker}/offsets")
    assert caller.ok("GET", f"{worker}/records") == []


def stalled_tails_give_their_memory_back(caller: Caller) -> None:
    for _ in range(12):
        caller.ok("POST", "/v1/topics/large", b"x" * 900_000)
    page = "/v1/topics/large/records?from=earliest"
    with ExitStack() as tails:
        def is_refused_after_another_tail() -> bool:
            tail = tails.enter_context(socket.create_connection(("127.0.0.1", caller.port)))
            tail.sendall(f"GET {page} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n".encode())
            return caller.call("GET", page).status == 429

        until("the tails have taken all memory", is_refused_after_another_tail, pause=0.2)
        until("a page is served again", lambda: caller.call("GET", page).status == 200, SECONDS)


CASES: list[Callable[[Caller], None]] = [
    a_slow_body_is_written, a_slow_record_of_a_stream_is_written, a_slow_body_that_is_refused_gets_its_status,
    a_body_that_stalls_after_a_fast_start_is_refused, a_body_that_drips_is_refused, a_slow_tail_gets_every_record,
    a_commit_fails_once_the_group_has_stopped_waiting, a_group_waits_only_briefly_for_an_automatic_commit,
    a_late_commit_succeeds_without_a_rebalance, stalled_tails_give_their_memory_back]


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Future[None]]]:
    nodes = start_open_cluster(tmp_path_factory.mktemp("slow"), {"millrace.durability": "page-cache"})
    # A shortage of memory would change the other cases, so it has a node of its own.
    port = free_port()
    small = Broker("millrace", f"{tmp_path_factory.mktemp('small')}/1", {
        "millrace.memory.bytes": 512 << 20, "auto.create.topics.enable": "true", "millrace.gateway.http.listener": f"http://127.0.0.1:{port}"})
    small.start()
    until("the small node serves", lambda: Caller(port).gets("/brokers"))
    with ThreadPoolExecutor(len(CASES)) as threads:
        yield {case.__name__: threads.submit(case, Caller(port) if case is stalled_tails_give_their_memory_back else nodes[0][1]) for case in CASES}
        for broker in (small, *(broker for broker, _ in nodes)):
            broker.end(signal.SIGKILL)


@pytest.mark.parametrize("name", [case.__name__ for case in CASES])
def test_slow_callers(outcomes: dict[str, Future[None]], name: str) -> None:
    outcomes[name].result(3 * SECONDS)
