#!/usr/bin/env python3
"""What keeps a move or a swap from skipping, doubling, deleting or bringing back records and rights. With WORDs, the cases whose names contain one."""
import os, shutil, subprocess

from mirror_sites import QUIET, Site, copied, mirror_of, pass_round, run_cases, warnings
from mirrors import Mirror, consumer_of
from processes import left, until

# A topic that drops replaced records and tombstones at once.
TABLE = {"cleanup_policy": "compact", "delete_retention_ms": 1, "segment_ms": 1, "min_cleanable_dirty_ratio": 0}
BRIEFLY = ("--timeout-ms", "300")


def problems(mirror: Mirror) -> str:
    return "\n".join(mirror.do("describe")["problems"])


def delete_key(site: Site, topic: str, key: str) -> None:
    """Writes a tombstone, and waits until the cleaner has dropped that too."""
    producer = site.producer(topic, enable_idempotence=False)
    producer.produce(topic, None, key, 0)

    def is_gone() -> bool:
        producer.produce(topic, "later", "later", 0)
        return producer.flush(left()) == 0 and key not in site.keys(topic)

    until("the key is gone", is_gone)


def a_reset_here_stays_and_a_deleted_position_is_refused(old: Site, new: Site) -> None:
    old.create("reset-2", 1)
    mirror = copied(old, new, "reset", "a b c")
    for topic in ("reset", "reset-2"):
        old.position("both", topic, commit=0)
    for offset in (1, 3):
        old.position("rewound", "reset", commit=offset)
        mirror.do("wait", "--group", "rewound", "--group", "both")
    pass_round(old, new, "reset")
    new.position("rewound", "reset", commit=1)
    pass_round(old, new, "reset")
    assert new.position("rewound", "reset")[0] == 1
    old.do("groups --delete-offsets --group both --topic reset-2")
    mirror.refuses("and none at the source", "wait", "--group", "both")
    assert "Group rewound goes from offset 3 to 1" in warnings(mirror_of(old, new, "reset", user="admin"), "return", "--topic", "reset")
    mirror.stop()


def nothing_follows_from_another_history(old: Site, new: Site) -> None:
    topics = ("past", "past-over")
    for topic in topics:
        old.create(topic, 1)
        old.write(topic, "a b")
        old.position("past", topic, commit=1)
    with old.stopped():
        shutil.copytree(old.data, old.data + ".snapshot")
    for topic in topics:
        old.write(topic, "c d")
    mirror = mirror_of(old, new, "past")
    mirror.start()
    mirror.do("wait")
    mirror.do("wait", "--group", "past")
    mirror.stop()
    mirror.do("failover", "--topic", "past-over")
    with old.stopped():
        shutil.rmtree(old.data)
        os.rename(old.data + ".snapshot", old.data)
    for topic in topics:
        old.write(topic, "x y")
        old.position("past", topic, commit=4)
        old.set(topic, "retention.ms", "7700000")
    mirror.refuses("a different record at offset 2", "wait")
    mirror.start()
    pass_round(old, new, "past")
    for topic in topics:
        assert new.position("past", topic)[0] == 1 and new.keys(topic) == list("abcd") and "7700000" not in new.do(f"topics describe {topic}")
    mirror.stop()


def no_deleted_key_comes_back(old: Site, new: Site) -> None:
    mirror = copied(old, new, "tomb", "k z", **TABLE)
    mirror.stop()
    mirror.do("failover", "--topic", "tomb")
    delete_key(new, "tomb", "k")
    mirror.refuses("keys that were deleted here may stay", "return", "--topic", "tomb")
    # Neither the adoption, the gap of the failover nor a longer time here may hide the lost tombstone.
    back = mirror_of(new, old, "tomb", "topic.delete.retention.ms=99999999", user="admin")
    old.set("tomb", "delete.retention.ms", "99999999")
    back.do("demote", "--topic", "tomb")
    back.start()
    back.do("wait", "--force")
    back.refuses("is stale", "promote", "--topic", "tomb")
    mirror_of(old, new, "tomb", user="admin").refuses("would report there: tomb is stale", "demote", "--topic", "tomb")
    back.stop()


def a_swap_leaves_one_site_open(old: Site, new: Site) -> None:
    every = ("--topic", "half.*")
    old.create("half-gone", 1)
    mirror = copied(old, new, "half", "k", **TABLE | {"delete_retention_ms": 9999999})
    mirror.stop()
    back = mirror_of(new, old, "half", user="admin")
    old.do("topics --delete --topic half-gone")
    back.refuses("would report there: the source lacks topic half-gone", "demote", *every)
    new.do("topics --delete --topic half-gone")
    back.refuses("would report there: no mirror process is running", "demote", *every, *BRIEFLY)
    old.write("half", "k")
    back.do("demote", *every, "--force")
    mirror.refuses("no mirror process is running", "promote", *every, *BRIEFLY, *QUIET)
    for _ in range(2):
        assert back.do("demote", *every, "--undo") == {"topics": ["half"]}
    assert "this file has the wrong direction" in problems(back)
    old.write("half", "k")
    mirror.start()
    back.do("demote", *every)
    mirror.do("promote", *every, *QUIET)
    mirror.stop()
    back.refuses("cannot be undone", "demote", *every, "--undo")
    while min(new.values("half")) < 3:
        new.write("half", "k")
    back.start()
    back.do("wait")
    assert max(old.values("half")) == max(new.values("half"))
    back.stop()


def a_swap_puts_no_group_back(old: Site, new: Site) -> None:
    topic = ("--topic", "turn")
    mirror = copied(old, new, "turn", "a b c")
    old.position("turning", "turn", 1)
    mirror.do("wait", "--group", "turning")
    mirror.stop()
    old.position("turning", "turn", 2)
    back = mirror_of(new, old, "turn", user="admin")
    back.do("demote", *topic, "--force")
    back.start()
    new.create("turn-late", 1)
    until("the manager has done a round", lambda: "turn-late" in old.do("topics --list"))
    assert old.position("turning", "turn")[0] == 2
    mirror.start()
    mirror.do("promote", *topic, *QUIET)
    mirror.stop()
    assert new.position("turning", "turn", 3)[0] == 2
    until("the position follows the new source", lambda: old.position("turning", "turn")[0] == 3)
    back.stop()


def no_name_excuses_deleting_the_last_copy(old: Site, new: Site) -> None:
    name = "own-repartition"
    mirror = copied(old, new, name, "a b c")
    mirror.do("promote", "--topic", name, *QUIET)
    mirror.stop()
    new.delete_before(name, 2)
    back = mirror_of(new, old, name, user="admin")
    back.do("demote", "--topic", name)
    back.start()
    until("it follows", lambda: back.topic(name)["status"] == "following")
    pass_round(new, old, name)
    back.stop()
    assert old.keys(name) == list("abc")


def the_last_copy_of_old_records_stays(old: Site, new: Site) -> None:
    topic = ("--topic", "last")
    mirror = copied(old, new, "last", "a b c", "topic.retention.ms=7700000", retention_ms=-1, retention_bytes=5500000)
    assert "retention.bytes=-1" in new.do("topics describe last")
    back = mirror_of(new, old, "last", user="admin")
    back.refuses("the source's retention.ms would delete records of last", "demote", *topic)
    assert "would delete records" in warnings(back, "demote", *topic, "--force")
    back.do("demote", *topic, "--undo")
    mirror.stop()
    old.set("last", "retention.bytes", "-1")
    new.delete_before("last", 2)
    mirror = mirror_of(old, new, "last")
    assert "the oldest 2 offsets of last are only at the source" in problems(mirror)
    mirror.refuses("the oldest 2 offsets", "promote", *topic, *QUIET)
    mirror.do("promote", *topic, *QUIET, "--force")
    assert "retention.ms=-1" in new.do("topics describe last")
    mirror_of(new, old, "last", "topic.retention.ms=7700000", user="admin").refuses("the file's topic.retention.ms", "demote", *topic)
    back = mirror_of(new, old, "last", user="admin")
    back.do("demote", *topic)
    back.start()
    until("it follows", lambda: back.topic("last")["status"] == "following")
    pass_round(new, old, "last")
    back.stop()
    assert old.keys("last") == list("abc")


def two_failovers_share_no_offset(old: Site, new: Site) -> None:
    mirror = copied(old, new, "twice", "a")
    mirror.stop()
    assert mirror.do("failover", "--topic", "twice")["partitions"][0]["complete_until_ms"]
    new.write("twice", "new")
    back = mirror_of(new, old, "twice", user="admin")
    back.do("demote", "--topic", "twice")
    assert "may not have finished its first copy" in subprocess.check_output(back.line("failover", "--topic", "twice"), text=True)
    old.write("twice", "old")
    assert max(old.values("twice")) > max(new.values("twice"))


def every_stranded_record_is_counted(old: Site, new: Site) -> None:
    for topic in ("late-anew", "late-grown"):
        old.create(topic, 1)
    copied(old, new, "late", "a", max_message_bytes=1000).stop()
    mirror = mirror_of(old, new, "late", user="admin")
    mirror.do("promote", "--topic", "late.*", *QUIET)
    old.do("topics --delete --topic late-anew")
    old.create("late-anew", 1)
    old.write("late-anew", "a b")
    old.do("topics --alter --topic late-grown --partitions 2")
    old.write("late-grown", "a b c", 1)
    new.set("late", "max.message.bytes", "100000")
    new.write("late", " ".join(os.urandom(20).hex() for _ in range(300)))
    mirror.do("return", "--topic", "late")
    new.write("late", "forgotten")
    assert [row["stranded_records"] for row in mirror.do("describe")["topics"]] == [1, 2, 3]
    mirror.start()
    until("the log names it", lambda: "1 records are stranded here" in mirror.file.with_suffix(".output").read_text())
    mirror.stop()
    mirror.do("return", "--topic", "late")
    assert old.values("late") == new.values("late") and mirror.topic("late")["stranded_records"] == 0


def what_is_not_copied_is_named(old: Site, new: Site) -> None:
    mirror = copied(old, new, "named", "a")
    for site in (new, old):
        site.create("named-twice", 1)
    new.do("acls --add --deny-principal User:mirror --operation Read --group denied")
    old.position("denied", "named", commit=1)
    until("doctor names the group", lambda: "offsets of group denied" in new.doctor())
    until("doctor names the topic", lambda: "named-twice is not copied" in new.doctor())
    old.do("groups --delete --group denied")
    member = consumer_of(old.address, "staying")
    old.position("staying", "named", commit=0)
    member.subscribe(["named"])
    assert member.poll(left())
    assert "group staying still runs at the source" in warnings(mirror, "promote", "--topic", "named", *QUIET)
    member.close()
    mirror.stop()
    assert "named-twice was not part" in warnings(mirror, "failover", "--topic", "named.*")


def prefixes_in_both_directions_make_no_circle(old: Site, new: Site) -> None:
    copied(old, new, "ring", "a", "prefix=old.").stop()
    found = mirror_of(new, old, "ring", "topics=.*ring", "prefix=new.", user="admin").do("check")
    assert found["topics"] == 0 and "old.ring is skipped" in found["notes"][0], found


def no_revoked_right_comes_back(old: Site, new: Site) -> None:
    def count(site: Site) -> int:
        return sum("eve" in site.do(words) for words in ("acls --list --topic taken", "configs --describe --entity-type users"))

    rights = ("acls=true", "quotas=true")
    old.create("taken", 1)
    old.grant("eve", "Read", "--topic taken")
    old.do("configs --alter --user eve --add-config consumer_byte_rate=9000")
    mirror = mirror_of(old, new, "taken", *rights, user="admin")
    mirror.start()
    until("both are copied", lambda: count(new) == 2)
    mirror.stop()
    mirror.do("failover", "--topic", "taken")
    new.do("acls --remove --force --topic taken")
    new.do("configs --alter --user eve --delete-config consumer_byte_rate")
    mirror.start()
    for _ in range(2):
        pass_round(old, new, "taken")
    mirror.stop()
    assert count(new) == 0 and "no longer copied" in problems(mirror)
    mirror.do("demote", "--topic", "taken-.*")
    assert "no longer copied" not in problems(mirror)
    old.grant("local", "Read", "--topic taken")
    back = mirror_of(new, old, "taken", *rights, user="admin")
    assert "User:local" in warnings(back, "demote", "--topic", "taken")
    back.start()
    until("both are removed", lambda: count(old) == 0)
    back.stop()
    assert "User:local" in old.do("acls --list --topic taken")


run_cases([nothing_follows_from_another_history, a_reset_here_stays_and_a_deleted_position_is_refused, no_deleted_key_comes_back,
           a_swap_leaves_one_site_open, the_last_copy_of_old_records_stays, two_failovers_share_no_offset, every_stranded_record_is_counted,
           what_is_not_copied_is_named, prefixes_in_both_directions_make_no_circle, no_revoked_right_comes_back, a_swap_puts_no_group_back,
           no_name_excuses_deleting_the_last_copy])
