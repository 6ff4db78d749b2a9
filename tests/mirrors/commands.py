#!/usr/bin/env python3
"""Every verb of `millrace mirror`, between two brokers of Millrace. With WORDs, the cases whose names contain one.

The mirror logs in to both, with no more rights than docs/operate/mirrors.md names. librdkafka writes and reads.
"""
import json, os, re, signal, struct, subprocess, time, urllib.error
from pathlib import Path

from mirror_sites import JAAS, QUIET, SCRAM, Site, copied, get, metrics, mirror_of, run_cases, send
from mirrors import Mirror, read
from processes import TOP, begin, free_port, left, output_of, until
from single_broker import BINARY, exchange


def bad_input_creates_nothing(old: Site, new: Site) -> None:
    old.create("bad", 1)
    old.position("bad-group", "bad", commit=0)
    for line, words in {
        f"source.bootstrap.servers=127.0.0.1:{free_port()}": "at the source: no broker listens",
        f"source.bootstrap.servers={new.login}": "the source and the target are the same cluster",
        f'source.sasl.jaas.config={JAAS} username="mirror" password="wrong";': "at the source: cannot log in",
        "source.securty.protocol=SSL": "source.securty.protocol is misspelt", "topic.retension.ms=1": "retension.ms",
        "exlude=a": "did you mean exclude?", "topics=none": "matches no topic", "replication.factor=3": "INVALID_REPLICATION_FACTOR",
        "exclude=bad;worse": "separate names with commas", "exclude=bad # comment": "separate names with commas",
        "exclude=ba*": "write .* for any text", "exclude=bda": "write (bda) if the topic does not exist yet",
    }.items():
        mirror_of(old, new, "bad", line).refuses(words, "run")
    mirror = mirror_of(old, new, "bad", user="new")
    old.grant("new", "Describe", "--topic bad --group bad-group")
    for site, operations, resource in [
        (new, "Alter", "cluster"), (new, "Create Read Write", "topic _mirror-bad"), (old, "DescribeConfigs", "topic bad"),
        (new, "Create", "topic bad"), (old, "Read", "topic bad"), (new, "Read Write AlterConfigs Alter Delete", "topic bad"),
        (new, "Read", "group bad-group"),
    ]:
        for operation in operations.split():
            where = "at the source" if site is old else "in this cluster"
            mirror.refuses(f"{where} lacks {operation} on {resource.replace('cluster', 'the cluster')}", "run")
            site.grant("new", operation, "--" + resource)
    assert mirror.do("check")["topics"] == 1
    assert "bad" not in new.do("topics list") + new.do("groups list")


def a_move_and_the_return(old: Site, new: Site) -> None:
    old.create("move", 2, retention_ms=77_000_000)
    writer = old.producer("move", transactional_id="writer")
    for words, end in (("a b", writer.commit_transaction), ("x y", writer.abort_transaction)):
        writer.begin_transaction()
        send(writer, "move", words)
        end(left())
    old.position("billing", "move", commit=1)
    old.do("share-groups --reset-offsets --group jobs --topic move --to-earliest --execute")
    mirror = mirror_of(old, new, "move")
    address = f"127.0.0.1:{free_port()}"
    mirror.start()
    mirror.do("wait")
    mirror.start("--metrics", address)
    until("two processes run", lambda: mirror.do("describe")["processes"] == 2)
    assert [row["processes"] for row in json.loads(new.do("mirror list -o json"))] == [2]
    mirror.kill_oldest()
    old.do("topics --alter --topic move --partitions 3")
    old.do("configs --alter --topic move --add-config max.message.bytes=555555")
    for partition in range(3):
        old.write("move", "c d", partition)
    mirror.do("wait")
    assert read(new.address, "move", "read_uncommitted") == read(old.address, "move")
    until("the settings follow", lambda: all(value in new.do("topics describe move") for value in ("=555555", "=77000000")))
    until("all partitions follow", lambda: 'partitions{mirror="move",topic="move",state="following"} 3' in metrics(address))
    manual = Path(TOP, "docs/operate/mirrors.md").read_text()
    assert all(f"`{line.split()[2]}`" in manual for line in metrics(address).splitlines() if line.startswith("# TYPE"))
    mirror.do("wait", "--group", "billing", "--group", "jobs")
    assert new.position("billing", "move", commit=7) == (1, "text")
    mirror.refuses("has already run here", "wait", "--group", "billing")

    # These producers have moved early. They retry, and take no offset before the promotion.
    early = new.producer("move", transactional_id="early")
    early.begin_transaction()
    early.produce("move", "e", partition=0)
    plain = new.producer("move")
    plain.produce("move", "p", partition=1)
    writer.begin_transaction()
    send(writer, "move", "last")
    mirror.refuses("an open transaction at the source holds move-0", "wait", "--timeout-ms", "500")
    mirror.refuses("transactions must commit or abort", "promote", "--topic", "move", "--timeout-ms", "1000", *QUIET)
    writer.commit_transaction(left())
    assert [row["cut"] for row in mirror.do("promote", "--topic", "move", *QUIET)["partitions"]] == [10, 2, 2]
    early.commit_transaction(left())
    assert plain.flush(left()) == 0
    until("the marker is written", lambda: 10 in new.values("move"))
    new.write("move", "f g")
    before = {0: "a", 1: "b", 6: "c", 7: "d", 8: "last"}
    assert new.values("move") == before | {10: "e", 12: "f", 13: "g"}
    assert new.position("billing", "move", commit=13)[0] == 7

    mirror.stop()
    mirror.refuses("at the source lacks Write on topic move", "return", "--topic", "move")
    old.grant("mirror", "Write Read", "--topic move")
    old.grant("mirror", "Read", "--group billing")
    for _ in range(2):
        rows = mirror.do("return", "--topic", "move")["partitions"]
        assert [(row["records"], row["changed_from"]) for row in rows] == [(3, 12), (1, None), (0, None)], rows
    assert old.values("move") == before | {10: "e", 11: "f", 12: "g"} and old.position("billing", "move")[0] == 12


def a_failover_needs_no_source(old: Site, new: Site) -> None:
    mirror = copied(old, new, "site", "a b")
    mirror.stop()
    old.write("site", "stranded")
    assert mirror.topic("site")["lag_records"] == 1 and "no process of mirror site" in new.doctor()
    old.end(signal.SIGKILL)
    assert mirror.topic("site")["status"] == "waiting"
    mirror.refuses("only failover works", "promote", "--topic", "site")
    first = mirror.do("failover", "--topic", "site")
    old.start()
    new.write("site", "own")
    assert mirror.do("failover", "--topic", "site") == first and new.values("site") == {0: "a", 1: "b", 10**9 + 2: "own"}
    old.wait_serving()
    until("the record is stranded", lambda: mirror.topic("site")["stranded_records"] == 1)
    old.position("late", "site", commit=2)
    mirror.refuses("no longer copied after a failover", "wait", "--group", "late")
    mirror.refuses("different records at the source", "return", "--topic", "site")
    back = mirror_of(new, old, "site", user="admin")
    back.refuses("the source lacks the last records", "demote", "--topic", "site")
    assert old.values("site") == {0: "a", 1: "b", 2: "stranded"}
    new.do("topics --delete --topic site")
    mirror.refuses("was promoted and then deleted here", "wait")
    mirror.do("demote", "--topic", "site")
    mirror.start()
    mirror.do("wait")
    assert new.values("site") == old.values("site")
    mirror.stop()


def the_console_shows_a_mirror(old: Site, new: Site) -> None:
    def shows(**wanted: object) -> bool:
        return wanted.items() <= (new.mirror_in_console("shown")["status"] or {}).items()

    mirror = copied(old, new, "shown", "a b")
    shown = new.mirror_in_console("shown")
    assert (shown["name"], shown["source"]) == ("shown", old.cluster_id) and old.mirror_in_console("shown") is None, shown
    until("it follows", lambda: shows(state="following", problem="", is_stale=False, lag_records=0, lag_ms=0))
    mirror.stop()
    until("it is unattended", lambda: shows(state="unattended"))
    mirror.do("failover", "--topic", "shown")
    assert new.mirror_in_console("shown") is None


def two_clusters_swap(old: Site, new: Site) -> None:
    mirror = copied(old, new, "swap", "a b")
    old.position("swapper", "swap", commit=1)
    for site in (old, new):
        site.do("configs --alter --user swapper --add-config consumer_byte_rate=9000")
    back = mirror_of(new, old, "swap", "quotas=true", user="admin")
    back.do("demote", "--topic", "swap")
    mirror.do("promote", "--topic", "swap", *QUIET)
    back.start()
    new.write("swap", "c")
    assert new.position("swapper", "swap", commit=3)[0] == 1
    back.do("wait", "--group", "swapper")
    assert old.values("swap") == {0: "a", 1: "b", 2: "c"} and old.position("swapper", "swap")[0] == 3
    assert mirror.topic("swap")["stranded_records"] == 0
    new.do("configs --alter --user swapper --delete-config consumer_byte_rate")
    until("the removal follows", lambda: "swapper" not in old.do("configs --describe --entity-type users"))
    mirror.stop()
    back.stop()


def a_source_overtakes_and_is_replaced(old: Site, new: Site) -> None:
    mirror = copied(old, new, "gap", "a b")
    mirror.stop()
    old.write("gap", "c d e f")
    old.delete_before("gap", 4)
    mirror.start()
    until("the log start follows", lambda: new.do("get-offsets --topic gap --time -2") == "gap:0:4\n")
    mirror.do("wait")
    assert new.values("gap") == {4: "e", 5: "f"} and mirror.topic("gap")["skipped_offsets"] == 2
    old.do("topics --delete --topic gap")
    old.create("gap", 1)
    old.write("gap", "0 1 2 3 4 5 6 7")
    old.delete_before("gap", 7)
    until("the copy stops", lambda: mirror.topic("gap")["status"] == "stopped")
    mirror.refuses("created again", "promote", "--topic", "gap")
    assert "mirror gap has stopped" in new.doctor() and new.values("gap") == {4: "e", 5: "f"}
    new.do("topics --delete --topic gap")
    mirror.do("wait")
    assert new.values("gap") == {7: "7"}
    mirror.stop()


def no_gate_passes_what_was_not_copied(old: Site, new: Site) -> None:
    mirror = copied(old, new, "gate", "a b c")
    old.position("gated", "gate", commit=1)
    mirror.do("wait", "--group", "gated")
    mirror.stop()
    # AlterConfigs replaces all settings, here by none.
    assert exchange(new.port, 33, 0, False, struct.pack(">ibh4sib", 1, 2, 4, b"gate", 0, 0))[8:10] == bytes(2)
    assert "retention.ms" not in new.do("topics describe gate") and mirror.topic("gate")["status"] == "waiting"
    new.delete_before("gate", 2)
    mirror_of(old, new, "gat").refuses("belongs to the mirror gate", "wait")
    for site in (old, new):
        site.create("gate-2", 1)
    mirror.refuses("gate-2 is not copied", "promote", "--topic", ".*")
    mirror.refuses("after the committed offset of group gated", "wait", "--group", "gated")
    new.do("topics --alter --topic gate --partitions 2")
    mirror.refuses("or some of its partitions", "wait", "--topic", "gate")


def a_compacted_mirror_becomes_stale(old: Site, new: Site) -> None:
    mirror = copied(old, new, "table", "a b", "prefix=old.", cleanup_policy="compact", delete_retention_ms=1, segment_ms=1,
                    min_cleanable_dirty_ratio=0)
    mirror.stop()
    for words in ("c", "c", "d"):
        old.write("table", words)
    until("the source compacts", lambda: 2 not in old.values("table"))
    mirror.start()
    mirror.refuses("is stale", "wait")
    mirror.do("wait", "--force")
    mirror.refuses("is stale", "promote", "--topic", "old.table")
    mirror.do("promote", "--topic", "old.table", "--force", *QUIET)
    assert read(new.address, "old.table") == read(old.address, "table")
    mirror.stop()


def only_copied_rights_are_removed(old: Site, new: Site) -> None:
    old.grant("mirror", "Describe DescribeConfigs", "--cluster")
    new.grant("mirror", "AlterConfigs", "--cluster")
    for site, user in ((old, "ann"), (old, "bob"), (new, "bob")):
        site.grant(user, "Read", "--topic rights")
        site.do(f"configs --alter --user {user} --add-config consumer_byte_rate=9000")

    def count(user: str) -> int:
        return sum(user in new.do(words) for words in ("acls --list --topic rights", "configs --describe --entity-type users"))

    mirror = copied(old, new, "rights", "a", "acls=true", "quotas=true")
    until("both are copied", lambda: count("ann") == 2)
    old.do("acls --remove --force --topic rights")
    for user in ("bob", "ann"):
        old.do(f"configs --alter --user {user} --delete-config consumer_byte_rate")
    until("both are removed", lambda: count("ann") == 0)
    assert count("bob") == 2
    mirror.stop()


def a_mirror_is_erased_saved_and_restored(old: Site, new: Site) -> None:
    mirror = copied(old, new, "kept", "a")
    old.write("kept", "secret")
    mirror.do("wait")
    mirror.stop()
    for site in (old, new):
        site.do("erase --topic kept --key secret --yes")
    old.write("kept", "b")
    mirror.start()
    mirror.do("wait")
    mirror.stop()
    new.do(f"backup {new.folder}/backup --topic kept --skip groups,settings,quotas,acls")
    new.do("topics --delete --topic kept")
    new.do(f"restore {new.folder}/backup")
    new.write("kept", "own")
    assert new.values("kept") == {0: "a", 2: "b", 3: "own"}


def a_stalled_target_bounds_the_buffers(old: Site, new: Site) -> None:
    old.create("bulk", 12)
    mirror = mirror_of(old, new, "bulk")
    address = f"127.0.0.1:{free_port()}"
    mirror.start("--metrics", address)
    until("all partitions follow", lambda: mirror.topic("bulk").get("status") == "following")
    new.process.send_signal(signal.SIGSTOP)
    producer = old.producer("bulk")
    for number in range(180):
        producer.produce("bulk", bytes(500_000), partition=number % 12)
    held: list[int] = []
    while producer.flush(0.01) or not held:
        held.append(int(metrics(address).split()[-1]))
    new.process.send_signal(signal.SIGCONT)
    waiting = begin(mirror.line("wait"), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    while waiting.poll() is None and left():
        held.append(int(metrics(address).split()[-1]))
        time.sleep(0.02)
    assert waiting.returncode == 0 and 0 < max(held) <= 64 << 20, max(held)
    until("the buffers are given back", lambda: metrics(address).split()[-1] == "0")
    mirror.stop()


def the_unit_runs_a_mirror_with_tls_and_a_token(old: Site, new: Site) -> None:
    old.create("unit", 1)
    old.write("unit", "a b")
    lines = ["topics=unit", "interval.ms=500", f"target.bootstrap.servers={new.secure}"]
    for side, site in (("source", old), ("target", new)):
        site.do(f"configs --alter --user mirror --add-config SCRAM-SHA-256=[password={side}]")
        lines += [f"{side}.{line}" for line in (
            "security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-256", f'sasl.jaas.config={SCRAM} username="mirror" password="{side}";',
            "ssl.truststore.type=PEM", f"ssl.truststore.location={site.certificate}")]
    file = Path(new.folder, "unit.properties")
    Mirror(file, old.secure, new.secure, *lines, f"source.ssl.truststore.location={new.certificate}").refuses("certificate", "run")
    mirror = Mirror(file, old.secure, new.secure, *lines)
    address = f"127.0.0.1:{free_port()}"
    line = re.findall(r"^ExecStart=(.*)", Path(TOP, "deploy/debian/millrace-mirror@.service").read_text(), re.M)[0]
    words = {"/usr/bin/millrace": [BINARY], "/etc/millrace/mirrors/%i.properties": [str(file)], "$OPTIONS": ["--metrics", address]}
    command = [part for word in line.split() for part in words.get(word, [word])]
    with open(file.with_suffix(".output"), "w") as log:
        mirror.running.append(begin(command, stdout=log, stderr=log, cwd="/", env={"MILLRACE_HTTP_TOKEN": "sesame"}))
    mirror.do("wait")
    assert read(new.address, "unit") == read(old.address, "unit")
    assert get(f"http://{address}/health", {}) == "ok\n" and 'topic="unit"' in get(f"http://{address}/metrics", {"Authorization": "Bearer sesame"})
    for headers in ({}, {"Authorization": "Bearer sesam"}):
        try:
            raise AssertionError(get(f"http://{address}/metrics", headers))
        except urllib.error.HTTPError as error:
            assert error.code == 401
    mirror.stop()


def a_tier_is_copied_into_a_tier(old: Site, new: Site) -> None:
    def is_only_in_tier(site: Site) -> bool:
        return site.do("get-offsets --topic tier --time earliest-local") == "tier:0:12\n"

    old.create("tier", 1, remote_storage_enable="true", local_retention_ms=1, segment_bytes=1 << 20)
    writer = old.producer("tier", transactional_id="tier")
    for end in (writer.commit_transaction, writer.abort_transaction, writer.commit_transaction):
        writer.begin_transaction()
        send(writer, "tier", " ".join(os.urandom(50_000).hex() for _ in range(3)))
        end(left())
    until("the source has no local record", lambda: is_only_in_tier(old))
    mirror = mirror_of(old, new, "tier", "topic.remote.storage.enable=true", "topic.local.retention.ms=1")
    mirror.start()
    mirror.do("wait")
    mirror.stop()
    until("the copy has no local record", lambda: is_only_in_tier(new))
    mirror.do("promote", "--topic", "tier", *QUIET)
    assert read(new.address, "tier", "read_uncommitted") == read(old.address, "tier") and list(new.values("tier")) == [0, 1, 2, 8, 9, 10]


def no_marker_or_dead_letter_takes_an_offset(old: Site, new: Site) -> None:
    mirror = copied(old, new, "dlq.work", "a", "topic.errors.deadletterqueue.group.enable=true")
    mirror.stop()
    abort = f"transactions --bootstrap-server {new.address} abort --topic dlq.work --partition 0 --producer-id 7 --producer-epoch 0 --coordinator-epoch 0"
    assert "an invalid topic" in (said := output_of(BINARY, *abort.split(), status=1)), said
    new.do("queue create work --partitions 1")
    new.write("work", "job")
    new.do("console-share-consumer --group work --topic work --reject --max-messages 1")
    until("the letter waits", lambda: "the topic is a mirror" in Path(new.folder, "output").read_text())
    assert mirror.do("promote", "--topic", "dlq.work", *QUIET)["partitions"][0]["cut"] == 1
    until("the letter is written", lambda: new.values("dlq.work") == {0: "a", 1: "job"})
    output_of(BINARY, *abort.split())


run_cases([bad_input_creates_nothing, a_move_and_the_return, a_failover_needs_no_source, two_clusters_swap, a_source_overtakes_and_is_replaced,
           no_gate_passes_what_was_not_copied, a_compacted_mirror_becomes_stale, a_mirror_is_erased_saved_and_restored,
           a_stalled_target_bounds_the_buffers, the_console_shows_a_mirror, the_unit_runs_a_mirror_with_tls_and_a_token,
           a_tier_is_copied_into_a_tier, no_marker_or_dead_letter_takes_an_offset, only_copied_rights_are_removed])
