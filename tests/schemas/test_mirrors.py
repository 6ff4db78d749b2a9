"""A mirror takes the registry to a second site."""
from collections.abc import Iterator
from pathlib import Path

import pytest

from processes import begin, until
from registry import Registry
from single_broker import BINARY, Broker


class Sites:
    """East has one schema and one record, and west has copied both. The file of each site's name has it as the source."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.chdir(folder)
        self.east = Registry(folder / "east")
        monkeypatch.setattr(Broker, "cluster_id", "AAAAAAAAAAAAAAAAAAAAAg")
        self.west = Registry(folder / "west")
        self.west.command("schemas adopt --undo")
        self.west.command("topics --delete --topic _schemas|checked")
        for name, source in (("east", self.east), ("west", self.west)):
            Path(f"{name}.properties").write_text(f"source.bootstrap.servers=127.0.0.1:{source.broker.port}\ninterval.ms=500\n")
        self.schema_id = self.east.register("AVRO", "int")
        self.east.command("produce checked --value-schema latest", "7\n")
        self.mirror = begin([BINARY, "mirror", "run", "east.properties", "--bootstrap-server", f"127.0.0.1:{self.west.broker.port}"])
        until("west has the topics", lambda: {"_schemas", "checked"} <= set(self.west.command("topics --list").split()))
        self.west.command("mirror wait east.properties")


@pytest.fixture
def sites(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sites]:
    started = Sites(tmp_path, monkeypatch)
    yield started
    started.mirror.kill()
    started.east.broker.end()
    started.west.broker.end()


def test_a_swap_of_sites_keeps_the_ids(sites: Sites) -> None:
    assert "finish the cutover" in sites.west.command("schemas adopt", status=1)
    refusal = sites.east.command("mirror demote west.properties --topic .*", status=1)
    settings = sites.east.command("configs --describe --topic checked")
    sites.east.command("schemas adopt --undo")
    sites.east.command("mirror demote west.properties --topic .*")
    sites.west.command("mirror promote east.properties --topic .* --quiet-ms 500")
    sites.west.command("schemas adopt")
    assert sites.west.read("checked", "avro") == [7]
    assert sites.west.register("AVRO", "long") == sites.schema_id + 1
    assert "millrace.mirror.of" not in settings and "schemas adopt --undo" in refusal


def test_no_id_of_the_lost_site_is_given_again_after_a_failover(sites: Sites) -> None:
    sites.west.command("mirror failover east.properties --topic .*")
    not_copied = sites.east.register("AVRO", "string")
    sites.west.command("schemas adopt")
    assert sites.west.stored(sites.schema_id) == '"int"'
    assert sites.west.register("AVRO", "long") >= not_copied + 10_000
