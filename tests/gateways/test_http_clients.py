"""What clients of other proxies, log shippers and workers behind a load balancer send to three brokers."""
import base64, gzip, http.client, json, signal, threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import takewhile
from typing import Any

import pytest

from http_cluster import PROXY_JSON, Caller, start_open_cluster
from processes import output_of, until, until_none
from single_broker import BINARY, Broker

Nodes = list[tuple[Broker, Caller]]
AS_JSON = {"Content-Type": PROXY_JSON}
EARLIEST: dict[str, object] = {"auto.offset.reset": "earliest"}
PACKED = {"Content-Encoding": "gzip"}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    started = start_open_cluster(tmp_path_factory.mktemp("clients"), {"millrace.durability": "page-cache"})
    yield started
    for broker, _ in started:
        broker.end(signal.SIGKILL)


@pytest.fixture
def one(nodes: Nodes) -> Caller:
    return nodes[0][1]


def tool(nodes: Nodes, words: str) -> str:
    return output_of(BINARY, *words.split(), "--bootstrap-server", f"127.0.0.1:{nodes[0][0].port}")


def version_3(caller: Caller, topic: str) -> str:
    return f"/v3/clusters/{caller.ok('GET', '/v3/clusters')['data'][0]['cluster_id']}/topics/{topic}/records"


def string(text: str, **more: object) -> bytes:
    return json.dumps({"partition_id": 0, "value": {"type": "STRING", "data": text}, **more}).encode()


def join(caller: Caller, group: str, name: str, topic: str, settings: dict[str, object] = {}) -> str:
    """The path of a new consumer, once it has partitions."""
    own = f"/consumers/{group}/instances/{name}"
    caller.ok("POST", f"/consumers/{group}", {"name": name, "session.timeout.ms": 6000, **settings})
    caller.ok("POST", f"{own}/subscription", {"topics": [topic]})
    until(f"{own} has partitions", lambda: caller.ok("GET", f"{own}/assignments")["partitions"])
    return own


def test_equal_json_gives_equal_keys(one: Caller) -> None:
    for key in ('{"id":1.5,"of":"Müller/2"}', '{ "id": 15e-1,\n "of": "M\\u00fcller\\/2" }'):
        one.ok("POST", "/topics/equal", ('{"records":[{"key":%s,"value":[ 1.50 ]}]}' % key).encode(), AS_JSON)
        one.ok("POST", version_3(one, "equal"), ('{"key":{"type":"JSON","data":%s},"value":{"type":"JSON","data":[ 1.50 ]}}' % key).encode())
    assert [(record["key"], record["value"]) for record in one.records("equal")] == [('{"id":1.5,"of":"Müller/2"}', "[1.50]")] * 4


def test_keys_have_the_bytes_of_jackson_and_values_keep_their_digits(one: Caller) -> None:
    keys = {'"😀"': r'"\uD83D\uDE00"', r'"\ud83d\u00fc\u001f\u000a\u0022\u005c\\"': r'"\uD83Dü\u001F\n\"\\\\"', '{"a":{"a":"a"}}': '{"a":{"a":"a"}}',
            "[-0,-0.00,0.10000000000000001,1e2,0.0010,1e-7,5e-324]": "[0,-0.0,0.1,100.0,0.001,1.0E-7,4.9E-324]"}
    value = "[-0,0.10000000000000001]"
    for key in keys:
        one.ok("POST", "/topics/jackson/partitions/0", ('{"records":[{"key":%s,"value":%s}]}' % (key, value)).encode(), AS_JSON)
    assert [(record["key"], record["value"]) for record in one.records("jackson")] == [(key, value) for key in keys.values()]
    answer = one.call("POST", "/topics/jackson", rb'{"records":[{"key":{"a":1,"b":{},"\u0061":2}}]}', AS_JSON)
    assert answer.status == 422 and "same name" in answer.json["message"]


def test_bodies_are_read_rightly_or_refused(one: Caller) -> None:
    path = "/v1/topics/bodies?partition=0"
    one.ok("POST", path, b"1\n2\n", {"Content-Type": "application/jsonl"})
    one.ok("POST", path, gzip.compress(b"3\n") + gzip.compress(b"4\n"), {"Content-Type": "application/ndjson"} | PACKED)
    one.ok("POST", "/topics/bodies/partitions/0", gzip.compress(b'{"records":[{"value":5}]}'), AS_JSON | PACKED)
    one.ok("POST", version_3(one, "bodies"), gzip.compress(string("6")), PACKED)
    refused: list[tuple[bytes, dict[str, str], int, str]] = [
        *(("a\nb".encode(encoding), {}, 415, "UTF-16") for encoding in ("utf-16", "utf-16-le", "utf-16-be", "utf-32")),
        (b'"M\xfcller"', {"Content-Type": "application/jsonl"}, 400, "not JSON"), (gzip.compress(b"a"), {}, 415, "Content-Encoding"),
        (gzip.compress(b"a\nb")[:-3], PACKED, 400, "not gzip"), (gzip.compress(bytes(1 << 20)) * 1000, PACKED, 413, "unpacked body"),
    ]
    for body, headers, status, words in refused:
        answer = one.call("POST", f"{path}&lines", body, headers)
        assert (answer.status, words in answer.json["detail"]) == (status, True), answer.body
    assert one.values("bodies") == list("123456")


def test_keys_keep_their_bytes(one: Caller) -> None:
    keys = {"M%FCller": b"M\xfcller", "M%F6ller": b"M\xf6ller", "%2B4917": b"+4917", "a+b": b"a b", "/m/17/": b"/m/17/", "+/8=&key_encoding=base64": b"\xfb\xff"}
    for written in keys:
        one.ok("POST", f"/v1/topics/bytes?partition=0&key={written}", b"x")
    assert [base64.b64decode(record["key"]) for record in one.records("bytes", "encoding=base64")] == list(keys.values())
    assert [one.ok("GET", f"/v1/topics/bytes/keys/{key}")["offset"] for key in ("+4917", "/m/17/", "+/8=?key_encoding=base64")] == [2, 4, 5]
    assert "%2B" in one.call("POST", "/v1/topics/bytes?key=+4917", b"x").json["detail"]


def test_what_is_not_obeyed_is_refused_by_name(one: Caller) -> None:
    own, place = "/consumers/strict/instances/a", {"topic": "strict", "partition": 0}
    one.ok("POST", "/consumers/strict", {"name": "a"})
    for path, body, words in [
        ("/consumers/strict", {"auto.offset.rest": "earliest"}, "auto.offset.rest"),
        ("/consumers/strict", {"auto.commit.enable": True, "enable.auto.commit": False}, "the same"),
        (f"{own}/assignments", {"partitions": [place | {"offset": 3}]}, "`offset`"),
        (f"{own}/positions", {"offsets": [place | {"offset": 3, "metadata": "m"}]}, "metadata"),
        (f"{own}/positions", {"timestamps": [place | {"timestamp": "2023-02-30T00:00:00Z"}]}, "timestamp"),
        (f"{own}/offsets?offset=3", None, "'offset'"), ("/v1/topics/strict?key=a&key=b", b"x", "two values"),
        ("/topics/strict", {"records": [{}], "value_schema_id": 1}, "schemas"), ("/topics/strict", {"records": [{}], "key": 1}, "`key`"),
        ("/topics/strict/partitions/0", {"records": [{"partition": 1}]}, "differs"), ("/v1/queues/q/receive?topic=strict", {"limit": 5}, "no body"),
        (version_3(one, "strict"), {"value": {"type": "AVRO", "data": 1}}, "strict-value"), (version_3(one, "strict"), [{}], "without a list"),
        (version_3(one, "strict"), {"partition": 1}, "`partition`"), (version_3(one, "strict"), b'{"key":', "within a record. Nothing from record 1 on"),
        ("/topics/strict", {"records": [{"timestamp": -5}]}, "negative"),
    ]:
        answer = one.call("POST", path, body, AS_JSON)
        assert answer.status in (400, 422) and words in answer.body.decode(), (path, answer.body)
    assert "strict" not in one.ok("GET", "/topics")


def test_requests_of_other_proxies_are_taken(one: Caller) -> None:
    older, own, place = "application/vnd.kafka.binary.v1+json", "/consumers/other/instances/a", {"topic": "other", "partition": "0"}
    records = [{"value": "aGk", "partition": "0", "timestamp": 1000 * second, "headers": None} for second in range(3)]
    one.ok("POST", "/topics/other", {"records": records, "value_schema": None}, {"Content-Type": older})
    one.ok("POST", "/consumers/other", {"name": "a", "auto.commit.enable": "false", "fetch.min.bytes": 6, "consumer.request.timeout.ms": 30000})
    one.ok("POST", f"{own}/assignments", {"partitions": [place]})
    one.ok("POST", f"{own}/positions", {"offsets": [], "timestamps": [place | {"timestamp": "1970-01-01T01:00:00.5+01:00"}]})
    with ThreadPoolExecutor(1) as thread:
        reading = thread.submit(one.call, "GET", f"{own}/records?timeout=-1&max_bytes=-1", None, {"Accept": older})
        assert one.ok("GET", "/topics/other/partitions/0/records?offset=3&timeout=300") == []
        one.ok("POST", "/v1/topics/other?partition=0&timestamp=3000", b"hi")
    answer = reading.result()
    assert answer.headers["Content-Type"] == older and [record["timestamp"] for record in answer.json] == [1000, 2000, 3000]
    assert one.ok("GET", "/topics/other/partitions/0/records?offset=1&timeout=20000&max_bytes=4") == answer.json[:2]
    assert one.ok("POST", f"{own}/offsets?async=false", {"offsets": [place | {"offset": "1", "metadata": "note"}]}) == []
    assert one.ok("GET", f"{own}/offsets", {"partitions": [place]})["offsets"] == [place | {"partition": 0, "offset": 2, "metadata": "note"}]
    assert one.ok("GET", "/") == {} and "__consumer_offsets" not in one.ok("GET", "/topics")


@pytest.mark.parametrize("small", [2, 1200])
def test_a_record_that_is_too_large_fails_alone(one: Caller, small: int) -> None:
    values = [0, "x" * 1_200_000, 1, "x" * 1_100_000, *range(2, 2 + small)]
    answer = one.call("POST", f"/topics/large-{small}/partitions/0", {"records": [{"value": value} for value in values]}, AS_JSON)
    assert answer.status == 413 and [place["offset"] for place in answer.json["offsets"]] == [0, None, 1, None, *values[4:]]
    assert one.values(f"large-{small}", "limit=10000") == list(map(str, range(2 + small)))


def test_many_refused_records_fail_no_other(nodes: Nodes, one: Caller) -> None:
    nodes[0][0].create("keyless", 1, cleanup_policy="compact")
    records = [{"key": None if number % 10 == 5 else "k", "value": number} for number in range(200)]
    answer = one.call("POST", "/topics/keyless", {"records": records}, AS_JSON)
    assert [place["error_code"] for place in answer.json["offsets"]] == [None if record["key"] else 50002 for record in records]
    assert one.values("keyless") == [str(record["value"]) for record in records if record["key"]]


def test_many_records_fit_a_topic_with_small_batches(nodes: Nodes, one: Caller) -> None:
    nodes[0][0].create("narrow", 1, max_message_bytes=2000)
    one.ok("POST", "/topics/narrow", {"records": [{"value": number} for number in range(12_000)]}, AS_JSON)
    assert one.values("narrow", "limit=10000") == list(map(str, range(12_000)))


def test_a_seek_outlasts_a_rebalance(one: Caller) -> None:
    for index in range(3):
        one.ok("POST", f"/v1/topics/sought?partition={index}", b"x")
    first = join(one, "sought", "a", "sought")
    one.ok("POST", f"{first}/positions/beginning", {"partitions": [{"topic": "sought", "partition": index} for index in range(3)]})
    second = join(one, "sought", "b", "sought")
    assert {record["offset"] for record in one.ok("GET", f"{second}/records?timeout=20000")} == {0}
    for own in first, second:
        one.ok("DELETE", own)


def test_an_answer_that_waits_through_a_rebalance_has_each_record_once(one: Caller) -> None:
    for topic in "waiting", "beside":
        one.ok("POST", f"/v1/topics/{topic}?partition=0", b"x")
    first = join(one, "waiting", "a", "waiting", EARLIEST | {"fetch.min.bytes": 100})
    with ThreadPoolExecutor(1) as thread:
        reading = thread.submit(one.ok, "GET", f"{first}/records?timeout=30000")
        second = join(one, "waiting", "b", "beside")
        one.ok("POST", "/v1/topics/waiting?partition=0", b"x" * 100)
    assert [record["offset"] for record in reading.result()] == [0, 1]
    for own in first, second:
        one.ok("DELETE", own)


@pytest.mark.parametrize("commit", ["all", "named", "automatic"])
def test_committed_records_do_not_come_again_when_a_consumer_joins(one: Caller, commit: str) -> None:
    name = f"worked-{commit}"
    for index in range(3):
        one.ok("POST", f"/v1/topics/{name}?partition={index}", b"old")
    first = join(one, name, "a", name, EARLIEST | {"auto.commit.enable": commit == "automatic", "fetch.min.bytes": 9})
    records = one.ok("GET", f"{first}/records?timeout=30000")
    assert len(records) == 3
    second = f"/consumers/{name}/instances/b"
    one.ok("POST", f"/consumers/{name}", {"name": "b", **EARLIEST})
    one.ok("POST", f"{second}/subscription", {"topics": [name]})
    # The newcomer is answered while the group waits, and a wait for a manual commit outlasts the first consumer's session timeout.
    assert one.ok("GET", f"{second}/records?timeout={0 if commit == 'automatic' else 3000}") == []
    assert len(one.ok("GET", f"{first}/assignments")["partitions"]) == 3
    if commit == "automatic":
        assert one.ok("GET", f"{first}/records?timeout=100") == []
    else:
        one.ok("POST", f"{first}/offsets", {"offsets": records} if commit == "named" else None)
    until("the newcomer has partitions", lambda: one.ok("GET", f"{second}/assignments")["partitions"], 30)
    for index in range(3):
        one.ok("POST", f"/v1/topics/{name}?partition={index}", b"new")
    offsets: list[int] = []

    def has_read_all() -> bool:
        offsets.extend(record["offset"] for own in (first, second) for record in one.ok("GET", f"{own}/records?timeout=100"))
        return len(offsets) >= 3

    until("the new records are read", has_read_all)
    assert offsets == [1, 1, 1]
    for own in first, second:
        one.ok("DELETE", own)


def test_a_commit_takes_polled_records_and_an_empty_list_commits_nothing(one: Caller) -> None:
    one.ok("POST", "/v1/topics/echo?partition=0&lines", b"1\n2")
    own = join(one, "echo", "a", "echo", EARLIEST | {"auto.commit.enable": False, "fetch.min.bytes": 2})
    records = one.ok("GET", f"{own}/records?timeout=30000")
    commits: list[tuple[str, object, list[int]]] = [("partitions", [], []), ("offsets", [], []), ("offsets", records, [2])]
    for field, places, expected in commits:
        one.ok("POST", f"{own}/offsets", {field: places})
        committed = one.ok("GET", f"{own}/offsets", {"partitions": [{"topic": "echo", "partition": 0}]})
        assert [place["offset"] for place in committed["offsets"]] == expected
    assert "echo" in one.ok("GET", "/topics?_=1")
    one.ok("DELETE", own)


def test_the_format_json_stops_at_bytes_that_are_no_text(one: Caller) -> None:
    one.ok("POST", "/v1/topics/latin?partition=0&lines", b"1\nM\xfcller\n3")
    own = join(one, "latin", "a", "latin", EARLIEST | {"format": "json"})
    poll = f"{own}/records?timeout=30000"
    assert [record["value"] for record in one.ok("GET", poll)] == [1]
    for path in poll, poll, "/topics/latin/partitions/0/records?offset=1&timeout=30000":
        answer = one.call("GET", path, None, {"Accept": PROXY_JSON})
        assert answer.status == 406 and "offset 1 of latin-0" in answer.json["message"]
    one.ok("POST", f"{own}/positions", {"offsets": [{"topic": "latin", "partition": 0, "offset": 2}]})
    assert [record["value"] for record in one.ok("GET", poll)] == [3]
    one.ok("DELETE", own)


def test_a_write_creates_its_deleted_topic_again(nodes: Nodes, one: Caller) -> None:
    one.ok("POST", "/v1/topics/again?partition=0", b"old")
    tool(nodes, "topics --delete --topic again")
    for broker, _ in nodes:
        until("the topic is gone", lambda: not broker.segments("again"))
    one.ok("POST", "/v1/topics/again?partition=0", b"new")
    assert one.values("again") == ["new"]


@pytest.mark.parametrize("commit", ["automatic", "all", "named", "never"])
def test_a_consumer_reads_a_recreated_topic_from_its_start(nodes: Nodes, one: Caller, commit: str) -> None:
    topic = f"recreated-{commit}"
    place = {"topic": topic, "partition": 0}
    one.ok("POST", f"/v1/topics/{topic}?partition=0", b"1")
    own = join(one, topic, "a", topic, EARLIEST | {"format": "json", "auto.commit.enable": str(commit == "automatic").lower()})
    until("the old record", lambda: one.gets(f"{own}/records?timeout=100"))
    tool(nodes, f"topics --delete --topic {topic}")
    for broker, _ in nodes:
        until("the topic is gone", lambda: not broker.segments(topic))
    one.ok("POST", f"/v1/topics/{topic}?partition=0&lines", b"11\n12")
    if commit in ("all", "named"):
        body = {"offsets": [{**place, "offset": 0}]} if commit == "named" else None
        until("the commit", lambda: one.call("POST", f"{own}/offsets", body).status in (200, 204))
        assert all(found["offset"] == 0 for found in one.ok("GET", f"{own}/offsets", {"partitions": [place]})["offsets"])
    assert until("the new records", lambda: one.gets(f"{own}/records?timeout=100"))[0]["value"] == 11
    one.ok("DELETE", own)


def test_a_record_of_a_recreated_topic_admits_no_old_offset_of_another_partition(nodes: Nodes, one: Caller) -> None:
    topic = "recreated-in-two"
    place = {"topic": topic, "partition": 1}
    one.ok("POST", f"/v1/topics/{topic}?partition=1", b"1")
    own = join(one, topic, "a", topic, EARLIEST | {"format": "json", "auto.commit.enable": "false"})
    one.ok("DELETE", f"{own}/subscription")
    one.ok("POST", f"{own}/assignments", {"partitions": [{**place, "partition": 0}, place]})
    until("the old record", lambda: one.gets(f"{own}/records?timeout=100"))
    tool(nodes, f"topics --delete --topic {topic}")
    for broker, _ in nodes:
        until("the topic is gone", lambda: not broker.segments(topic))
    one.ok("POST", f"/v1/topics/{topic}?partition=0", b"11")
    until("the new record", lambda: one.gets(f"{own}/records?timeout=100"))
    until("the commit", lambda: one.call("POST", f"{own}/offsets", {"offsets": [{**place, "offset": 0}]}).status in (200, 204))
    assert all(found["offset"] == 0 for found in one.ok("GET", f"{own}/offsets", {"partitions": [place]})["offsets"])
    one.ok("DELETE", own)


def test_version_3_reports_each_record_while_the_stream_is_open(one: Caller) -> None:
    path = version_3(one, "stream")
    first = string("a", key={"type": "BINARY", "data": "aw=="}, headers=[{"name": "unit", "value": "Vw=="}], timestamp="1970-01-01T00:00:07Z")
    assert one.ok("POST", f"/kafka{path}", first) == {
        "error_code": 200, "cluster_id": path.split("/")[3], "topic_name": "stream", "partition_id": 0, "offset": 0,
        "timestamp": "1970-01-01T00:00:07.000Z", "key": {"type": "BINARY", "size": 1}, "value": {"type": "STRING", "size": 1}}
    assert one.call("POST", "/v3/clusters/other/topics/stream/records", first).status == 404
    assert one.call("POST", path, string("x" * 2_000_000)).status == 413
    with closing(http.client.HTTPConnection("127.0.0.1", one.port, timeout=60)) as connection:
        def send(data: bytes) -> None:
            connection.send(b"%x\r\n%s\r\n" % (len(data), data))
        connection.putrequest("POST", path)
        connection.putheader("Transfer-Encoding", "chunked")
        connection.endheaders()
        send(string("b") + string("c}")[:-3])
        reports = connection.getresponse()
        assert json.loads(reports.readline())["offset"] == 1
        send(b'"}}\n{"valeu":1}' + string("none", partition_id=3) + string("d"))
        assert [json.loads(reports.readline())["error_code"] for _ in range(4)] == [200, 400, 40402, 200]
        # A stream may be longer than a body, and a record may not.
        for _ in range(5):
            send(string("x" * 900_000, partition_id=1))
            assert json.loads(reports.readline())["error_code"] == 200
        send(string("x" * (4 << 20))[:-3])
        assert json.loads(reports.read())["error_code"] == 413
    records = one.records("stream", "partition=0")
    assert [record["value"] for record in records] == ["a", "b", "c}", "d"]
    assert (records[0]["key"], records[0]["timestamp"], records[0]["headers"]) == ("k", 7000, [{"name": "unit", "value": "W"}])
    many = output_of("curl", "-sSf", "--noproxy", "*", "-X", "POST", "-T", "-", f"http://127.0.0.1:{one.port}{path}", stdin=string("e").decode() * 2500)
    assert [json.loads(line)["offset"] for line in many.splitlines()] == list(range(4, 2504))


def test_a_tail_can_leave_cursors_out(one: Caller) -> None:
    one.ok("POST", "/v1/topics/lean", b"x")
    for cursors, copies in [("each", 2), ("id", 1), ("periodic", 0)]:
        with one.open("GET", f"/v1/topics/lean/records?from=earliest&cursors={cursors}", None, {"Accept": "text/event-stream"}) as tail:
            events = (b"".join(takewhile(lambda line: line != b"\n", tail)) for _ in range(5))
            assert next(event for event in events if b'"value":"x"' in event).count(b"~0.") == copies


def test_jobs_that_another_gateway_settles_free_their_room(nodes: Nodes, one: Caller) -> None:
    tool(nodes, "queue create jobs --partitions 1")
    one.ok("POST", "/v1/topics/jobs?lines", b"job\n" * 520)

    def receive() -> dict[str, str]:
        return {"receipt": until("a job", lambda: one.ok("POST", "/v1/queues/jobs/receive?topic=jobs")["receipt"])}

    def work(jobs: int) -> None:
        held = receive()
        for _ in range(jobs - 1):
            following = receive()
            nodes[1][1].ok("POST", "/v1/queues/jobs/ack", held)
            held = following
    # The gateway has room for 500 receipts. Those that are open when it asks the leader must stay valid.
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(work, [65] * 8))


class Member:
    """A REST consumer with the default commits and start, which polls until it is told to leave."""

    def __init__(self, caller: Caller, name: str, seen: set[tuple[int, int]]) -> None:
        self.caller, self.seen, self.path = caller, seen, f"/consumers/scaled/instances/{name}"
        self.count = 0
        self.leaving = threading.Event()
        # A new coordinator may wait a whole session for a member that has just left.
        settings = {"name": name, "session.timeout.ms": 6000}
        until("the consumer exists", lambda: caller.call("POST", "/consumers/scaled", settings).status == 200)
        caller.ok("POST", f"{self.path}/subscription", {"topics": ["scaled"]})
        self.thread = threading.Thread(target=self.poll, daemon=True)
        self.thread.start()

    def poll(self) -> None:
        while not self.leaving.wait(0.02):
            for record in self.caller.gets(f"{self.path}/records?timeout=100") or []:
                self.seen.add((record["partition"], record["offset"]))
                self.count += 1

    def see_records(self) -> None:
        before = self.count
        until(f"{self.path} gets records", lambda: self.count > before, 120)

    def leave(self) -> None:
        self.leaving.set()
        self.thread.join()
        self.caller.call("DELETE", self.path)


def test_a_group_that_scales_while_brokers_are_killed_skips_no_record(nodes: Nodes, one: Caller) -> None:
    one.ok("POST", "/v1/topics/scaled", b"before")
    seen: set[tuple[int, int]] = set()
    written: set[tuple[int, int]] = set()
    done = threading.Event()

    def write() -> None:
        for number in range(20_000):
            if done.wait(0.02):
                return
            with suppress(OSError, http.client.HTTPException):
                answer = nodes[number // 3 % 3][1].call("POST", f"/v1/topics/scaled?partition={number % 3}", b"x")
                if answer.status == 200:
                    written.add((number % 3, answer.json["records"][0]["offset"]))

    def is_in_sync(caller: Caller) -> bool:
        topics: list[Any] = [caller.gets(f"/topics/{topic}/partitions") for topic in ("scaled", "__consumer_offsets")]
        return all(topics) and all(replica["in_sync"] for topic in topics for partition in topic for replica in partition["replicas"])

    member = Member(nodes[1][1], "first", seen)
    partitions = {"partitions": [{"topic": "scaled", "partition": index} for index in range(3)]}
    until("the group has begun", lambda: len(member.caller.ok("GET", f"{member.path}/offsets", partitions)["offsets"]) == 3)
    # The first member reads none of the records, so only its committed starts save them for the second.
    member.leave()
    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    try:
        until("records are written", lambda: len(written) >= 6)
        member = Member(nodes[1][1], "second", seen)
        # Each broker dies once, so the coordinator does too. The members are at the other two.
        for turn, (broker, caller) in enumerate(nodes):
            member.see_records()
            joining = Member(nodes[(turn + 2) % 3][1], f"joining-{turn}", seen)
            broker.end(signal.SIGKILL)
            joining.see_records()
            member.leave()
            member = joining
            broker.start()
            until("the broker is in sync again", lambda: is_in_sync(caller))
    finally:
        done.set()
    writer.join()
    until_none("the group has read all records", lambda: written - seen)
    member.leave()
