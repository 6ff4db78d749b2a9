#!/usr/bin/env python3
"""What an operator learns before a cutover, and that copied history is not live traffic. With WORDs, the cases whose names contain one."""
import itertools, json, os, re, subprocess, threading, time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import TopicPartition  # type: ignore[import-not-found]

from mirror_sites import QUIET, Site, copied, metrics, mirror_of, pass_round, run_cases, send, warnings
from mirrors import Mirror, consumer_of
from processes import begin, free_port, left, output_of, until
from single_broker import BINARY


def findings(mirror: Mirror, verb: str, *options: str, status: int = 0) -> tuple[dict[str, Any], str]:
    """The JSON of a command, and its findings as text."""
    done = subprocess.run(mirror.line(verb, *options, "-o", "json"), capture_output=True, text=True, timeout=left(), check=False)
    assert done.returncode == status, done.stdout + done.stderr
    found = json.loads(done.stdout)
    return found, "\n".join(f"{one['level']}: {one['problem']}; {one['remedy']}" for one in found["findings"])


@contextmanager
def writing(site: Site, topic: str) -> Iterator[None]:
    has_ended = threading.Event()

    def write() -> None:
        producer = site.producer(topic)
        while not has_ended.wait(0.05):
            send(producer, topic, "beat")

    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    yield
    has_ended.set()
    thread.join()


@contextmanager
def member(site: Site, group: str, topic: str) -> Iterator[None]:
    consumer = consumer_of(site.address, group)
    consumer.subscribe([topic])
    until("the group has a member", lambda: consumer.poll(0.1) or consumer.assignment())
    yield
    consumer.close()


def start_offsets(site: Site, group: str) -> list[str]:
    rows = [line.split() for line in site.do(f"share-groups --describe --group {group}").splitlines()]
    return [row[3] for row in rows if row[:1] == [group]]


def all_commands_name_all_obstacles(old: Site, new: Site) -> None:
    every = ("--topic", "all.*")
    for topic in ("all-gone", "all-beat"):
        old.create(topic, 1)
    old.position("all-readers", "all-beat", commit=0)
    copied(old, new, "all", "a").stop()
    old.do("topics --delete --topic all-gone")
    for site in (new, old):
        site.create("all-twice", 1)
    new.write("all-twice", "live")
    mirror = mirror_of(old, new, "all", "topics=all, all-.*, all-mispelt, all-later-.*")
    expected = ["the source lacks topic all-gone", "all-twice is not copied", "'all-mispelt' in the file's topics matches no topic"]
    said = [mirror.refuses("all-twice", "wait"), mirror.refuses("all-twice", "promote", *every)]
    said += [findings(mirror, "check", status=1)[1], findings(mirror, "describe")[1]]
    said.append(findings(mirror, "promote", *every, "--dry-run", *QUIET, status=1)[1])
    for text in said:
        assert all(words in text for words in expected) and "delete" not in next(line for line in text.splitlines() if "all-twice is" in line), text
    assert "warning: 'all-later-.*'" in said[2] and "pending: no mirror process is running" in said[4], said

    mirror = mirror_of(old, new, "all", "exclude=all-gone,all-twice")
    mirror.start()
    with writing(old, "all-beat"), member(old, "all-readers", "all-beat"):
        mirror.do("wait")
        until("the mirror has seen a record arrive", lambda: mirror.topic("all-beat")["last_record_seconds"] is not None)
        found, text = findings(mirror, "promote", *every, "--dry-run", "--quiet-ms", "2000")
        assert found["is_ready"] and "no longer selects all-gone" in text, found
        assert [row["topic"] for row in found["busy_topics"]] == ["all-beat"], found
        assert [(row["group"], row["state"]) for row in found["groups"]] == [("all-readers", "runs-at-source")], found
        until("the dry run has promoted nothing", lambda: mirror.topic("all")["status"] == "following")
        mirror.refuses("has just received records in all-beat;", "promote", *every, "--quiet-ms", "2000", "--timeout-ms", "1000")
        mirror.refuses("--exclude 'all-baet' matches no topic", "promote", *every, "--exclude", "all-baet")
        assert [row["topic"] for row in mirror.do("promote", *every, "--exclude", "all-beat", *QUIET)["partitions"]] == ["all"]
    assert [row["topic"] for row in mirror.do("promote", *every, *QUIET)["partitions"]] == ["all", "all-beat"]
    assert "no longer selects all-gone" in output_of(*mirror.line("promote", "--topic", "all-gone"), status=1)
    mirror.stop()


def check_shows_what_stays_behind(old: Site, new: Site) -> None:
    old.create("stock", 1, cleanup_policy="compact", delete_retention_ms=100)
    old.create("elsewhere", 1)
    old.write("stock", " ".join(os.urandom(500).hex() for _ in range(100)))
    old.grant("ann", "Read", "--topic stock")
    old.do("configs --alter --user ann --add-config consumer_byte_rate=9000")
    old.do("configs --alter --user ann --add-config SCRAM-SHA-256=[password=secret]")
    found, text = findings(mirror_of(old, new, "stock", user="admin"), "check")
    assert 50_000 < found["source_bytes"] == found["needed_bytes"] < found["free_bytes"], found
    assert "elsewhere" in found["topics_not_chosen"] and found["missing_users"] == ["ann"], found
    assert any("User:ann" in acl for acl in found["missing_acls"]) and "consumer_byte_rate=9000" in found["missing_quotas"][0], found
    assert "stock: delete.retention.ms is below an hour" in text, text
    # A managed service gives no permission on its cluster.
    said = output_of(*mirror_of(old, new, "stock").line("check"))
    assert "the source's size is unknown" in said and "at the source lacks Describe on the cluster" in said, said
    assert "stock" not in new.do("topics list")


def wait_shows_the_remaining_time(old: Site, new: Site) -> None:
    old.create("slow", 1)
    producer = old.producer("slow", batch_num_messages=1)
    for _ in range(400):
        producer.produce("slow", bytes(50_000))
    assert producer.flush(left()) == 0
    old.do("configs --alter --user mirror --add-config consumer_byte_rate=100000")
    mirror = mirror_of(old, new, "slow")
    mirror.start()
    output = mirror.file.with_suffix(".wait")
    with open(output, "w") as file:
        waiting = begin(mirror.line("wait"), stdout=file, stderr=file)
    until("it prints an estimate", lambda: re.search(r"\d+ % copied, \d+ records to go, about .* left \(slow\)", output.read_text()))
    old.do("configs --alter --user mirror --delete-config consumer_byte_rate")
    assert waiting.wait(left()) == 0
    mirror.stop()


def a_source_may_hide_its_settings_and_other_groups(old: Site, new: Site) -> None:
    old.create("managed", 1)
    old.write("managed", "a b")
    for group in ("managed", "other-team"):
        old.position(group, "managed", commit=1)
    old.grant("new", "Read", "--topic managed")
    old.grant("new", "Describe", "--group managed --cluster")
    new.grant("new", "All", "--topic * --group * --cluster")
    mirror_of(old, new, "managed", user="new").refuses("set topic.cleanup.policy and topic.retention.ms", "run")
    stated = ("topic.cleanup.policy=delete", "topic.retention.ms=7700000")
    mirror = mirror_of(old, new, "managed", *stated, "groups=managed|other-team", user="new")
    assert "offsets are not copied: other-team" in findings(mirror, "check")[1]
    mirror.start()
    mirror.do("wait")
    mirror.refuses("lacks Describe on these groups", "wait", "--group", "other-team")
    assert "other-team" in warnings(mirror, "promote", "--topic", "managed", *QUIET)
    mirror.stop()
    assert new.keys("managed") == ["a", "b"] and new.position("managed", "managed")[0] == 1
    mirror = mirror_of(old, new, "managed", *stated, "groups=managed|other-team", "groups.exclude=other-.*", user="new")
    assert not findings(mirror, "describe")[1]


def a_share_group_skips_nothing(old: Site, new: Site) -> None:
    old.create("jobs", 1)
    old.write("jobs", "a b")
    old.do("share-groups --reset-offsets --group workers --topic jobs --to-latest --execute")
    # The group has no start offset in the added partitions, one of which no longer begins at offset 0.
    old.do("topics --alter --topic jobs --partitions 3")
    for partition in (1, 2):
        old.write("jobs", f"c{partition} d{partition}", partition)
    old.delete_before("jobs", 1, partition=2)
    mirror = mirror_of(old, new, "jobs")
    mirror.start()
    mirror.do("wait")
    until("the log start follows", lambda: "jobs:2:1" in new.do("get-offsets --topic jobs --time -2"))
    assert "gets up to 3 records" in warnings(mirror, "wait", "--group", "workers")
    old.write("jobs", "e f")
    old.do("share-groups --reset-offsets --group workers --topic jobs:0 --to-latest --execute")
    pass_round(old, new, "jobs")
    mirror.do("wait", "--group", "workers")
    assert [row["state"] for row in mirror.do("describe")["groups"]] == ["ready"] and start_offsets(new, "workers")[0] == "4"
    got = new.do("console-share-consumer --group workers --topic jobs --max-messages 3").split()
    assert {"c1", "d1", "d2"} <= set(got), got
    pass_round(old, new, "jobs")
    assert [row["state"] for row in mirror.do("describe")["groups"]] == ["moved"] and start_offsets(new, "workers") == ["4", "2", "2"]
    mirror.stop()


def a_group_follows_until_it_commits(old: Site, new: Site) -> None:
    def age(group: str) -> float:
        return next(float(line.split()[-1]) for line in metrics(address).splitlines() if f'group="{group}"' in line)

    old.create("drill", 1)
    old.write("drill", "a b c d")
    for group in ("watching", "committing"):
        old.position(group, "drill", commit=1)
    mirror = mirror_of(old, new, "drill")
    address = f"127.0.0.1:{free_port()}"
    mirror.start("--metrics", address)
    mirror.do("wait")
    mirror.do("wait", "--group", "watching", "--group", "committing")
    new.position("committing", "drill", commit=2)
    with member(new, "watching", "drill"):
        for group in ("watching", "committing"):
            old.position(group, "drill", commit=4)
        pass_round(old, new, "drill")
        assert new.position("watching", "drill")[0] == 1
    until("the group follows again", lambda: new.position("watching", "drill")[0] == 4)
    until("the metric tells them apart", lambda: age("committing") > age("watching") + 2)
    assert new.position("committing", "drill")[0] == 2
    mirror.stop()
    with old.stopped():
        ages = {row["group"]: row["offsets_age_seconds"] for row in mirror.do("describe")["groups"]}
        assert ages["committing"] > ages["watching"], ages
        assert warnings(mirror, "failover", "--topic", "drill").strip().endswith("start them here: committing")


def a_test_that_ran_ahead_is_named(old: Site, new: Site) -> None:
    mirror = copied(old, new, "ahead", "a b c d")
    for group in ("tested", "has-moved"):
        old.position(group, "ahead", commit=1)
        mirror.do("wait", "--group", group)
        new.position(group, "ahead", commit=4)
    pass_round(old, new, "ahead")
    old.position("tested", "ahead", commit=2)
    text = findings(mirror, "promote", "--topic", "ahead", "--dry-run", *QUIET)[1]
    assert '"tested" has run here' in text and "would skip 2 offsets" in text and "has-moved" not in text, text
    assert '"has-moved" has run at the source' in warnings(mirror_of(new, old, "ahead", user="admin"), "demote", "--topic", "ahead")
    mirror.stop()


def a_clean_dry_run_is_followed_by_a_promotion(old: Site, new: Site) -> None:
    """Neither a long transaction nor a consumer that commits all the time without a membership is an obstacle."""
    def commit() -> None:
        consumer = consumer_of(old.address, "busy-job")
        for offset in itertools.takewhile(lambda _: not has_ended.wait(0.005), itertools.count()):
            consumer.commit(offsets=[TopicPartition("busy", 0, 1, str(offset))], asynchronous=False)
        consumer.close()

    mirror = copied(old, new, "busy", "a b")
    has_ended = threading.Event()
    job = threading.Thread(target=commit, daemon=True)
    job.start()
    until("the group is copied", lambda: new.position("busy-job", "busy")[0] == 1)
    pass_round(old, new, "busy")
    writer = old.producer("busy", transactional_id="busy")
    writer.begin_transaction()
    send(writer, "busy", "c")
    found, _ = findings(mirror, "promote", "--topic", "busy", "--dry-run", "--quiet-ms", "1000")
    assert [(row["group"], row["state"]) for row in found["groups"]] == [("busy-job", "runs-at-source")], found
    writer.commit_transaction(left())
    assert "group busy-job still runs at the source" in warnings(mirror, "promote", "--topic", "busy", *QUIET)
    has_ended.set()
    job.join()
    mirror.stop()
    assert new.keys("busy") == ["a", "b", "c"]


def an_early_promotion_is_taken_back(old: Site, new: Site) -> None:
    """The stranded record arrives, while groups and ACLs stay as they are."""
    old.create("early-other", 1)
    old.write("early-other", "a b")
    old.create("early", 1)
    old.position("early", "early-other", commit=1)
    old.grant("shop", "Write", "--topic early")
    mirror = mirror_of(old, new, "early", "acls=true", user="admin")
    mirror.start()
    mirror.do("wait", "--group", "early")
    until("the ACL is copied", lambda: "User:shop" in new.do("acls --list --topic early"))
    new.position("early", "early-other", commit=2)
    assert "are still copied from the source while these topics are mirrors: early-other" in warnings(mirror, "promote", "--topic", "early", *QUIET)
    assert "ACLs" not in warnings(mirror, "promote", "--topic", "early.*", *QUIET)
    until("the promotion has ended the ACLs", lambda: "rights-ended" in new.keys("_mirror-early"))
    old.do("acls --remove --force --topic early")
    old.write("early-other", "stranded")
    with member(new, "early", "early-other"):
        for _ in range(2):
            assert "undoes the promotion of early-other" in warnings(mirror, "demote", "--topic", "early-other")
    assert "no longer copied" not in findings(mirror, "describe")[1]
    mirror.do("wait")
    pass_round(old, new, "early")
    mirror.stop()
    assert new.keys("early-other") == ["a", "b", "stranded"] and new.position("early", "early-other")[0] == 2
    assert "User:shop" in new.do("acls --list --topic early")


def groups_follow_again_after_a_failover(old: Site, new: Site) -> None:
    """The first site had been promoted before. One topic is copied again, and the other is demoted without seeing the other site's notes."""
    every = ("--topic", "cycle.*")
    old.create("cycle-kept", 1)
    copied(old, new, "cycle", "a").stop()
    there = mirror_of(old, new, "cycle", user="admin")
    there.do("promote", *every, *QUIET)
    back = mirror_of(new, old, "cycle", user="admin")
    back.do("demote", *every)
    back.start()
    for topic in ("cycle", "cycle-kept"):
        new.write(topic, "b c")
        new.position("cycle-" + topic, topic, commit=1)
    back.do("wait")
    there.start()
    new.create("unrelated", 1)
    new.position("cycle-cycle", "unrelated", commit=0)
    pass_round(old, new, "cycle")
    there.stop()
    back.stop()
    back.do("failover", "--topic", "cycle|cycle-kept")
    new.do("topics --delete --topic cycle")
    for topic in ("cycle", "cycle-kept"):
        old.position("cycle-" + topic, topic, commit=2)
    # This user may not describe the notes at the source.
    old.do("acls --add --deny-principal User:mirror --operation All --topic _mirror-cycle")
    new.grant("mirror", "Describe", "--transactional-id *")
    there = mirror_of(old, new, "cycle")
    for topic in ("cycle", "cycle-kept"):
        assert "undoes" not in warnings(there, "demote", "--topic", topic)
    there.start()
    for topic in ("cycle", "cycle-kept"):
        until("the offset follows", lambda: new.position("cycle-" + topic, topic)[0] == 2)
    there.stop()


def no_advice_deletes_a_topic_in_use(old: Site, new: Site) -> None:
    mirror = copied(old, new, "advice", "a b")
    wrong = mirror_of(new, old, "advice", user="admin")
    assert "delete" not in wrong.refuses("this file has the wrong direction", "promote", "--topic", "advice")
    old.do("topics --delete --topic advice")
    old.create("advice", 1)
    old.write("advice", "x")
    mirror.refuses("No group reads the topic here, so you can also delete it here", "wait")
    new.position("moved-reader", "advice", commit=1)
    assert "delete" not in mirror.refuses("would lose their offsets: moved-reader", "wait").replace("was deleted", "")
    new.do("groups --delete --group moved-reader")
    new.do("topics --delete --topic advice")
    mirror.do("wait")
    assert new.keys("advice") == old.keys("advice") == ["x"]
    mirror.stop()

    # After a failover both sites have records of their own. Only the one that was given up may be deleted.
    mirror.do("failover", "--topic", "advice")
    for site in (old, new):
        site.write("advice", "own")
    assert "delete" not in mirror_of(old, new, "advice", user="admin").refuses("may be the active cluster", "demote", "--topic", "advice")
    mirror_of(new, old, "advice", user="admin").refuses("the source has taken over", "demote", "--topic", "advice")


def topics_of_one_side_are_named(old: Site, new: Site) -> None:
    every = ("--topic", "side.*")
    for topic in ("side-dropped", "side-aged"):
        old.create(topic, 1)
    copied(old, new, "side", "a").stop()
    mirror = mirror_of(old, new, "side", user="admin")
    mirror.do("promote", *every, *QUIET)
    new.do("topics --delete --topic side-dropped")
    new.create("side-new", 1)
    new.write("side", "b")
    producer = new.producer("side-aged")
    producer.produce("side-aged", "old", timestamp=int(time.time() - 7200) * 1000)
    assert producer.flush(left()) == 0
    old.set("side-aged", "message.timestamp.before.max.ms", "3600000")
    mirror.refuses("message.timestamp.before.max.ms is 3600000", "return", *every)
    assert old.keys("side") == ["a"]
    old.set("side-aged", "message.timestamp.before.max.ms", "36000000")
    found = mirror.do("return", *every)
    assert (found["only_here"], found["only_at_source"], old.keys("side")) == (["side-new"], ["side-dropped"], ["a", "b"]), found
    said = warnings(mirror_of(new, old, "side", user="admin"), "demote", *every)
    assert "only this cluster has side-dropped" in said and "only the source has side-new" in said, said


def history_is_not_live_traffic(old: Site, new: Site) -> None:
    old.create("history", 1, cleanup_policy="compact", segment_ms=10**12)
    hourly = old.producer("history", batch_num_messages=1)
    for hour in range(200):
        hourly.produce("history", os.urandom(5000), str(hour), timestamp=int(time.time() - (200 - hour) * 3600) * 1000)
    assert hourly.flush(left()) == 0
    for number in range(3):
        job = old.producer("history", transactional_id=f"checkpoint-{number}")
        job.begin_transaction()
        send(job, "history", "job")
        job.commit_transaction(left())
    old.set("history", "segment.ms", "600000")
    # This quota would make the copy of 1 MB take hours.
    new.do("configs --alter --user mirror --add-config producer_byte_rate=100")
    mirror = mirror_of(old, new, "history")
    mirror.start()
    mirror.do("wait")
    mirror.do("promote", "--topic", "history", *QUIET)
    mirror.stop()
    new.do("configs --alter --user mirror --delete-config producer_byte_rate")
    words = ("describe-producers", "--topic", "history", "--partition", "0")
    producers = [len(output_of(BINARY, "transactions", "--bootstrap-server", site.address, *words).splitlines()) - 1 for site in (old, new)]
    assert producers == [4, 0] and len(list(Path(new.data, "history-0").glob("*.log"))) <= 3, producers
    assert new.keys("history")[:200] == old.keys("history")[:200]


def only_needed_settings_are_set(old: Site, new: Site) -> None:
    def own(site: Site) -> set[str]:
        lines = site.do("configs --describe --topic inherits").splitlines()[1:]
        return {line.split()[0] for line in lines if "millrace.mirror.of" not in line}

    old.do("configs --alter --broker-defaults --add-config log.retention.ms=99900000")
    until("the default applies", lambda: "99900000" in old.do("configs --describe --broker 1 --all"))
    # The second value is the default of both clusters.
    mirror = copied(old, new, "inherits", "a", max_message_bytes=5555, segment_ms=604800000)
    assert own(new) == {"max.message.bytes=5555", "segment.ms=604800000", "retention.ms=99900000"}, own(new)
    old.do("configs --alter --broker-defaults --delete-config log.retention.ms")
    old.do("configs --alter --topic inherits --delete-config max.message.bytes")
    until("both are inherited here too", lambda: own(new) == own(old) == {"segment.ms=604800000"})
    mirror.stop()


run_cases([all_commands_name_all_obstacles, check_shows_what_stays_behind, a_share_group_skips_nothing, a_group_follows_until_it_commits,
           no_advice_deletes_a_topic_in_use, topics_of_one_side_are_named, history_is_not_live_traffic, only_needed_settings_are_set,
           a_test_that_ran_ahead_is_named, a_clean_dry_run_is_followed_by_a_promotion, a_source_may_hide_its_settings_and_other_groups,
           wait_shows_the_remaining_time, groups_follow_again_after_a_failover, an_early_promotion_is_taken_back])
