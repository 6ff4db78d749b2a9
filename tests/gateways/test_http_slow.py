"""Slow callers are served, and stalled ones are not. Each case outlasts a time limit of the gateway, so all run side by side."""
import http.client, json, signal, time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from select import select

import pytest

from http_cluster import Caller, start_open_cluster
from processes import until

# The minimum rate of the manual, in bytes a second.
RATE = 4096
# Longer than each time limit of a request.
SECONDS = 95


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


def a_commit_fails_once_the_group_has_stopped_waiting(caller: Caller) -> None:
    caller.ok("POST", "/v1/topics/late?partition=0", b"x")
    first, second = (f"/consumers/late/instances/{name}" for name in "ab")
    for name in "ab":
        caller.ok("POST", "/consumers/late", {"name": name, "auto.offset.reset": "earliest", "auto.commit.enable": False})
    caller.ok("POST", f"{first}/subscription", {"topics": ["late"]})
    records = until("a record", lambda: caller.ok("GET", f"{first}/records"))
    caller.ok("POST", f"{second}/subscription", {"topics": ["late"]})
    assert until("the newcomer gets the record", lambda: caller.ok("GET", f"{second}/records"), SECONDS) == records
    assert caller.call("POST", f"{first}/offsets").status == 409
    until("the first consumer has lost its partitions", lambda: not caller.ok("GET", f"{first}/assignments")["partitions"])
    for body in None, {"offsets": records}:
        assert caller.call("POST", f"{first}/offsets", body).status == 409
    caller.ok("POST", f"{second}/offsets")
    assert caller.ok("GET", f"{first}/records") == []
    until("the first consumer has partitions again", lambda: caller.ok("GET", f"{first}/assignments")["partitions"])
    caller.ok("POST", f"{first}/offsets")


CASES: list[Callable[[Caller], None]] = [
    a_slow_body_is_written, a_slow_record_of_a_stream_is_written, a_slow_body_that_is_refused_gets_its_status,
    a_body_that_stalls_after_a_fast_start_is_refused, a_body_that_drips_is_refused, a_slow_tail_gets_every_record,
    a_commit_fails_once_the_group_has_stopped_waiting]


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Future[None]]]:
    nodes = start_open_cluster(tmp_path_factory.mktemp("slow"), {"millrace.durability": "page-cache"})
    with ThreadPoolExecutor(len(CASES)) as threads:
        yield {case.__name__: threads.submit(case, nodes[0][1]) for case in CASES}
        for broker, _ in nodes:
            broker.end(signal.SIGKILL)


@pytest.mark.parametrize("name", [case.__name__ for case in CASES])
def test_slow_callers(outcomes: dict[str, Future[None]], name: str) -> None:
    outcomes[name].result(3 * SECONDS)
