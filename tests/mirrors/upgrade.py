#!/usr/bin/env python3
"""A mirror and a swap that an older version has begun go on with this one.

    tests/run mirrors upgrade OLDER     OLDER is the binary of release 0.5.0
"""
import sys

from mirror_sites import QUIET, Site, mirror_of, pass_round, run_cases
from mirrors import Mirror
from processes import until
from single_broker import BINARY

if not sys.argv[1:]:
    sys.exit(__doc__)
OLDER = sys.argv.pop(1)


def older(mirror: Mirror) -> Mirror:
    mirror.binary = OLDER
    return mirror


def a_running_mirror_is_upgraded_one_process_at_a_time(old: Site, new: Site) -> None:
    old.create("kept", 2)
    old.write("kept", "a b c")
    for group in ("follows", "moved"):
        old.position(group, "kept", commit=1)
    mirror = older(mirror_of(old, new, "kept"))
    mirror.start()
    mirror.do("wait")
    mirror.do("wait", "--group", "follows", "--group", "moved")
    new.position("moved", "kept", commit=2)
    pass_round(old, new, "kept")
    mirror.binary = BINARY
    assert mirror.do("promote", "--topic", "kept", "--dry-run", *QUIET)["is_ready"]
    mirror.start()
    until("both versions run", lambda: mirror.do("describe")["processes"] == 2)
    for partition in range(2):
        old.write("kept", "d", partition)
    mirror.do("wait")
    mirror.kill_oldest()
    old.write("kept", "e")
    for group in ("follows", "moved"):
        old.position(group, "kept", commit=4)
    mirror.do("promote", "--topic", "kept", *QUIET)
    mirror.stop()
    assert new.values("kept") == old.values("kept") and [new.position(group, "kept")[0] for group in ("follows", "moved")] == [4, 2]
    assert older(mirror).topic("kept")["status"] == "promoted"


def an_erasure_under_the_older_version_is_found(old: Site, new: Site) -> None:
    old.create("erased", 1)
    old.write("erased", "a secret")
    mirror = older(mirror_of(old, new, "erased"))
    mirror.start()
    mirror.do("wait")
    old.do("erase --topic erased --key secret --yes")
    mirror.stop()
    mirror.binary = BINARY
    mirror.refuses("keys were erased at the source", "promote", "--topic", "erased", *QUIET)
    [risk] = mirror.do("failover", "--topic", "erased")["risks"]
    assert "no mirror process has recorded" in risk["problem"], risk


def a_swap_is_finished_or_called_off(old: Site, new: Site) -> None:
    topic = ("--topic", "turn")
    old.create("turn", 1)
    old.write("turn", "a b")
    mirror = older(mirror_of(old, new, "turn"))
    mirror.start()
    mirror.do("wait")
    back = mirror_of(new, old, "turn", user="admin")
    older(back).do("demote", *topic)
    back.binary = BINARY
    back.do("demote", *topic, "--undo")
    old.write("turn", "c")
    # The source's mirror still runs the older version.
    back.do("demote", *topic)
    mirror.binary = BINARY
    mirror.do("promote", *topic, *QUIET)
    mirror.stop()
    new.write("turn", "d")
    back.start()
    back.do("wait")
    back.stop()
    assert old.keys("turn") == new.keys("turn") == list("abcd")


run_cases([a_running_mirror_is_upgraded_one_process_at_a_time, an_erasure_under_the_older_version_is_found, a_swap_is_finished_or_called_off])
