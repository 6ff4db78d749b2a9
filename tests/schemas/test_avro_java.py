"""Random Avro files, with Apache Avro's Java library as the judge of validity, printed texts and compatibility."""
import json, os, subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

from avro_files import Schemas, spelled
from registry import AS_JSON, Registry, cases

JARS = Path(os.environ.get("MILLRACE_TEST_CACHE", Path.home() / ".cache/millrace-tests")) / "avro"
Judge = Callable[..., Any]


@pytest.fixture(scope="module")
def java() -> Iterator[Judge]:
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{JARS}/*", str(Path(__file__).parent / "avro/Judge.java")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as process:
        def ask(*words: str) -> Any:
            assert process.stdin and process.stdout
            print(json.dumps(words), file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())
        yield ask


def test_files_are_accepted_and_printed_as_by_java(registry: Registry, dice: Random, java: Judge) -> None:
    accepted = []
    for number in cases(250):
        schema = Schemas(dice).any_type(2, kind="record")
        file, respelled = spelled(dice, schema), spelled(dice, schema)
        printed = java("print", file)
        answer = registry.rest.call("POST", f"/subjects/file-{number}/versions", {"schema": file}, AS_JSON)
        assert answer.status == (200 if printed else 422), (file, answer.json)
        accepted.append(bool(printed))
        if printed:
            assert registry.stored(answer.json["id"]) == printed, file
            for sent in (respelled, java("print", respelled)):
                assert registry.rest.ok("POST", f"/subjects/file-{number}", {"schema": sent}, AS_JSON)["id"] == answer.json["id"], (file, sent)
    assert min(accepted.count(True), accepted.count(False)) > len(accepted) / 10


def test_verdicts_are_those_of_java(registry: Registry, dice: Random, java: Judge) -> None:
    verdicts = []
    for _ in cases(120):
        schemas = Schemas(dice)
        writer = schemas.any_type(2, kind="record")
        if stored := java("print", json.dumps(writer)):
            readers = [reader for reader in (schemas.evolved(writer) for _ in range(8)) if java("print", json.dumps(reader))]
            for reader, verdict in zip(readers, registry.can_read("AVRO", readers, writer)):
                assert verdict == java("can-read", json.dumps(reader), stored), json.dumps([reader, writer])
                verdicts.append(verdict)
    assert min(verdicts.count(True), verdicts.count(False)) > len(verdicts) / 5
