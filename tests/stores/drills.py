#!/usr/bin/env python3
"""The recovery drills of docs/reference/tiers.md on SeaweedFS, with encryption and librdkafka.

One after the other: a clone runs beside the original; a manifest is lost; the disks are put back and adopt the store; the cluster
moves to another store; a new cluster attaches its topic, erases a key, and forgets the store.
"""
import base64, os, re, shutil, signal, subprocess, tempfile, time
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition  # type: ignore[import-not-found]

import processes, stores
from processes import until
from single_broker import BINARY, Broker

TOPIC, PARTITIONS, ROUND = "events", 3, 60
SETTINGS = {
    "millrace.durability": "fsync", "log.initial.task.delay.ms": 100, "log.retention.check.interval.ms": 100,
    "remote.log.manager.task.interval.ms": 100, "millrace.remote.delete.delay.ms": 200, "millrace.remote.listing.interval.ms": 500,
    "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1, "transaction.state.log.num.partitions": 1,
    "offsets.topic.num.partitions": 1,
}


class Node:
    """A cluster of one node."""

    def __init__(self, folder: Path, store: stores.Store, prefix: str, snapshot: Path | None = None) -> None:
        keys = {"millrace.encryption.key.file": folder.parent / "keys"}
        self.broker = Broker("millrace", str(folder), SETTINGS | store.properties(prefix) | keys)
        self.bootstrap = f"127.0.0.1:{self.broker.port}"
        self.start(snapshot)

    def start(self, snapshot: Path | None = None) -> None:
        if snapshot:
            shutil.rmtree(self.broker.data)
            shutil.copytree(snapshot, self.broker.data)
        self.broker.start()
        self.broker.wait_serving()

    def run(self, line: str) -> tuple[int, str]:
        command = [BINARY, *line.split(), "--bootstrap-server", self.bootstrap]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=processes.left(), check=False)
        return done.returncode, done.stdout

    def expect(self, line: str, *words: str, status: int = 0) -> None:
        found, said = self.run(line)
        print(f"$ millrace {line}\n{said}", flush=True)
        assert found == status and all(word in said for word in words), f"status {found}; expected {status} and {words}"

    def wait_said(self, line: str, words: str) -> None:
        until(f"`{line}` says {words}", lambda: words in self.run(line)[1], 60, 0.2)

    def write(self, number: int) -> None:
        """Commits the round with this number, after an aborted copy of it."""
        producer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": "writer", "log_level": 0})
        producer.init_transactions(30)
        for end in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            for record in range(number * ROUND, (number + 1) * ROUND):
                producer.produce(TOPIC, str(record), key=f"key-{record}", partition=record % PARTITIONS)
            producer.flush(30)
            end(30)

    def upload(self, number: int) -> None:
        self.write(number)
        ends = [(number + 1) * 2 * (ROUND // PARTITIONS + 1)] * PARTITIONS
        until("only the tier has the records", lambda: self.offsets("earliest-local") == ends, 60, 0.1)

    def offsets(self, which: str) -> list[int]:
        return list(map(int, re.findall(r":(\d+)$", self.run(f"get-offsets --topic {TOPIC} --time {which}")[1], re.MULTILINE)))

    def expect_records(self, expected: list[int]) -> None:
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": "unused", "enable.auto.commit": False,
                             "isolation.level": "read_committed", "auto.offset.reset": "error", "enable.partition.eof": True})
        consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
        found: list[int] = []
        ended: set[int] = set()
        while len(ended) < PARTITIONS and processes.left():
            for record in consumer.consume(500, 0.1):
                if error := record.error():
                    assert error.code() == KafkaError._PARTITION_EOF, error
                    ended.add(record.partition())
                else:
                    found.append(int(record.value()))
        consumer.close()
        assert sorted(found) == expected, f"these differ: {sorted(set(found) ^ set(expected))[:10]}, of {len(found)}"


def objects(store: stores.Store, prefix: str, suffix: str) -> list[str]:
    return [key for key in store.keys(prefix) if key.endswith(suffix)]


def copy_objects(store: stores.Store) -> None:
    for key in store.keys("first"):
        try:
            store.write(key.replace("first/", "second/", 1), store.read(key))
        except FileNotFoundError:
            pass


def clone_and_put_back(folder: Path, store: stores.Store, node: Node) -> None:
    node.upload(0)
    node.broker.end()
    shutil.copytree(node.broker.data, folder / "snapshot")
    node.start()
    node.upload(1)
    before = objects(store, "first", ".log")
    clone = Node(folder / "clone", store, "first", folder / "snapshot")
    clone.wait_said("doctor", "store-not-owned")
    clone.expect(f"topics delete {TOPIC}")
    clone.expect("tier adopt --yes", "another copy of this cluster is running", status=1)
    clone.broker.end()
    assert objects(store, "first", ".log") == before

    node.broker.end(signal.SIGKILL)
    for key in objects(store, "first", ".manifest"):
        store.delete(key)
    node.start(folder / "snapshot")
    node.wait_said("doctor", "store-not-owned")
    node.expect("tier adopt --yes", "has newer records", f"adopted: {PARTITIONS}")
    node.upload(2)
    node.expect_records(list(range(3 * ROUND)))


def move(store: stores.Store, node: Node) -> None:
    alter = f"configs --alter --topic {TOPIC} --add-config"
    node.expect(f"{alter} remote.log.copy.disable=true,local.retention.ms=-2,local.retention.bytes=-2")
    copy_objects(store)
    node.broker.end()
    with open(node.broker.properties, "a") as properties:
        properties.write(f"millrace.remote.url={store.url}/second\n")
    node.start()
    copy_objects(store)
    for key in store.keys("first"):
        store.delete(key)
    node.expect(f"{alter} remote.log.copy.disable=false,local.retention.ms=200")
    node.upload(3)
    node.expect_records(list(range(4 * ROUND)))


def attach_and_forget(folder: Path, store: stores.Store, node: Node) -> None:
    new = Node(folder / "new", store, "second")
    new.expect("tier attach --yes", "the cluster that wrote these objects is running", status=1)
    node.broker.end(signal.SIGKILL)
    new.expect("tier attach --yes", f"Attached {TOPIC}", "it had retention.ms=604800000")
    new.upload(4)
    new.expect(f"erase --topic {TOPIC} --key key-7 --yes", "is complete")
    new.expect_records([record for record in range(5 * ROUND) if record != 7])
    new.expect("doctor --ignore min-insync-replicas")
    new.expect("tier forget --yes", "has a tier", status=1)
    new.expect(f"topics delete {TOPIC}")
    until("the objects are gone", lambda: not objects(store, "second", ".log"), 60, 0.2)
    new.expect("tier forget --yes", "forgotten")


def main(folder: Path) -> None:
    processes.DEADLINE[0] = time.time() + 280
    (folder / "keys").touch(0o600)
    (folder / "keys").write_bytes(b"one=" + base64.b64encode(os.urandom(32)))
    store = stores.seaweedfs(folder / "store")
    node = Node(folder / "original", store, "first")
    node.expect(f"topics create {TOPIC} --partitions {PARTITIONS} --config remote.storage.enable=true "
                "--config local.retention.ms=200 --config retention.ms=604800000")
    clone_and_put_back(folder, store, node)
    move(store, node)
    attach_and_forget(folder, store, node)


signal.signal(signal.SIGTERM, signal.default_int_handler)
with tempfile.TemporaryDirectory(prefix="millrace-drills-") as temporary:
    try:
        main(Path(temporary))
    except BaseException:
        for output in Path(temporary).glob("[!s]*/output"):
            print(f"== {output}", *output.read_text().splitlines()[-30:], sep="\n")
        raise
    finally:
        processes.end_all()
