"""The erasure of a key in a large log with an index, on one broker of Millrace:

    tests/run figures erasure [--gb 10]       `tests/run figures all --help` has the other options

The topic has twelve partitions, and the key is in four closed segments. The first figures are the time of `millrace erase`,
from its start until the order is complete, and the time to copy those segments and to sync the copies. The others are the
latency of 300 records/s to the same topic: alone, and while such keys are erased one after the other.
It needs 1.2 times --gb of disk in TMPDIR.
"""
import os, shutil, sys, threading, time
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from harness.cluster import Cluster, wait
from harness.loads import latency_figures, timed_bench
from harness.runner import MILLRACE_ALONE, Run, Workload, by_name, main
from log_life import records_of, write_keyed
from processes import Failed, left, output_of

TOPIC = "figures-erased"
PARTITIONS = 12
# The log is written in so many rounds. Before each but the first, the keys get a record.
ROUNDS = 5
# A partition has about so many segments, or more of 100 MiB.
SEGMENTS = 10
# The first key is erased alone, and the others under load.
KEYS = [f"erased-{number:03}" for number in range(200)]


class OneBroker(Cluster):
    size = 1


def logs(cluster: Cluster) -> list[list[Path]]:
    """The segments of each partition, the active one last."""
    return [sorted(folder.glob("*.log")) for folder in Path(cluster.brokers[0].data).glob(f"{TOPIC}-*")]


def fill(cluster: Cluster, gb: float) -> set[Path]:
    """Writes the log, waits for its indexes, and returns the segments with the first key."""
    segment_bytes = min(max(int(gb * 1e9 / PARTITIONS / SEGMENTS), 1 << 20), 100 << 20)
    cluster.create(TOPIC, f"--partitions {PARTITIONS} --config millrace.key.index=true --config segment.bytes={segment_bytes}")
    holders = set()
    write_keyed(cluster, TOPIC, records_of(gb / ROUNDS))
    for _ in range(ROUNDS - 1):
        output_of(cluster.binary, "produce", "--topic", TOPIC, "--bootstrap-server", cluster.bootstrap,
                  "--property", "parse.key=true", stdin="".join(f"{key}\tsecret\n" for key in KEYS))
        holders |= {path for log in logs(cluster) for path in log[-2:] if holds_at_end(path)}
        write_keyed(cluster, TOPIC, records_of(gb / ROUNDS))
    wait("the closed segments have indexes", lambda: all(
        path.with_suffix(".keyindex").exists() for log in logs(cluster) for path in log[:-1]))
    return holders


def holds_at_end(segment: Path) -> bool:
    with segment.open("rb") as file:
        file.seek(max(segment.stat().st_size - (64 << 10), 0))
        return KEYS[0].encode() in file.read()


def copy_seconds(segments: set[Path], folder: str) -> float:
    began = time.monotonic()
    for segment in segments:
        with segment.open("rb") as source, open(f"{folder}/{segment.name}", "wb") as copy:
            shutil.copyfileobj(source, copy, 1 << 20)
            copy.flush()
            os.fsync(copy.fileno())
    return time.monotonic() - began


def erase(cluster: Cluster, key: str) -> None:
    cluster.command(f"erase --topic {TOPIC} --key {key} --yes --wait {int(left())}")


def alone(run: Run, holders: set[Path]) -> None:
    inodes = {path: path.stat().st_ino for log in logs(run.cluster) for path in log}
    megabytes = sum(path.stat().st_size for path in holders) / 1e6
    run.flush()
    copying = copy_seconds(holders, run.cluster.folder)
    meter = run.meter()
    erase(run.cluster, KEYS[0])
    cost = meter.read()
    if not holders or any(KEYS[0].encode() in path.read_bytes() for path in holders):
        raise Failed("the key was in no segment, or is still there")
    rewritten = sum(path.stat().st_ino != inode for path, inode in inodes.items())
    run.note(f"a key in {run.sizes.gb:g} GB", {
        "segments that hold it": len(holders), "their size, MB": megabytes, "segments rewritten": rewritten,
        "copying them, s": copying, "erasing, s": cost.seconds, "broker CPU, s": cost.brokers}, cost)


def under_load(run: Run) -> None:
    paced = f"produce --throughput 300 --topic {TOPIC}"
    result, cost = timed_bench(run, paced)
    run.note("300 records/s", latency_figures(result, cost), cost)
    is_over = threading.Event()

    def keep_erasing() -> int:
        for erased, key in enumerate(KEYS[1:]):
            if is_over.is_set():
                return erased
            erase(run.cluster, key)
        raise Failed("the keys ran out: raise --gb, or lower --seconds")

    erasing: list[Future[int]] = []
    with ThreadPoolExecutor(1) as pool:
        try:
            result, cost = timed_bench(run, paced, at_start=lambda: erasing.append(pool.submit(keep_erasing)))
        finally:
            is_over.set()
    run.note("the same while keys are erased", latency_figures(result, cost), cost)
    run.remark(f"{erasing[0].result()} keys were erased in those {run.seconds:g} s, or begun")


def erasure(run: Run) -> None:
    alone(run, fill(run.cluster, run.sizes.gb))
    under_load(run)


if __name__ == "__main__":
    # Later options replace these defaults.
    sys.argv[1:1] = ["--gb", "10"]
    main(__doc__, by_name([Workload("erasure", "Erasure", erasure, None, MILLRACE_ALONE, OneBroker)]))
