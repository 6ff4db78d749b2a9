"""The HTTP gateway of three brokers without logins. Each case has topics of its own."""
import base64, http.client, importlib, json, os, shutil, signal, socket, threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest
from playwright.sync_api import sync_playwright

from http_cluster import PROXY_JSON, Caller, start_open_cluster
from processes import output_of, until, until_none
from single_broker import BINARY, Broker

Nodes = list[tuple[Broker, Caller]]
BROWSER_FLAGS = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update",
                 "--disable-sync", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
# The EventSource reconnects by itself. The WebSocket goes on at the next gateway.
TAILS = """ports => {
  window.seen = { events: [], socket: [] };
  const url = (scheme, port) => `${scheme}://127.0.0.1:${port}/v1/topics/faults/records?from=earliest`;
  const note = (list, { partition, offset, value }) => value && list.push([partition, offset, value]);
  new EventSource(url("http", ports[0])).onmessage = (event) => note(seen.events, JSON.parse(event.data));
  let cursor = "";
  const connect = (turn) => {
    const socket = new WebSocket(url("ws", ports[turn % 3]) + (cursor && `&cursor=${cursor}`));
    socket.onmessage = (event) => {
      const message = JSON.parse(event.data);
      cursor = message.cursor ?? cursor;
      note(seen.socket, message);
    };
    socket.onclose = () => setTimeout(connect, 100, turn + 1);
  };
  connect(0);
}"""


class EmptyPage(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()


@pytest.fixture(scope="module")
def site() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory, site: str) -> Iterator[Nodes]:
    started = start_open_cluster(tmp_path_factory.mktemp("http"), {"millrace.gateway.http.allowed.origins": site})
    yield started
    for broker, _ in started:
        broker.end(signal.SIGKILL)


@pytest.fixture
def one(nodes: Nodes) -> Caller:
    return nodes[0][1]


def test_curl_writes_values_and_lines_and_reads_them(one: Caller) -> None:
    url = f"http://127.0.0.1:{one.port}/v1/topics/curl"
    curl = ("curl", "-sSf", "--noproxy", "*")
    written = json.loads(output_of(*curl, f"{url}?key=k&partition=1&timestamp=5", "-H", "Record-Header-Unit: W", "-d", "a=1"))
    assert written == {"records": [{"partition": 1, "offset": 0}]}
    output_of(*curl, f"{url}?partition=1&lines", "--data-binary", "@-", stdin="\ufeffm v=1\r\n\r\nm v=2")
    one.ok("POST", "/v1/topics/curl?partition=1", b"\xff\0")
    one.ok("POST", "/v1/topics/curl?partition=1&key=k&tombstone")
    records = json.loads(output_of(*curl, f"{url}/records"))["records"]
    assert records[0] == {"partition": 1, "offset": 0, "timestamp": 5, "encoding": "text", "key": "k", "value": "a=1",
                          "headers": [{"name": "unit", "value": "W"}]}
    assert [record["value"] for record in records[1:]] == ["m v=1", "m v=2", "/wA=", None]
    assert records[3]["encoding"] == "base64"
    assert one.values("curl", "partition=1&from=4") == [None]
    assert len(one.values("curl", "since=6")) == 4


def test_curl_looks_keys_up_at_any_gateway(nodes: Nodes, one: Caller) -> None:
    for partition, timestamp, value in ((0, 7, b"newest"), (1, 5, b"older"), (2, 6, b"old")):
        one.ok("POST", f"/v1/topics/keys?key=meters/1&partition={partition}&timestamp={timestamp}", value)
    one.ok("POST", "/v1/topics/keys?key=gone&tombstone")
    for _, caller in nodes:
        until("the gateway knows the topic", lambda: caller.gets("/topics/keys"))
        found = output_of("curl", "-sSf", "--noproxy", "*", f"http://127.0.0.1:{caller.port}/v1/topics/keys/keys/meters%2F1")
        assert json.loads(found) == {"partition": 0, "offset": 0, "timestamp": 7, "encoding": "text", "key": "meters/1", "value": "newest", "headers": []}
    assert one.ok("GET", "/v1/topics/keys/keys/bWV0ZXJzLzE=?key_encoding=base64&partition=2&encoding=base64")["value"] == "b2xk"
    for rest, status, words in [("keys/keys/other", 404, "no record"), ("keys/keys/gone", 410, "deleted"), ("no-keys/keys/k", 404, "does not exist"),
                                ("keys/keys/k?partition=3", 404, "no partition 3"), ("keys/keys/k!?key_encoding=base64", 400, "not base64"),
                                ("keys/keys/k?all", 400, "no parameter"), ("keys/keys/%FF", 400, "UTF-8")]:
        answer = one.call("GET", f"/v1/topics/{rest}")
        assert answer.status == status and words in answer.json["detail"], (rest, answer.body)


def test_pages_go_on_at_any_gateway_and_never_skip_silently(nodes: Nodes, one: Caller) -> None:
    for partition in range(3):
        one.ok("POST", f"/v1/topics/pages?lines&partition={partition}", "".join(f"{partition}-{n}\n" for n in range(150)).encode())
    page, found = one.ok("GET", "/v1/topics/pages/records?limit=7"), []
    first = page["cursor"]
    for turn in range(10):
        found += [record["value"] for record in page["records"]]
        caller = nodes[turn % 3][1]
        page = until("a page", lambda: caller.gets(f"/v1/topics/pages/records?limit=130&cursor={page['cursor']}"))
    assert sorted(found) == sorted(f"{partition}-{n}" for partition in range(3) for n in range(150))
    assert not page["more"]
    one.ok("POST", "/v1/topics/other-pages", b"x")
    assert one.call("GET", f"/v1/topics/other-pages/records?cursor={first}").status == 410
    assert one.call("GET", "/v1/topics/pages/records?partition=0&from=999").status == 410


def test_bad_input_is_explained_and_writes_nothing(one: Caller) -> None:
    one.ok("POST", "/v1/topics/bad", b"only")
    lines, proxy = {"Content-Type": "application/x-ndjson"}, {"Content-Type": PROXY_JSON}
    for path, body, headers, status, words in [
        ("/v1/topics/bad", b'{}\n{"a" 1}\n', lines, 400, "line 2 column 6"),
        ("/v1/topics/bad", b"{", {"Content-Type": "application/json"}, 400, "line 1 column 1"),
        ("/v1/topics/bad?lines", b"a\n" + b"b" * 1_000_001, {}, 413, "Line 2"),
        ("/v1/topics/bad", None, {"Content-Length": "99999999"}, 413, "max.body.bytes"),
        ("/v1/topics/bad", b"x" * (16 << 20), {}, 413, "max.body.bytes"),
        ("/v1/topics/bad?lines&key=" + "k" * 20_000, b"x\n" * 1000, {}, 413, "key and headers"),
        ("/v1/topics/bad", b"x", {"Content-Encoding": "br"}, 415, "Content-Encoding"),
        ("/v1/topics/bad?partition=3", b"x", {}, 404, "no partition 3"),
        ("/v1/topics/bad?kye=1", b"x", {}, 400, "'kye'"),
        ("/v1/topics/b%20d", b"x", {}, 400, "INVALID_TOPIC"),
        ("/v1/nothing", None, {}, 404, "openapi"),
        ("/v1/topics/bad", b"x", {"Origin": "http://other.invalid"}, 403, "allowed.origins"),
        ("/v1/topics/bad", b"x", {"Host": "other.invalid"}, 403, "allowed.hosts"),
        ("/topics/bad", b'{"records":[{"value":1},\n{"value":}]}', proxy, 400, "line 2 column 10"),
        ("/topics/bad", b'{"records":[{"value":1},{"valeu":1}]}', proxy, 422, "valeu"),
        ("/topics/bad", b'{"records":[{"value":1},{"partition":9}]}', proxy, 404, "40402"),
        ("/topics/bad", b'{"records":[{"value":"YQ=="},{"value":"!"}]}', {"Content-Type": "application/json"}, 422, "records[1].value"),
        ("/topics/bad", b"{}", {"Content-Type": "application/vnd.kafka.thrift.v2+json"}, 415, "binary"),
    ]:
        answer = one.call("POST", path, body, headers)
        assert (answer.status, words in answer.body.decode()) == (status, True), (path, answer.body)
        assert answer.headers["Content-Type"] == ("application/problem+json" if "/v1/" in path else "application/vnd.kafka.v2+json")
    assert one.values("bad") == ["only"]


def test_a_record_that_the_cluster_refuses_spoils_no_later_one(one: Caller) -> None:
    assert one.call("POST", "/v1/topics/large?partition=0", b"x" * 2_000_000).status == 413
    one.ok("POST", "/v1/topics/large?partition=0", b"small")
    assert one.values("large") == ["small"]


def test_small_records_fit_a_topic_with_small_batches(nodes: Nodes, one: Caller) -> None:
    nodes[0][0].create("tight", 1, max_message_bytes=1000)
    header = {"key": "unit", "value": "Vw=="}
    records = [{"value": number, "headers": [header], "timestamp": 7} for number in range(200)]
    one.ok("POST", "/topics/tight", {"records": records}, {"Content-Type": PROXY_JSON})
    found = [(record["value"], record["headers"], record["timestamp"]) for record in one.records("tight")]
    assert found == [(str(number), [{"name": "unit", "value": "W"}], 7) for number in range(200)]


def test_a_rejected_record_fails_no_other_request(one: Caller) -> None:
    one.ok("POST", "/v1/topics/mixed?partition=0", b"first")
    is_bad = [number % 4 == 0 for number in range(80)]

    def post(number: int) -> int:
        far_ahead = f"&timestamp={2 ** 50}" * is_bad[number]
        return one.call("POST", f"/v1/topics/mixed?partition=0{far_ahead}", str(number).encode()).status
    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(post, range(80))) == [400 if bad else 200 for bad in is_bad]
    assert sorted(map(int, one.values("mixed")[1:])) == [number for number, bad in enumerate(is_bad) if not bad]


def test_a_consumer_of_a_live_topic_is_answered_and_skips_nothing(one: Caller) -> None:
    one.ok("POST", "/v1/topics/live?partition=0", b"x")
    one.ok("POST", "/consumers/live", {"name": "a", "auto.offset.reset": "earliest"})
    own = "/consumers/live/instances/a"
    one.ok("POST", f"{own}/assignments", {"partitions": [{"topic": "live", "partition": 0}]})
    offsets: list[int] = []

    def has_read(count: int) -> bool:
        offsets.extend(record["offset"] for record in one.ok("GET", f"{own}/records?timeout=500"))
        return len(offsets) >= count
    with ThreadPoolExecutor(1) as thread:
        reading = thread.submit(until, "five records", lambda: has_read(5))
        for written in range(2, 2000):
            one.ok("POST", "/v1/topics/live?partition=0", b"x")
            if wait([reading], 0.01).done:
                break
        assert reading.done() and reading.result()
    until("all records", lambda: has_read(written))
    assert offsets == list(range(written))


def test_a_group_that_begins_at_the_end_skips_no_later_record(one: Caller) -> None:
    one.ok("POST", "/v1/topics/later?partition=0", b"before")
    partitions = {"partitions": [{"topic": "later", "partition": 0}]}
    for end, (group, wanted) in enumerate([("subscription", {"topics": ["later"]}), ("assignments", partitions)], 1):
        own = f"/consumers/{group}/instances/a"
        one.ok("POST", f"/consumers/{group}", {"name": "a"})
        one.ok("POST", f"{own}/{group}", wanted)
        until("its start is committed", lambda: one.ok("GET", f"{own}/records?timeout=100") == [] and one.ok("GET", f"{own}/offsets", partitions)["offsets"])
        one.ok("DELETE", own)
        one.ok("POST", "/v1/topics/later?partition=0", b"between")
        one.ok("POST", f"/consumers/{group}", {"name": "a"})
        one.ok("POST", f"{own}/{group}", wanted)
        assert [record["offset"] for record in until("a record", lambda: one.ok("GET", f"{own}/records"))] == [end]
        one.ok("DELETE", own)


def test_each_field_of_a_commit_is_obeyed_or_refused(one: Caller) -> None:
    one.ok("POST", "/v1/topics/fields?partition=0&lines", b"x\n" * 10)
    one.ok("POST", "/consumers/fields", {"name": "a", "auto.offset.reset": "earliest", "auto.commit.enable": False})
    own = "/consumers/fields/instances/a"
    place = {"topic": "fields", "partition": 0}
    one.ok("POST", f"{own}/assignments", {"partitions": [place]})
    until("records", lambda: one.ok("GET", f"{own}/records"))
    one.ok("POST", f"{own}/offsets", {"partitions": [place | {"offset": 4}]})
    for wrong in {"topics": ["fields"]}, {"partitions": [place]}:
        assert one.call("POST", f"{own}/offsets", wrong).status == 422
    assert one.ok("GET", f"{own}/offsets", {"partitions": [place]})["offsets"][0]["offset"] == 4
    one.ok("DELETE", own)


def test_a_reader_that_stands_still_slows_nobody(one: Caller) -> None:
    one.ok("POST", "/v1/topics/slow", b"first")
    with socket.create_connection(("127.0.0.1", one.port)) as still:
        still.sendall(b"GET /v1/topics/slow/records?from=earliest HTTP/1.1\r\nAccept: text/event-stream\r\n\r\n")
        assert still.recv(12) == b"HTTP/1.1 200"
        for _ in range(16):
            one.ok("POST", "/v1/topics/slow", b"x" * 900_000)
        assert len(one.values("slow")) == 17


def test_a_published_client_of_the_rest_proxy_works(one: Caller) -> None:
    client: Any = importlib.import_module("pymapr_kafkarest.kafkarest")
    url = f"http://127.0.0.1:{one.port}/"
    producer = client.MaprKProducer(url, headers={})
    # The client repeats a request that has succeeded, too.
    producer.retry = 0
    producer.produce([{"key": "k", "value": {"n": n}, "partition": 0, "timestamp": 7} for n in range(3)], topic="published")
    consumer = client.MaprKlient(url, "published", headers={}, topics=["published"], instance="c", follow_base_uri=True)
    consumer.connect()
    consumer.subscribe()
    expected = [{"topic": "published", "key": "k", "value": {"n": n}, "partition": 0, "offset": n, "timestamp": 7} for n in range(3)]
    assert until("records", consumer.consume) == expected
    assert until("records after a seek", lambda: consumer.consume(position=2)) == expected[2:]
    assert until("records from the beginning", lambda: consumer.consume(seek=True)) == expected
    consumer.connect(clear=True)
    consumer.subscribe()
    assert consumer.consume() == []


def test_the_proxy_describes_assigns_and_commits(one: Caller) -> None:
    records = [{"value": base64.b64encode(bytes([n])).decode()} for n in range(4)]
    written = one.ok("POST", "/topics/proxy/partitions/2", {"records": records}, {"Content-Type": "application/vnd.kafka.binary.v2+json"})
    assert written["offsets"][3] == {"partition": 2, "offset": 3, "error_code": None, "error": None}
    assert "proxy" in one.ok("GET", "/topics") and one.ok("GET", "/topics/proxy")["configs"]["cleanup.policy"] == "delete"
    assert len(one.ok("GET", "/topics/proxy/partitions")) == len(one.ok("GET", "/topics/proxy/partitions/2")["replicas"]) == 3
    assert one.ok("GET", "/topics/proxy/partitions/2/offsets") == {"beginning_offset": 0, "end_offset": 4}
    options = {"name": "a", "auto.offset.reset": "earliest", "auto.commit.enable": "false"}
    own, place = "/consumers/proxy/instances/a", {"topic": "proxy", "partition": 2}
    assert one.ok("POST", "/consumers/proxy", options)["base_uri"] == f"http://127.0.0.1:{one.port}{own}"
    one.ok("POST", f"{own}/assignments", {"partitions": [place]})
    assert one.ok("GET", f"{own}/assignments") == {"partitions": [place]}
    assert [record["value"] for record in one.ok("GET", f"{own}/records?timeout=20000&max_bytes=2")] == ["AA==", "AQ=="]
    for body, next_offset in [(None, 2), ({"offsets": [place | {"offset": 0}]}, 1)]:
        one.ok("POST", f"{own}/offsets", body)
        assert one.ok("GET", f"{own}/offsets", {"partitions": [place]})["offsets"][0]["offset"] == next_offset
    for method, path, given, code in [
        ("GET", "/topics/none", None, 40401), ("GET", "/topics/proxy/partitions/3", None, 40402),
        ("GET", "/consumers/proxy/instances/b/records", None, 40403), ("GET", f"{own}/records", None, 40601),
        ("POST", "/consumers/proxy", options, 40902), ("POST", f"{own}/subscription", {"topics": ["proxy"]}, 40903),
        ("POST", "/consumers/proxy", {"format": "thrift"}, 42204),
    ]:
        answer = one.call(method, path, given, {"Accept": PROXY_JSON})
        assert (answer.status, answer.json["error_code"]) == (code // 100, code)
    one.ok("DELETE", f"{own}/subscription")
    one.ok("POST", f"{own}/subscription", {"topic_pattern": "pro.y"})
    assert one.ok("GET", f"{own}/subscription") == {"topics": ["proxy"]}
    assert [record["offset"] for record in one.ok("GET", f"{own}/records?timeout=20000")] == [1, 2, 3]
    one.ok("DELETE", own)
    assert one.call("GET", f"{own}/records").status == 404


def test_any_gateway_settles_the_records_of_a_queue(nodes: Nodes, one: Caller) -> None:
    output_of(BINARY, "queue", "create", "jobs", "--retry-delay", "0", "--bootstrap-server", f"127.0.0.1:{nodes[0][0].port}")
    one.ok("POST", "/v1/topics/jobs?lines&partition=0", b"a\nb\nc\n")

    def receive(limit: int) -> Any:
        return until("jobs", lambda: (got := one.ok("POST", f"/v1/queues/jobs/receive?topic=jobs&limit={limit}"))["records"] and got)
    first = receive(2)
    assert [(record["value"], record["delivery"]) for record in first["records"]] == [("a", 1), ("b", 1)]
    verdicts = {"receipt": first["receipt"], "except": [{"partition": 0, "offset": 1, "verdict": "release"}]}
    nodes[1][1].ok("POST", "/v1/queues/jobs/ack", verdicts)
    assert one.call("POST", "/v1/queues/jobs/ack", verdicts).status == 409
    second = receive(10)
    assert [(record["value"], record["delivery"]) for record in second["records"]] == [("b", 2), ("c", 1)]
    one.ok("POST", "/v1/queues/jobs/ack", {"receipt": second["receipt"]})
    assert one.ok("POST", "/v1/queues/jobs/receive?topic=jobs&wait=0") == {"records": [], "receipt": None}


def test_killed_brokers_lose_no_acknowledged_record_and_leave_no_gap_in_a_browser(nodes: Nodes, one: Caller, site: str) -> None:
    one.ok("POST", "/v1/topics/faults", b"first")
    acknowledged: list[list[object]] = []
    done = threading.Event()

    def write(caller: Caller) -> None:
        for number in range(100_000):
            if done.wait(0.02):
                return
            value = f"{caller.port}-{number}"
            try:
                answer = caller.call("POST", f"/v1/topics/faults?partition={number % 3}", value.encode())
            except (OSError, http.client.HTTPException):
                continue
            if answer.status == 200:
                acknowledged.append([number % 3, answer.json["records"][0]["offset"], value])

    def see_writes() -> None:
        before = len(acknowledged)
        until("writes are acknowledged", lambda: len(acknowledged) >= before + 20)

    def is_in_sync(caller: Caller) -> bool:
        partitions = caller.gets("/topics/faults/partitions")
        return bool(partitions) and all(replica["in_sync"] for partition in partitions for replica in partition["replicas"])

    writers = [threading.Thread(target=write, args=[caller], daemon=True) for _, caller in nodes]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which(os.environ.get("CHROMIUM", "chromium")), args=BROWSER_FLAGS)
        page = browser.new_page()
        page.goto(site)
        # This request needs a preflight.
        post = "url => fetch(url, {method: 'POST', body: '1', headers: {'content-type': 'application/json'}}).then(got => got.status)"
        assert page.evaluate(post, f"http://127.0.0.1:{one.port}/v1/topics/faults") == 200
        page.evaluate(TAILS, [caller.port for _, caller in nodes])
        until("both tails have begun", lambda: all(page.evaluate("seen").values()))
        try:
            for writer in writers:
                writer.start()
            for broker, caller in nodes:
                see_writes()
                broker.end(signal.SIGKILL)
                see_writes()
                broker.start()
                until("the broker is in sync again", lambda: is_in_sync(caller))
        finally:
            done.set()
        for writer in writers:
            writer.join()
        log = sorted([record["partition"], record["offset"], record["value"]] for record in one.records("faults", "limit=10000"))
        assert [record for record in acknowledged if record not in log] == []
        for tail in ("events", "socket"):
            # The sort is stable, so each partition keeps the order in which the browser saw it.
            until_none(f"the {tail} tail equals the log", lambda: sorted(page.evaluate(f"seen.{tail}"), key=lambda one: one[0]) != log, 30)
        browser.close()
