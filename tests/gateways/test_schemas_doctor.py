"""Doctor's findings about the schema registry go when their advice is followed."""
import json, shlex, signal, subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from http_cluster import QUICK
from processes import output_of, until, until_none
from single_broker import BINARY, Broker
from test_schemas import PORT, VALIDATED, Node, record


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    """A broker with so little memory that a few schemas fill its registry."""
    broker = Broker("millrace", f"{tmp_path}/1", QUICK | PORT | {"millrace.memory.bytes": 128 << 20})
    broker.start()
    broker.wait_serving()
    yield Node(broker)
    broker.end(signal.SIGKILL)


def findings(node: Node) -> list[Any]:
    command = [BINARY, "doctor", "-o", "json", "--bootstrap-server", f"127.0.0.1:{node.broker.port}"]
    report = json.loads(subprocess.run(command, capture_output=True, timeout=60, check=False).stdout)
    return [finding for finding in report["findings"] if finding["check"] == "schema-registry"]


def follow(node: Node, words: str) -> str:
    """Runs the commands of the finding that has these words."""
    finding = until(words, lambda: [found for found in findings(node) if words in found["problem"]])[0]
    return "".join(output_of(BINARY, *shlex.split(line)[1:]) for step in finding["steps"] for line in step["commands"])


def test_adoption_cures_validation_without_a_registry(node: Node) -> None:
    node.tool(f"topics create orders {VALIDATED}")
    node.tool("topics create _schemas --config cleanup.policy=compact")
    assert "Adopted" in follow(node, "is not adopted")
    until_none("the finding goes", lambda: findings(node))


def test_deleting_subjects_cures_a_full_registry(node: Node) -> None:
    for number in range(100):
        schema = record({"name": f"field{number}", "type": "int", "doc": "x" * 100_000})
        node.port.ok("POST", f"/subjects/unused-{number}/versions", {"schema": schema})
        if findings(node):
            break
    assert "unused-0" in follow(node, "of at most")
    for subject in ("unused-0", "unused-1"):
        node.tool(f"schemas delete {subject}")
        node.tool(f"schemas delete {subject} --permanent")
    until_none("the finding goes", lambda: findings(node))
