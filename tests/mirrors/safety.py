#!/usr/bin/env python3
"""A copy is as safe as its source, or `promote` needs --force. With WORDs, the cases whose names contain one."""
import json, re, signal, subprocess
from pathlib import Path

from mirror_sites import QUIET, Site, copied, mirror_of, pass_round, run_cases, warnings
from mirrors import Mirror, millrace
from processes import begin, free_port, left, output_of, until
from single_broker import BINARY, KIT, Broker


def printed(*line: str) -> tuple[int, str]:
    """The exit code of a command, and its output in one line."""
    done = subprocess.run(line, capture_output=True, text=True, timeout=left(), check=False)
    return done.returncode, " ".join((done.stdout + done.stderr).split())


def doctor(address: str) -> str:
    return printed(BINARY, "doctor", "--bootstrap-server", address)[1]


def all_refuse(mirror: Mirror, address: str, topic: str, words: str) -> None:
    """All commands name the obstacle of a running mirror. `address` is the target's listener for doctor."""
    mirror.refuses(words, "wait")
    mirror.refuses(words, "promote", "--topic", topic, *QUIET)
    for status, *line in [(1, "check"), (1, "promote", "--topic", topic, "--dry-run", *QUIET), (0, "describe")]:
        code, said = printed(*mirror.line(*map(str, line)))
        assert code == status and words in said, said
    until("doctor names it", lambda: words in doctor(address))


class Cluster:
    """A controller with a broker, and further brokers on demand. All have the default replication factor 1."""

    def __init__(self, folder: Path, cluster_id: str) -> None:
        self.folder = folder
        self.kind = type("Node", (Broker,), {"cluster_id": cluster_id})
        self.controller = f"127.0.0.1:{free_port()}"
        self.brokers: list[Broker] = []
        self.address = self.add_broker()

    def add_broker(self) -> str:
        node = len(self.brokers) + 1
        address = f"127.0.0.1:{free_port()}"
        settings = {"node.id": node, "controller.quorum.voters": f"1@{self.controller}", "advertised.listeners": f"PLAINTEXT://{address}",
                    "process.roles": "broker,controller" if node == 1 else "broker", "offsets.topic.num.partitions": 1,
                    "listeners": f"PLAINTEXT://{address}" + f",CONTROLLER://{self.controller}" * (node == 1)}
        broker = self.kind("millrace", str(self.folder / str(node)), settings)
        broker.port = int(address.split(":")[1])
        broker.start()
        broker.wait_serving()
        self.brokers.append(broker)
        return address

    def do(self, words: str) -> str:
        return millrace(self.address, words)

    def in_sync(self, topic: str) -> set[int]:
        """The numbers of in-sync replicas that the partitions have."""
        return {len(ids.split(",")) for ids in re.findall(r"Isr: ([\d,]+)", self.do(f"topics --describe --topic {topic}"))}


def replicas_are_kept_or_added(old: Site, _: Site) -> None:
    folder = Path(old.folder).parent
    source, target = Cluster(folder / "wide", "d2lkZXdpZGV3aWRld2lkZQ"), Cluster(folder / "narrow", "bmFycm93bmFycm93bmFycg")
    source.add_broker()
    for topic in ("orders", "forced", "lost", "stated"):
        source.do(f"topics create {topic} --partitions 2 --replication-factor 2 --config min.insync.replicas=2")
        output_of(BINARY, "produce", topic, "--bootstrap-server", source.address, stdin="paid\n")
    too_few = "the source has the replication factor 2, but only 1 broker(s) can take a replica here"
    mirror = Mirror(folder / "wide.properties", source.address, target.address, "exclude=stated", "interval.ms=500")
    code, said = printed(*mirror.line("check"))
    assert code == 1 and too_few in said, said
    mirror.start()
    mirror.do("wait", "--force")
    all_refuse(mirror, target.address, "orders", too_few)
    assert too_few in warnings(mirror, "promote", "--topic", "forced", "--force", *QUIET)
    assert too_few in warnings(mirror, "failover", "--topic", "lost")
    stated = Mirror(folder / "stated.properties", source.address, target.address, "topics=stated", "replication.factor=1", "interval.ms=500")
    stated.start()
    assert "replica" not in warnings(stated, "promote", "--topic", "stated", *QUIET)
    stated.stop()

    # The topics are now as release 0.5.0 left them: with one replica, in a cluster that has room for two.
    target.do("moves pause")
    target.add_broker()
    for topic, factor in (("later", 2), ("single", 1)):
        source.do(f"topics create {topic} --replication-factor {factor}")
        until("the mirror has made another round", lambda: topic in target.do("topics list").split())
    assert "by a mirror" not in target.do("moves status")
    until("wait names the pause", lambda: "balancer is paused" in printed(*mirror.line("wait", "--timeout-ms", "2s"))[1])
    target.do("moves resume")
    mirror.do("wait")
    until("the replicas are added", lambda: target.in_sync("orders") == target.in_sync("_mirror-wide") == {2})
    until("the job ends", lambda: "by a mirror is complete" in target.do("moves status"))
    assert [target.in_sync(topic) for topic in ("later", "single", "forced")] == [{2}, {1}, {1}]
    until("doctor is content", lambda: "less safe" not in doctor(target.address))
    mirror.do("promote", "--topic", "orders", *QUIET)
    assert "min.insync.replicas=2" in target.do("topics describe orders")
    mirror.stop()
    for broker in source.brokers + target.brokers:
        broker.end(signal.SIGKILL)


def safety_settings_and_validation_are_kept(old: Site, new: Site) -> None:
    validation = "confluent.value.schema.validation"
    mirror = copied(old, new, "strict", "a", millrace_durability="fsync", unclean_leader_election_enable="true")
    old.set("strict", validation, "true")
    new.set("strict", "min.insync.replicas", "2")
    until("validation is copied", lambda: f"{validation}=true" in new.do("topics describe strict"))
    old.do(f"configs --alter --topic strict --delete-config {validation}")
    until("its removal is copied", lambda: validation not in new.do("topics describe strict"))
    old.set("strict", validation, "true")
    mirror.stop()
    mirror.do("promote", "--topic", "strict", *QUIET)
    settings = new.do("topics describe strict")
    assert all(words in settings for words in (f"{validation}=true", "durability=fsync", "min.insync.replicas=2")) and "unclean" not in settings, settings


def a_queue_keeps_its_dead_letters(old: Site, new: Site) -> None:
    old.do("queue create work --partitions 1 --deliveries 3 --lock-ms 20000")
    old.write("work", "job")
    mirror = mirror_of(old, new, "work", "groups=work")
    mirror.start()
    all_refuse(mirror, new.address, "work", "has the dead-letter topic dlq.work, which is not copied")
    mirror.stop()
    mirror = mirror_of(old, new, "work", "groups=work", "topics=work,dlq.work")
    mirror.start()
    denial = "--deny-principal User:mirror --operation AlterConfigs --group work"
    new.do(f"acls --add {denial}")
    old.do("configs --alter --group work --delete-config share.record.lock.duration.ms")
    all_refuse(mirror, new.address, "work", "lacks AlterConfigs on the group")
    new.do(f"acls --remove --force {denial}")
    mirror.do("wait", "--group", "work")
    mirror.do("promote", "--topic", ".*work", *QUIET)
    mirror.stop()
    settings = new.do("configs --describe --group work")
    assert "share.delivery.count.limit=3" in settings and "20000" not in settings, settings
    new.do("console-share-consumer --group work --topic work --reject --max-messages 1")
    until("the dead letter is written", lambda: new.values("dlq.work") == {0: "job"})


def a_share_group_of_kafka_needs_a_start(old: Site, new: Site) -> None:
    """Only Kafka lacks a start offset until a group has acknowledged a record."""
    output_of(KIT + "/fetch", seconds=900)
    kafka = Broker("kafka", str(Path(old.folder).parent / "kafka"), {
        "offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1,
        "share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1})
    kafka.jvm = {"KAFKA_HEAP_OPTS": "-Xmx512m", "KAFKA_JVM_PERFORMANCE_OPTS": "-XX:+UseSerialGC -XX:TieredStopAtLevel=1"}
    kafka.start()
    kafka.wait_serving()
    address = f"127.0.0.1:{kafka.port}"
    kafka.create("idle", 2)
    output_of(BINARY, "produce", "idle", "--bootstrap-server", address, stdin="skipped\n")
    millrace(address, "configs --alter --group idlers --add-config share.delivery.count.limit=7")
    worker = begin([BINARY, "console-share-consumer", "--group", "idlers", "--topic", "idle", "--bootstrap-server", address], stderr=subprocess.DEVNULL)
    until("the group has the topic", lambda: "idle:" in printed(BINARY, "share-groups", "--describe", "--members", "--group", "idlers", "--bootstrap-server", address)[1])
    worker.terminate()
    worker.wait(left())
    mirror = Mirror(Path(new.folder, "idle.properties"), address, new.address, "interval.ms=500")
    mirror.start()
    unknown = "share group idlers has no start offset at the source in any partition"
    all_refuse(mirror, new.address, "idle", unknown)
    mirror.refuses(unknown, "wait", "--group", "idlers")
    millrace(address, "configs --alter --group idlers --add-config share.auto.offset.reset=earliest")
    until("a group that resets to earliest is no risk", lambda: unknown not in printed(*mirror.line("describe"))[1])
    mirror.do("wait", "--group", "idlers")
    mirror.do("promote", "--topic", "idle", *QUIET)
    mirror.stop()
    kafka.end(signal.SIGKILL)
    assert "share.delivery.count.limit=7" in new.do("configs --describe --group idlers")


def schema_ids_keep_their_meaning(old: Site, new: Site) -> None:
    def register(site: Site, topic: str, field: str) -> None:
        file = Path(site.folder, "value.avsc")
        file.write_text(json.dumps({"type": "record", "name": "Row", "fields": [{"name": field, "type": "int"}]}))
        site.do(f"schemas register {topic}-value {file}")

    for site in (old, new):
        register(site, "typed-shared", "id")
    register(old, "typed", "cents")
    old.create("typed-plain", 1)
    old.write("typed-plain", "a")
    for topic, field in (("typed-shared", "id"), ("typed", "cents")):
        old.create(topic, 1)
        output_of(BINARY, "produce", topic, "--value-schema", "latest", "--bootstrap-server", old.address, stdin=json.dumps({field: 21}) + "\n")
    mirror = mirror_of(old, new, "typed")
    mirror.start()
    mirror.refuses("would assign to another schema", "wait")
    register(new, "people", "age")
    different = "but a different schema of people-value in this cluster"
    all_refuse(mirror, new.address, "typed", different)
    mirror.do("promote", "--topic", "typed-.*", *QUIET)
    mirror.stop()
    assert different in warnings(mirror, "failover", "--topic", "typed")


def erased_keys_do_not_come_back(old: Site, new: Site) -> None:
    kept = "the copy keeps records that are gone there"
    old.create("erased", 2)
    old.write("erased", "early a")
    old.do("erase --topic erased --key early --yes")
    old.write("erased", "b secret other", 1)
    mirror = mirror_of(old, new, "erased")
    mirror.start()
    assert "erased at the source" not in warnings(mirror, "wait")
    old.do("erase --topic erased --key secret --yes")
    all_refuse(mirror, new.address, "erased", f"{kept}, as at offset 1 of partition 1")
    new.do("erase --topic erased --key other --yes")
    mirror.refuses(kept, "promote", "--topic", "erased", *QUIET)
    new.do("erase --topic erased --key secret --yes")
    mirror.do("wait")
    until("doctor is content", lambda: kept not in doctor(new.address))
    # The order of the two erasures does not matter, and a command needs no process to find out.
    mirror.stop()
    new.do("erase --topic erased --key b --yes")
    for key in ("b", "a"):
        old.do(f"erase --topic erased --key {key} --yes")
    mirror.refuses("as at offset 1 of partition 0", "promote", "--topic", "erased", *QUIET)
    new.do("erase --topic erased --key a --yes")
    mirror.do("promote", "--topic", "erased", *QUIET)


def retained_messages_go_with_their_topic(old: Site, new: Site) -> None:
    for topic in ("rooms", "rooms-private"):
        for name in (topic, f"__mqtt_retained-{topic}"):
            old.create(name, 1)
            old.write(name, "a")
    mirror = mirror_of(old, new, "rooms", "exclude=rooms-private")
    prefixed = mirror_of(old, new, "prefixed", "topics=.*rooms", "prefix=old.")
    for one in (mirror, prefixed):
        one.start()
        one.do("wait")
    assert {name for name in new.do("topics list").split() if "rooms" in name} == {"rooms", "__mqtt_retained-rooms", "old.rooms", "_mirror-rooms"}
    mirror.do("promote", "--topic", "rooms", *QUIET)
    new.write("__mqtt_retained-rooms", "b")
    for one in (mirror, prefixed):
        one.stop()


def restored_records_stay_in_the_copy(old: Site, new: Site) -> None:
    def write_ancient(topic: str) -> None:
        old.create(topic, 1, retention_ms=-1)
        producer = old.producer(topic)
        producer.produce(topic, "ancient", timestamp=1)
        assert producer.flush(left()) == 0

    write_ancient("saved")
    write_ancient("revived-witness")
    mirror = mirror_of(old, new, "revived")
    mirror.start()
    folder = Path(old.folder).parent / "backups"
    old.do(f"backup {folder} --topic saved")
    old.do(f"restore {folder} --topic saved --rename saved=revived --config retention.ms=3600000")
    mirror.do("wait")
    until("the copy has the retention", lambda: "retention.ms=3600000" in new.do("configs --describe --topic revived"))
    old.do("configs --alter --topic revived-witness --add-config retention.ms=3600000")
    until("retention has run", lambda: ":0:1" in new.do("get-offsets --topic revived-witness --time earliest"))
    assert new.values("revived") == {0: "ancient"}
    mirror.stop()


def compaction_is_no_erasure(old: Site, new: Site) -> None:
    old.create("rows", 1, cleanup_policy="compact", segment_ms=1, min_cleanable_dirty_ratio=0)
    old.write("rows", "replaced first second")
    mirror = mirror_of(old, new, "rows", "topic.min.compaction.lag.ms=99999999")
    mirror.start()
    mirror.do("wait")
    for words in ("replaced", "later"):
        old.write("rows", words)
    until("the source compacts", lambda: 0 not in old.values("rows"))
    old.do("erase --topic rows --key first --tombstone --yes")
    mirror.refuses("keys were erased at the source", "wait")
    new.do("erase --topic rows --key first --yes")
    mirror.do("wait")
    old.do("erase --topic rows --key second --yes")
    new.do("erase --topic rows --key later --yes")
    mirror.refuses("as at offset 2 of partition 0", "wait")
    assert "keys were erased at the source" in warnings(mirror, "promote", "--topic", "rows", "--force", *QUIET)
    mirror.stop()


def a_failover_lists_the_risks_without_the_source(old: Site, new: Site) -> None:
    old.create("gone-safe", 1)
    mirror = copied(old, new, "gone", "a secret")
    old.do("erase --topic gone --key secret --yes")
    until("the risk is recorded", lambda: "less safe than its source in topic gone" in doctor(new.address))
    with old.stopped():
        said = printed(*mirror.line("describe"))[1]
        assert "gone: keys were erased at the source" in said, said
        assert mirror.do("failover", "--topic", "gone-safe")["risks"] == []
        for _ in range(2):
            [risk] = mirror.do("failover", "--topic", "gone")["risks"]
            assert "gone: keys were erased at the source" in risk["problem"] and "millrace erase" in risk["remedy"], risk
    mirror.stop()
    new.do("erase --topic gone --key secret --yes")
    assert new.keys("gone") == ["a"]


def a_mistaken_exclusion_copies_nothing_and_stops_nothing(old: Site, new: Site) -> None:
    old.create("skip-deleted", 1)
    mirror = copied(old, new, "skip", "a", "exclude=skip-deleted, (skip-later), skip-tmp-.*")
    old.do("topics --delete --topic skip-deleted")
    mirror.stop()
    mirror.start()
    pass_round(old, new, "skip")
    assert "'skip-deleted' in the file's exclude matches no topic" in warnings(mirror, "wait")
    mirror.stop()
    old.create("skip-private", 1)
    mirror = mirror_of(old, new, "skip", "exclude=skip-priv*")
    mirror.start()
    pass_round(old, new, "skip")
    assert "skip-private" not in new.do("topics list")
    all_refuse(mirror, new.address, "skip.*", "'skip-priv*' in the file's exclude")
    mirror.stop()


run_cases([replicas_are_kept_or_added, safety_settings_and_validation_are_kept, a_queue_keeps_its_dead_letters,
           a_share_group_of_kafka_needs_a_start, erased_keys_do_not_come_back, retained_messages_go_with_their_topic, compaction_is_no_erasure,
           restored_records_stay_in_the_copy, a_failover_lists_the_risks_without_the_source, a_mistaken_exclusion_copies_nothing_and_stops_nothing, schema_ids_keep_their_meaning])
