#!/usr/bin/env python3
"""The only replica loses records. Clients, backups and mirrors go on, and the loss is reported.

With WORDs, the cases whose names contain one.
"""
import json, re, shutil, signal, subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition  # type: ignore[import-not-found]

from mirror_sites import Site, copied, run_cases, send
from mirrors import millrace
from processes import begin, left, output_of, until
from single_broker import BINARY, KIT

MARGIN = 10**9


def folder_of(site: Site, topic: str) -> Path:
    return Path(site.data, f"{topic}-0")


def segments(site: Site, topic: str) -> list[Path]:
    return sorted(folder_of(site, topic).glob("*.log"))


def fill(site: Site, topic: str, words: str) -> None:
    """Writes a record of 600 kB for each word, so that each has its own segment."""
    producer = site.producer(topic)
    for word in words.split():
        producer.produce(topic, word + " " * 600_000, word, 0)
        assert producer.flush(left()) == 0


def create(site: Site, topic: str, words: str, **settings: object) -> None:
    site.create(topic, 1, segment_bytes=1 << 20, **settings)
    fill(site, topic, words)


def words(site: Site, topic: str) -> dict[int, str]:
    return {offset: value.strip() for offset, value in site.values(topic).items()}


def losses(site: Site) -> tuple[int, list[dict]]:
    done = subprocess.run([BINARY, "doctor", "--bootstrap-server", site.address, "-o", "json"], capture_output=True, check=False)
    return done.returncode, [found for found in json.loads(done.stdout)["findings"] if found["check"] == "lost-records"]


def acknowledge(site: Site, expected: str) -> None:
    """Waits until doctor names a loss, and runs the command that it prints."""
    until(f"doctor says '{expected}'", lambda: expected in str(losses(site)))
    code, [finding] = losses(site)
    assert code == 3
    [command] = finding["steps"][0]["commands"]
    output_of("sh", "-c", command.replace("millrace", BINARY, 1))
    until("the loss is acknowledged", lambda: not losses(site)[1])


@contextmanager
def killed(site: Site) -> Iterator[None]:
    site.end(signal.SIGKILL)
    yield
    site.start()
    site.wait_serving()


def take(consumer: Consumer, count: int) -> list[str]:
    found: list[str] = []
    while len(found) < count:
        if (record := consumer.poll(min(left(), 1))) is not None:
            assert not record.error(), record.error()
            found.append(record.key().decode())
    return found


def take_from_queue(site: Site, name: str, count: int = 1) -> list[str]:
    return output_of(KIT + "/run-class", "org.apache.kafka.tools.consumer.ConsoleShareConsumer", "--bootstrap-server", site.address,
                     "--topic", name, "--group", name, "--max-messages", str(count), seconds=60).split()


def clients_skip_a_lost_end(site: Site, _: Site) -> None:
    create(site, "end", "a b")
    with site.stopped():
        pass
    fill(site, "end", "c")
    producer = site.producer("end")
    send(producer, "end", "d")
    consumer = Consumer({"bootstrap.servers": site.address, "group.id": "live", "auto.offset.reset": "error"})
    consumer.assign([TopicPartition("end", 0, 0)])
    assert take(consumer, 4) == ["a", "b", "c", "d"]
    output = Path(site.folder, "java")
    with output.open("w") as out:
        java = begin([KIT + "/run-class", "org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", site.address,
                      "--topic", "end", "--partition", "0", "--offset", "3", "--max-messages", "2",
                      "--command-property", "auto.offset.reset=none"], stdout=out)
    until("the Java consumer has read", lambda: "d" in output.read_text())
    site.position("inside", "end", commit=3)
    with site.stopped():
        last = segments(site, "end")[-1]
        content = last.read_bytes()
        last.unlink()
    send(producer, "end", "e")
    assert take(consumer, 1) == ["e"]
    consumer.close()
    assert java.wait(left()) == 0 and output.read_text().split() == ["d", "e"], output.read_text()
    assert site.do("consume end --group inside --max-messages 1").split() == ["e"]
    assert words(site, "end") == {0: "a", 1: "b", 5: "e"}
    with site.stopped():
        last.write_bytes(content)
    assert words(site, "end") == {0: "a", 1: "b", 2: "c", 3: "d", 5: "e"}
    acknowledge(site, "offsets 2 to 3 of end-0")


def a_crash_adds_a_margin_only_to_a_loss(site: Site, _: Site) -> None:
    for topic in ("whole", "short", "gone"):
        create(site, topic, "a b")
    site.do("queue create short")
    with site.stopped():
        pass
    for topic in ("whole", "short", "gone"):
        fill(site, topic, "c")
    producer = site.producer("short")
    send(producer, "short", "d")
    with killed(site):
        for segment in segments(site, "short")[1:]:
            segment.unlink()
        shutil.rmtree(folder_of(site, "gone"))
    send(producer, "short", "new")
    for topic in ("whole", "gone"):
        site.write(topic, "new")
    assert words(site, "whole") == {0: "a", 1: "b", 2: "c", 3: "new"}
    for topic, expected in (("short", ["a", "new"]), ("gone", ["new"])):
        found = words(site, topic)
        assert list(found.values()) == expected and max(found) > MARGIN, found
    assert take_from_queue(site, "short", 2) == ["a", "new"]
    assert "whole" not in str(losses(site))
    acknowledge(site, "of gone-0, and perhaps later ones")


def an_older_copy_leaves_later_segments_readable(site: Site, _: Site) -> None:
    site.create("laid", 1, segment_bytes=1 << 20)
    site.write("laid", "a")
    copy = Path(site.folder, "copy")
    with site.stopped():
        shutil.copytree(site.data, copy)
    fill(site, "laid", "b c d")
    with site.stopped():
        # The copy of a running broker may end within a batch.
        first = segments(site, "laid")[0]
        beginning = first.read_bytes()[:(copy / first.relative_to(site.data)).stat().st_size + 1000]
        shutil.copytree(copy, site.data, dirs_exist_ok=True)
        first.write_bytes(beginning)
    site.write("laid", "e")
    assert words(site, "laid") == {0: "a", 2: "c", 3: "d", 5: "e"}
    acknowledge(site, "offsets 1 to 1 of laid-0")
    with site.stopped():
        pass
    assert list(words(site, "laid")) == [0, 2, 3, 5] and not losses(site)[1] and "damaged-data" not in site.doctor()


def continue_after_one_abort(producer: Producer, topic: str, word: str) -> None:
    """Expects that the open transaction cannot write, aborts it, and commits the word in the next transaction."""
    producer.produce(topic, b"refused")
    try:
        producer.commit_transaction(left())
        raise AssertionError("a producer has continued after its records were lost")
    except KafkaException as error:
        assert error.args[0].txn_requires_abort(), error
    producer.abort_transaction(left())
    producer.begin_transaction()
    send(producer, topic, word)
    producer.commit_transaction(left())


def a_transaction_that_has_lost_all_its_records_cannot_continue(site: Site, _: Site) -> None:
    create(site, "half", "a b")
    producer = site.producer("half", transactional_id="half")
    producer.begin_transaction()
    send(producer, "half", "c")
    with site.stopped():
        segments(site, "half")[-1].unlink()
    continue_after_one_abort(producer, "half", "d")
    until("only whole transactions are read", lambda: list(words(site, "half").values()) == ["a", "d"])
    acknowledge(site, "offsets 1 to 2 of half-0")


def a_transaction_without_its_marker_is_aborted(site: Site, _: Site) -> None:
    create(site, "txn", "a")
    producer = site.producer("txn", transactional_id="lost")
    producer.begin_transaction()
    send(producer, "txn", "b")
    fill(site, "txn", "c")
    producer.commit_transaction(left())
    until("the marker is written", lambda: len(words(site, "txn")) == 3)
    with site.stopped():
        segments(site, "txn")[-1].unlink()
    # The producer cannot know whether its records are whole, so its next transaction fails once.
    producer.begin_transaction()
    continue_after_one_abort(producer, "txn", "d")
    until("only committed records are read", lambda: list(words(site, "txn").values()) == ["a", "d"])
    assert "offsets 1 to 1 of txn-0: a transaction" in str(losses(site))
    acknowledge(site, "offsets 2 to 3 of txn-0")


def coordinators_load_without_their_records(site: Site, _: Site) -> None:
    site.do("queue create work --partitions 1")

    def use_all(word: str) -> None:
        producer = site.producer("work", transactional_id="worker")
        producer.begin_transaction()
        send(producer, "work", word)
        producer.commit_transaction(left())
        site.position("workers", "work", commit=1)
        assert site.position("workers", "work")[0] == 1
        assert take_from_queue(site, "work")
        output_of(BINARY, "schemas", "register", word, "-", "--bootstrap-server", site.address, stdin='"string"')
        assert word in site.do("schemas list")

    use_all("first")
    for loses_folder in (False, True):
        with site.stopped():
            for topic in ("__consumer_offsets", "__transaction_state", "__share_group_state", "_schemas"):
                shutil.rmtree(folder_of(site, topic)) if loses_folder else segments(site, topic)[-1].unlink()
        use_all("next")
        acknowledge(site, "of __transaction_state-0")


def a_tier_keeps_its_records(site: Site, _: Site) -> None:
    def wait_for_upload(base: int) -> None:
        until("the local segments are deleted", lambda: int(segments(site, "tiered")[0].stem) >= base)

    create(site, "tiered", "a b c", remote_storage_enable="true", local_retention_bytes=1)
    wait_for_upload(2)
    site.set("tiered", "local.retention.bytes", "-2")
    fill(site, "tiered", "d")
    until("the tier has the third record", lambda: re.search(r":2\b", site.do("get-offsets --topic tiered --time latest-tiered")))
    with site.stopped():
        shutil.rmtree(folder_of(site, "tiered"))
    fill(site, "tiered", "e f")
    site.set("tiered", "local.retention.bytes", "1")
    wait_for_upload(6)
    assert words(site, "tiered") == {0: "a", 1: "b", 2: "c", 5: "e", 6: "f"}
    acknowledge(site, "offsets 3 to 3 of tiered-0")


def backups_and_mirrors_report_a_loss(old: Site, new: Site) -> None:
    mirror = copied(old, new, "saved", "a", segment_bytes=1 << 20)
    fill(old, "saved", "b c")
    mirror.do("wait")
    backup = f"backup {old.folder}/backups --topic saved --keep 1"
    old.do(backup)
    with old.stopped():
        segments(old, "saved")[-1].unlink()
    old.write("saved", "d")
    assert "lost committed records (offsets 2 to 2 of saved-0)" in millrace(old.address, backup, status=1)
    mirror.do("wait")
    assert words(new, "saved") == {0: "a", 1: "b", 2: "c", 4: "d"}
    assert "the source has lost committed records of partition 0" in str(mirror.do("describe")["problems"])
    mirror.stop()
    acknowledge(old, "offsets 2 to 2 of saved-0")
    assert "Deleted 1 old" in old.do(backup)
    for snapshot, expected in ((1, {0: "a", 1: "b", 2: "c"}), (3, {0: "a", 1: "b", 4: "d"})):
        old.do(f"restore {old.folder}/backups --snapshot {snapshot} --topic saved --rename saved=back{snapshot}")
        assert words(old, f"back{snapshot}") == expected


run_cases([clients_skip_a_lost_end, a_crash_adds_a_margin_only_to_a_loss, an_older_copy_leaves_later_segments_readable,
           a_transaction_that_has_lost_all_its_records_cannot_continue, a_transaction_without_its_marker_is_aborted,
           coordinators_load_without_their_records, a_tier_keeps_its_records, backups_and_mirrors_report_a_loss])
