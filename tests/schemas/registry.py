"""One broker with its registry, its REST proxy and its console, as the cases ask them."""
import base64, json, os
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import quote

from http_cluster import QUICK, Caller
from processes import free_port, output_of, until
from single_broker import BINARY, Broker

AS_JSON = {"Content-Type": "application/json"}
VALIDATED = {"confluent.value.schema.validation": "true", "millrace.schema.content.validation": "true"}


def cases(usual: int) -> range:
    return range(usual * int(os.environ.get("MILLRACE_TEST_SCALE", 1)))


def prefix(schema_id: int) -> bytes:
    return schema_id.to_bytes(5, "big")


def text_of(schema: object, kind: str) -> str:
    return str(schema) if kind == "PROTOBUF" else json.dumps(schema)


class Registry:
    """The topic `checked` validates contents, and its subject takes any schema."""

    def __init__(self, folder: Path) -> None:
        self.rest, self.proxy, self.console = (Caller(free_port()) for _ in range(3))
        ports = {"gateway.schemas": self.rest, "gateway.http": self.proxy, "console": self.console}
        listeners = {f"millrace.{name}.listener": f"http://127.0.0.1:{caller.port}" for name, caller in ports.items()}
        shares = {"share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1}
        self.broker = Broker("millrace", f"{folder}/broker", {"auto.create.topics.enable": "true", **QUICK, **shares, **listeners})
        self.broker.start()
        self.cluster = until("the proxy serves", lambda: self.proxy.gets("/v3/clusters"))["data"][0]["cluster_id"]
        self.broker.create("checked", 1, **VALIDATED)
        self.rest.ok("PUT", "/config/checked-value", {"compatibility": "NONE"}, AS_JSON)
        self.numbers = count()

    def command(self, words: str, stdin: str = "", status: int = 0) -> str:
        return output_of(BINARY, *words.split(), "--bootstrap-server", f"127.0.0.1:{self.broker.port}", stdin=stdin, status=status, seconds=60)

    def register(self, kind: str, schema: object, subject: str = "checked-value", references: Sequence[object] = ()) -> int:
        body = {"schemaType": kind, "schema": text_of(schema, kind), "references": references}
        return int(self.rest.ok("POST", f"/subjects/{quote(subject, safe='')}/versions", body, AS_JSON)["id"])

    def stored(self, schema_id: int, query: str = "") -> str:
        return str(self.rest.ok("GET", f"/schemas/ids/{schema_id}{query}")["schema"])

    def can_read(self, kind: str, readers: Sequence[object], writer: object) -> list[bool]:
        subject = f"pair-{next(self.numbers)}"
        self.register(kind, writer, subject)
        bodies = [{"schemaType": kind, "schema": text_of(reader, kind)} for reader in readers]
        return [self.rest.ok("POST", f"/compatibility/subjects/{subject}/versions/1", body, AS_JSON)["is_compatible"] for body in bodies]

    def write(self, topic: str, values: Sequence[object]) -> list[Any]:
        """The reports of version 3 of the REST proxy."""
        body = "".join(json.dumps({"value": value}) for value in values).encode()
        answer = self.proxy.call("POST", f"/v3/clusters/{self.cluster}/topics/{topic}/records", body, AS_JSON)
        return [json.loads(line) for line in answer.body.splitlines()]

    def read(self, topic: str, form: str, offset: int = 0) -> list[Any]:
        accept = {"Accept": f"application/vnd.kafka.{form}.v2+json"}
        return [record["value"] for record in self.proxy.ok("GET", f"/topics/{topic}/partitions/0/records?offset={offset}", None, accept)]

    def shown(self, topic: str) -> list[Any]:
        """The messages that the console shows, the newest first."""
        return list(self.console.ok("GET", f"/api/messages?topic={topic}", None, {"X-Millrace-Console": "1"})["items"])

    def accepts(self, value: bytes) -> bool:
        """Whether the broker takes the value into the validated topic."""
        [report] = self.write("checked", [{"type": "BINARY", "data": base64.b64encode(value).decode()}])
        assert report["error_code"] in (200, 400), report
        return bool(report["error_code"] == 200)

    def convert(self, schema_id: int, form: str, values: Sequence[object]) -> list[tuple[bytes, Any] | None]:
        """The bytes that the proxy writes for each value, and the JSON that it reads from them; None if it refuses the value."""
        reports = self.write("checked", [{"schema_id": schema_id, "data": value} for value in values])
        assert all(report["error_code"] in (200, 42203) for report in reports), reports
        first = [report["offset"] for report in reports if "offset" in report][:1]
        read = (pair for offset in first for pair in zip(map(base64.b64decode, self.read("checked", "binary", offset)), self.read("checked", form, offset)))
        return [next(read) if "offset" in report else None for report in reports]
