"""The HTTP gateway of one broker with logins and ACLs, `millrace gateway`, and the gateways of `millrace dev`."""
import json, os, re, signal, socket, subprocess, time
from collections.abc import Iterator
from pathlib import Path

import pytest

from http_cluster import PROXY_JSON, QUICK, Caller
from processes import begin, free_port, output_of, until, until_none
from single_broker import BINARY, Broker

USERS = ("admin", "nobody", "changing", "placed", "tailing", "slowed")


class Secured:
    """The listener OPEN is that of nodes and super users; the gateway is a client of LOGIN."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.schemas = free_port()
        self.open, self.login, controller, self.port, self.metrics, self.mqtt = (free_port() for _ in range(6))
        listeners = f"OPEN://127.0.0.1:{self.open},LOGIN://127.0.0.1:{self.login}"
        self.broker = Broker("millrace", f"{folder}/1", QUICK | {
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}", "advertised.listeners": listeners,
            "controller.quorum.voters": f"1@127.0.0.1:{controller}", "inter.broker.listener.name": "OPEN",
            "listener.security.protocol.map": "OPEN:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512,SCRAM-SHA-256", "super.users": "User:admin;User:ANONYMOUS",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "millrace.node.secret": "5" * 64,
            "share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1,
            "millrace.audit.file": folder / "audit", "millrace.http.listener": f"127.0.0.1:{self.metrics}",
            "millrace.gateway.http.listener": f"http://127.0.0.1:{self.port}", "millrace.gateway.broker.listener.name": "LOGIN",
            "millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{self.mqtt}", "millrace.gateway.mqtt.routes": "#:secret",
            "millrace.gateway.http.max.tails": 16, "millrace.gateway.schemas.listener": f"http://127.0.0.1:{self.schemas}"})
        self.broker.port = self.open
        self.broker.start()
        self.broker.wait_serving()
        self.broker.create("secret", 1)
        for user in USERS:
            self.set_password(user, "sesame")
        self.admin = self.caller("admin")
        until("the last user exists", lambda: self.caller(USERS[-1]).gets("/brokers"))
        self.admin.ok("POST", "/v1/topics/secret?key=k", b"hidden")

    def tool(self, words: str) -> None:
        output_of(BINARY, *words.split(), "--bootstrap-server", f"127.0.0.1:{self.open}")

    def set_password(self, user: str, password: str) -> None:
        """Only for the second mechanism of the listener."""
        self.tool(f"configs --alter --user {user} --add-config SCRAM-SHA-256=[password={password}]")

    def caller(self, user: str, password: str = "sesame") -> Caller:
        return Caller(self.port, f"{user}:{password}")


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    started = Secured(tmp_path_factory.mktemp("rights"))
    yield started
    started.broker.end(signal.SIGKILL)


def test_a_user_without_rights_gets_nothing_from_any_route(secured: Secured) -> None:
    admin, nobody = secured.admin, secured.caller("nobody")
    admin.ok("POST", "/consumers/g", {"name": "c"})
    secured.tool("queue create work")
    admin.ok("POST", "/v1/topics/work", b"hidden")
    receipt = until("a job", lambda: admin.ok("POST", "/v1/queues/work/receive?topic=work")["receipt"])
    records, own = {"records": [{"value": 1}]}, "/consumers/g/instances/c"
    place = {"topic": "secret", "partition": 0, "offset": 0}
    cluster = admin.ok("GET", "/v3/clusters")["data"][0]["cluster_id"]
    routes: list[tuple[str, str, object]] = [
        ("POST", "/v1/topics/secret", b"x"), ("POST", "/v1/topics/secret?partition=0", b"x"), ("GET", "/v1/topics/secret/records", None),
        ("GET", "/v1/topics/secret/keys/k", None), ("GET", "/v1/topics/secret/keys/k?partition=0", None),
        ("POST", "/v1/queues/work/receive?topic=work", None), ("POST", "/v1/queues/work/ack", {"receipt": receipt}),
        ("POST", "/topics/secret", records), ("POST", "/topics/secret/partitions/0", records), ("POST", "/consumers/g", {}),
        *(("GET", f"/topics/secret{rest}", None) for rest in ("", "/partitions", "/partitions/0", "/partitions/0/offsets")),
        *(("GET", f"{own}/{rest}", None) for rest in ("records", "subscription", "assignments")),
        ("GET", "/topics/secret/partitions/0/records?offset=0", None), ("POST", f"/v3/clusters/{cluster}/topics/secret/records", {}),
        ("DELETE", own, None), ("DELETE", f"{own}/subscription", None), ("POST", f"{own}/subscription", {"topics": ["secret"]}),
        *(("POST", f"{own}/{rest}", {"partitions": [place]}) for rest in ("assignments", "positions/end", "positions/beginning")),
        *(("POST", f"{own}/{rest}", {"offsets": [place]}) for rest in ("positions", "offsets")), ("GET", f"{own}/offsets", {"partitions": [place]}),
    ]
    for described in Caller(secured.port).ok("GET", "/v1/openapi.json")["paths"]:
        assert any(re.fullmatch(re.sub(r"{\w+}", "[^/]+", described), path.split("?")[0]) for _, path, _ in routes), described
    for method, path, body in routes:
        assert Caller(secured.port).call(method, path, body).status == 401, path
        answer = nobody.call(method, path, body, {"Content-Type": PROXY_JSON})
        assert answer.status == (404 if own in path else 403), (path, answer.body)
    socket_headers = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": "A" * 22 + "=="}
    for headers in ({"Accept": "text/event-stream"}, socket_headers):
        assert nobody.call("GET", "/v1/topics/secret/records", None, headers).status == 403
    assert nobody.ok("GET", "/topics") == []
    assert secured.caller("admin", "wrong").call("GET", "/topics").status == 401
    assert Caller(secured.port).call("GET", "/topics?access_token=a.b.c").status == 401
    assert admin.values("secret") == ["hidden"]
    admin.ok("POST", "/v1/queues/work/ack", {"receipt": receipt})
    audit = secured.folder / "audit"
    until("the audit log names user and gateway", lambda: any(
        "User:nobody" in line and "millrace-gateway-http" in line for line in audit.read_text().splitlines()))
    metrics = Caller(secured.metrics).call("GET", "/metrics").body.decode()
    assert 'millrace_gateway_refused_logins_total{protocol="http"}' in metrics
    assert re.search(r'millrace_gateway_written_records_total{protocol="http"} [1-9]', metrics)


def test_the_audit_log_has_the_address_of_the_socket(secured: Secured) -> None:
    forged = {"X-Forwarded-For": "127.0.0.99"}
    for login, address, status in [("nobody:sesame", "127.0.0.7", 403), ("nobody:sesame", "127.0.0.8", 403), ("nobody:wrong", "127.0.0.9", 401)]:
        assert Caller(secured.port, login, address).call("POST", "/v1/topics/secret?key=private", b"x", forged).status == status
    for password, address in [("sesame", "127.0.0.10"), ("wrong", "127.0.0.11")]:
        subprocess.run(["mosquitto_pub", "-h", "127.0.0.1", "-p", str(secured.mqtt), "-A", address, "-u", "nobody", "-P", password,
                        "-V", "5", "-q", "1", "-t", "a", "-m", "x"], capture_output=True, timeout=60)
    wanted = {("http", 7, "logged in"), ("http", 7, "denied"), ("http", 8, "logged in"), ("http", 8, "denied"), ("http", 9, "login failed"),
              ("mqtt", 10, "logged in"), ("mqtt", 10, "denied"), ("mqtt", 11, "login failed")}
    audit = secured.folder / "audit"

    def missing() -> object:
        lines = [json.loads(line) for line in audit.read_text().split("\n")[:-1] if '"gateway":' in line and "nobody" in line]
        return wanted - {(line["gateway"][-4:], int(line["address"].split(".")[3]), line["verdict"]) for line in lines}
    until_none("the audit log has each caller", missing, 30)
    assert not re.search(r"127\.0\.0\.99|private|sesame", audit.read_text())


def test_a_write_to_a_deleted_topic_fails_and_is_not_written_later(secured: Secured) -> None:
    secured.broker.create("deleted", 1)
    secured.admin.ok("POST", "/v1/topics/deleted", b"old")
    secured.tool("topics --delete --topic deleted")
    began = time.monotonic()
    answer = secured.admin.call("POST", "/v1/topics/deleted", b"refused")
    # A producer gives up by itself after 30 seconds.
    assert (answer.status, "does not exist" in answer.json["detail"]) == (404, True) and time.monotonic() - began < 30
    secured.broker.create("deleted", 1)
    secured.admin.ok("POST", "/v1/topics/deleted", b"new")
    assert secured.admin.values("deleted") == ["new"]


def test_an_old_password_stops_working_and_ends_its_tail(secured: Secured) -> None:
    secured.tool("acls --add --allow-principal User:changing --operation Read --topic secret")
    old = secured.caller("changing")
    until("the right holds", lambda: old.gets("/v1/topics/secret/records"))
    with old.open("GET", "/v1/topics/secret/records?from=earliest", None, {"Accept": "text/event-stream"}) as tail:
        secured.set_password("changing", "new")
        until("the new password works", lambda: secured.caller("changing", "new").gets("/brokers"))
        text = tail.read().decode()
    assert '"value":"hidden"' in text and "event: problem" in text and '"status":401' in text
    assert old.call("GET", "/brokers").status == 401


def test_an_acl_by_host_is_not_bypassed(secured: Secured) -> None:
    secured.tool("acls --add --allow-principal User:placed --allow-host 127.0.0.1 --operation Read --topic secret")
    placed = secured.caller("placed")
    until("the right holds at that address", lambda: placed.gets("/v1/topics/secret/records"))
    answer = placed.call("GET", "/v1/topics/secret/records", None, {"X-Forwarded-For": "127.0.0.1"})
    assert answer.status == 403 and "ACL by host" in answer.json["detail"]


def test_the_tails_of_one_user_keep_no_other_reader_out(secured: Secured) -> None:
    secured.tool("acls --add --allow-principal User:tailing --operation Read --topic secret")
    greedy, path = secured.caller("tailing"), "/v1/topics/secret/records"
    until("the right applies", lambda: greedy.gets(path))
    tails = [caller.open("GET", path, headers={"Accept": "text/event-stream"}) for caller in [greedy] * 16 + [secured.admin]]
    is_served = [b"event: cursor" in tail.readline() + tail.readline() for tail in tails]
    assert is_served == [True] * 14 + [False] * 2 + [True]
    assert greedy.gets(path) and secured.admin.gets(path)
    for tail in tails:
        tail.close()


def test_the_quota_of_the_caller_applies(secured: Secured) -> None:
    secured.broker.create("metered", 1)
    secured.tool("configs --alter --user slowed --add-config producer_byte_rate=20000")
    secured.tool("acls --add --allow-principal User:slowed --operation Write --topic metered")
    slowed = secured.caller("slowed")
    until("the right holds", lambda: slowed.gets("/topics/metered"))
    began = time.monotonic()
    for size in (260_000, 1, 1):
        slowed.ok("POST", "/v1/topics/metered", b"x" * size)
    # The quota's window of at most eleven seconds holds 220,000 bytes.
    assert time.monotonic() - began > 1.5


def test_settings_that_would_give_rights_away_are_refused(secured: Secured, tmp_path: Path) -> None:
    for line, words in [
        ("millrace.gateway.broker.listener.name=OPEN", "without a login"),
        ("millrace.gateway.broker.listener.name=", "needs a listener"),
        ("millrace.gateway.http.listener=http://0.0.0.0:1", "without TLS"),
        (f"millrace.console.listener=http://127.0.0.1:{secured.port}", "of another listener"),
        ("millrace.gateway.http.allowed.origins=*", "without a path or *"),
    ]:
        name = line.split("=")[0]
        kept = [old for old in Path(secured.broker.properties).read_text().splitlines() if not old.startswith(name + "=")]
        (tmp_path / "changed").write_text("\n".join([*kept, line]))
        assert words in output_of("sh", "-c", '"$0" config check "$1" >&2', BINARY, tmp_path / "changed", status=1)
    assert "no login of its own" in output_of(BINARY, "gateway", "--override", "sasl.jaas.config=x", status=1)


def test_a_gateway_alone_serves_tls_and_refuses_connections_above_its_limit(secured: Secured, tmp_path: Path) -> None:
    key, certificate, log = tmp_path / "key.pem", tmp_path / "certificate.pem", tmp_path / "log"
    output_of("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=gateway",
              "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate)
    key.write_text(key.read_text() + certificate.read_text())
    (tmp_path / "properties").write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nmillrace.gateway.http.max.connections=2\n"
        f"millrace.gateway.ssl.keystore.type=PEM\nmillrace.gateway.ssl.keystore.location={key}\n")
    with log.open("w") as output:
        gateway = begin([BINARY, "gateway", "--bootstrap-server", f"127.0.0.1:{secured.login}", "--http", "https://127.0.0.1:0",
                         "--command-config", tmp_path / "properties"], stdout=output, stderr=output)
    port = int(until("the gateway listens", lambda: re.search(r"gateway is at https://[\d.]+:(\d+)\s", log.read_text()))[1])
    page = output_of("curl", "-sSf", "--noproxy", "*", "--cacert", certificate, "-u", "admin:sesame", f"https://127.0.0.1:{port}/v1/topics/secret/records")
    assert json.loads(page)["records"][0]["value"] == "hidden"
    connections = [socket.create_connection(("127.0.0.1", port), 10) for _ in range(4)]
    assert connections[-1].recv(1) == b""
    for connection in connections:
        connection.close()
    gateway.terminate()
    assert gateway.wait(30) == 0


def start_alone(log: Path, bootstrap: str) -> tuple[subprocess.Popen[bytes], Caller]:
    with log.open("w") as output:
        gateway = begin([BINARY, "gateway", "--bootstrap-server", bootstrap, "--http", "http://127.0.0.1:0", "--override",
                         "security.protocol=SASL_PLAINTEXT", "--override", "sasl.mechanism=SCRAM-SHA-256"], stdout=output, stderr=output)
    port = until("the gateway listens", lambda: re.search(r"gateway is at http://[\d.]+:(\d+)\s", log.read_text()))[1]
    return gateway, Caller(int(port), "admin:sesame")


def test_a_silent_broker_stops_no_login(secured: Secured, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        gateway, caller = start_alone(tmp_path / "log", f"127.0.0.1:{silent.getsockname()[1]},127.0.0.1:{secured.login}")
        began = time.monotonic()
        assert caller.ok("GET", "/brokers") == {"brokers": [1]}
        # A call to the silent broker ends after ten seconds.
        assert time.monotonic() - began < 10
        gateway.kill()


def test_without_brokers_a_write_fails_and_an_event_source_is_told_to_return(tmp_path: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        gateway, caller = start_alone(tmp_path / "log", f"127.0.0.1:{closed.getsockname()[1]}")
        events = {"Accept": "application/json, text/event-stream"}
        assert caller.call("POST", "/v1/topics/t", b"x", events).status == 503
        tail = caller.call("GET", "/v1/topics/t/records", None, events)
        assert tail.status == 200 and tail.body.startswith(b"retry: 1000\nevent: problem\n")
        gateway.kill()


def test_the_lines_that_dev_prints_work(tmp_path: Path) -> None:
    log = tmp_path / "log"
    home = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")} | {"HOME": str(tmp_path)}
    # Another program may have one of the ports that follow from the first.
    for _ in range(10):
        with log.open("w") as output:
            dev = begin([BINARY, "dev", "--nodes", "2", "--port", str(free_port()), "--gateway-address", "127.0.0.2",
                         "--gateway-origin", "https://app.example"], stdout=output, stderr=output, env=home)
        until("dev is ready", lambda: "Ctrl-C" in log.read_text() or dev.poll() is not None)
        if "cannot be used" not in log.read_text():
            break
    try:
        commands = re.findall(r"^  ((?:curl|mosquitto_pub) .*)$", log.read_text(), re.M)
        printed = [output_of("env", "no_proxy=*", *command.split()) for command in commands]
        assert len(printed) == 3 and json.loads(printed[0])["records"][0]["offset"] == 0
        assert [(record["key"], record["value"]) for record in json.loads(printed[2])["records"]] == [("meters/1", "42")]
        urls = re.findall(r"(\w+://127\.0\.0\.2:\d+)\s", log.read_text())
        assert [url[:4] for url in urls] == ["http", "http", "mqtt", "mqtt", "http", "http"]
        assert [json.loads(output_of("curl", "-sSf", "--noproxy", "*", f"{url}/subjects")) for url in urls[4:]] == [[], []]
        assert "hello" in output_of("curl", "-sSf", "--noproxy", "*", "-H", "Origin: https://app.example", f"{urls[1]}/v1/topics/greetings/records")
    finally:
        dev.terminate()
        dev.wait(60)
