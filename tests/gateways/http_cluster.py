"""Brokers with HTTP gateways, and a caller of one."""
import base64, http.client, json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from processes import free_port, until
from single_broker import Broker

PROXY_JSON = "application/vnd.kafka.json.v2+json"
QUICK = {"offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0}


@dataclass
class Answer:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


@dataclass
class Caller:
    """Calls one gateway. `login` is USER:PASSWORD, and `address` is the caller's own."""

    port: int
    login: str = ""
    address: str = "127.0.0.1"

    def open(self, method: str, path: str, body: object = None, headers: Mapping[str, str] = {}) -> http.client.HTTPResponse:
        """Sends bytes as they are, and anything else as JSON."""
        own = {"Authorization": "Basic " + base64.b64encode(self.login.encode()).decode()} if self.login else {}
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60, source_address=(self.address, 0))
        connection.request(method, path, data, own | {"Connection": "close", **headers})
        return connection.getresponse()

    def call(self, method: str, path: str, body: object = None, headers: Mapping[str, str] = {}) -> Answer:
        with self.open(method, path, body, headers) as response:
            return Answer(response.status, response.headers, response.read())

    def ok(self, method: str, path: str, body: object = None, headers: Mapping[str, str] = {}) -> Any:
        answer = self.call(method, path, body, headers)
        assert answer.status in (200, 204), answer.body
        return answer.json if answer.body else None

    def records(self, topic: str, query: str = "") -> list[dict[str, Any]]:
        """All records, page by page."""
        page = self.ok("GET", f"/v1/topics/{topic}/records?{query}")
        found: list[dict[str, Any]] = page["records"]
        while page["more"]:
            page = self.ok("GET", f"/v1/topics/{topic}/records?{query}&cursor={page['cursor']}")
            found += page["records"]
        return found

    def values(self, topic: str, query: str = "") -> list[str]:
        return [record["value"] for record in self.records(topic, query)]

    def gets(self, path: str) -> Any:
        """The answer, or None if there is no good one."""
        try:
            answer = self.call("GET", path)
        except (OSError, http.client.HTTPException):
            return None
        return answer.json if answer.status == 200 else None


def start_open_cluster(folder: Path, more: Mapping[str, object], of_node: Callable[[int], Mapping[str, object]] = lambda _: {}) -> list[tuple[Broker, Caller]]:
    """Three brokers without logins, which create topics of three partitions by themselves."""
    ports = {node: (free_port(), free_port(), free_port()) for node in (1, 2, 3)}
    nodes = []
    for node, (client, controller, gateway) in ports.items():
        listener = f"PLAINTEXT://127.0.0.1:{client}"
        broker = Broker("millrace", f"{folder}/{node}", {
            "node.id": node, "listeners": f"{listener},CONTROLLER://127.0.0.1:{controller}", "advertised.listeners": listener,
            "controller.quorum.voters": ",".join(f"{voter}@127.0.0.1:{own[1]}" for voter, own in ports.items()),
            "default.replication.factor": 3, "offsets.topic.replication.factor": 3, "min.insync.replicas": 2, "num.partitions": 3,
            "auto.create.topics.enable": "true", "millrace.durability": "fsync", "broker.session.timeout.ms": 4000,
            "millrace.gateway.http.listener": f"http://127.0.0.1:{gateway}", **QUICK, **more, **of_node(node)})
        broker.port = client
        broker.start()
        nodes.append((broker, Caller(gateway)))
    for _, caller in nodes:
        until("three brokers serve", lambda: len((caller.gets("/brokers") or {}).get("brokers", [])) == 3)
    return nodes
