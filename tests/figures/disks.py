"""Loads that show how the writer uses a disk, on three brokers. They matter most on emulated network disks:

    tests/run figures disks [NAME ...] --slow-disks fs=ext4     all by default; `tests/run figures all --help` has the options

    light            300 records/s on 12 partitions, each record in a batch of its own
    busy             50 MB/s on 12 partitions, with a linger of 5 ms
    steady-many      5,000 records/s on --partitions, each record in a batch of its own
    keyed-many       the same with 20 MB/s in records of 5,000 bytes
    flood-16k, flood-16k-many
                     2 producers as fast as they can, with Java's batches of 16 KiB, on 12 partitions and on --partitions
    flood-256k       the same with batches of 256 KiB on 12 partitions
    metadata         a setting of a topic is changed 200 times, one change after the other
    restart          a broker is killed after keyed-many has filled its journal, and is started with an empty page cache

Other records have 1 KiB. With the default of --seconds, each load on many partitions fills three files of the journal, so that
it meets their checkpoints. A load fails if it does not hold its rate, or if an ISR of Millrace shrinks.
Kafka and the older Millrace get a remark instead, and their figures are shown.
"""
import os, re, signal, statistics, struct, time, urllib.request
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from beside_kafka import A_BATCH_EACH, FLOOD, write_to_each_partition
from harness import slow_disks
from harness.cluster import Cluster, System, wait
from harness.loads import latency_figures, timed_bench
from harness.runner import Run, Workload, by_name, main
from harness.wire import INCREMENTAL_ALTER_CONFIGS, array, text
from processes import Failed, free_port
from single_broker import Answer, exchange

JAVA_FLOOD = "produce --producers 2 --linger-ms 5 --batch-size 16384"
# A load holds its rate if it reaches this share of it.
HELD_SHARE = 0.95
# The first batches of a partition create its folder and get its journal key.
FIRST_WRITES = 3
METADATA_CHANGES = 200


@dataclass(frozen=True)
class Load:
    name: str
    words: str
    # Records a second; 0 for as many as the cluster takes.
    rate: int = 0
    has_many_partitions: bool = False
    # In multiples of --seconds.
    length: float = 1


KEYED_MANY = Load("keyed-many", f"produce {A_BATCH_EACH} --record-size 5000", rate=4000, has_many_partitions=True, length=5)
LOADS = [
    Load("light", f"produce {A_BATCH_EACH}", rate=300, length=2),
    Load("busy", FLOOD, rate=50_000),
    Load("steady-many", f"produce {A_BATCH_EACH}", rate=5000, has_many_partitions=True, length=16),
    KEYED_MANY,
    Load("flood-16k", JAVA_FLOOD),
    Load("flood-16k-many", JAVA_FLOOD, has_many_partitions=True, length=3),
    Load("flood-256k", FLOOD),
]


class Watched(Cluster):
    """Brokers with a listener for their metrics, if they are Millrace's."""

    def __init__(self, system: System, folder: str) -> None:
        self.metrics_ports = {node: free_port() for node in range(1, self.size + 1) if system.product == "millrace"}
        # Kafka and the older Millrace are only there for comparison.
        self.is_peer = system.product != "millrace" or bool(system.binary)
        super().__init__(system, folder)

    def settings_of(self, node: int) -> dict[str, object]:
        return {"millrace.http.listener": f"127.0.0.1:{self.metrics_ports[node]}"} if self.metrics_ports else {}

    def isr_shrinks(self) -> float:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        pages = [opener.open(f"http://127.0.0.1:{port}/metrics").read().decode() for port in self.metrics_ports.values()]
        return sum(float(re.findall(r"^millrace_isr_shrinks_total\S* (\S+)$", page, re.M)[0]) for page in pages)


def disk_sample() -> tuple[float, dict[str, float]] | None:
    return (time.monotonic(), slow_disks.counters()) if slow_disks.MOUNTED else None


def disk_figures(first: tuple[float, dict[str, float]] | None) -> dict[str, float]:
    """What an average emulated disk has done since the first sample."""
    if not first or not (last := disk_sample()):
        return {}
    rates = {name: (count - first[1][name]) / (last[0] - first[0]) for name, count in last[1].items()}
    return {"IOPS of a disk": rates["writes"] + rates["reads"], "flushes of a disk a second": rates["flushes"],
            "round trips in a row a second": rates["serial"], "MB a second to a disk": rates["written_bytes"] / 1e6}


def measure(load: Load, run: Run) -> None:
    cluster = run.cluster
    assert isinstance(cluster, Watched)
    with cluster.topic(f"--partitions {run.sizes.partitions if load.has_many_partitions else 12}") as topic:
        for _ in range(FIRST_WRITES):
            write_to_each_partition(cluster, topic)
        shrinks, samples = cluster.isr_shrinks(), []
        words = f"{load.words} --topic {topic}" + (f" --throughput {load.rate}" if load.rate else "")
        result, cost = timed_bench(run, words, run.seconds * load.length, at_start=lambda: samples.append(disk_sample()))
        disks = disk_figures(samples[0])
        has_shrunk = cluster.isr_shrinks() > shrinks
    rate = result["records_per_second"]
    if has_shrunk or rate < load.rate * HELD_SHARE:
        problem = "an ISR has shrunk" if has_shrunk else f"it reached only {rate:,.0f} records/s"
        if not cluster.is_peer:
            raise Failed(problem)
        run.remark(f"{load.name} does not count, since {problem}")
    flood = {"records/s": rate, "broker CPU a record, µs": cost.cores * 1e6 / rate}
    run.note(load.name, (latency_figures(result, cost) if load.rate else flood) | disks, cost)


def change_retention(run: Run, topic: str, days: int) -> float:
    """Returns the milliseconds until the change was answered."""
    topic_type, operation_set, validate_only = struct.pack(">b", 2), struct.pack(">b", 0), struct.pack(">?", False)
    change = text("retention.ms") + operation_set + text(str(days * 86_400_000))
    body = array([topic_type + text(topic) + array([change])]) + validate_only
    began = time.monotonic()
    answer = Answer(exchange(run.cluster.brokers[0].port, INCREMENTAL_ALTER_CONFIGS, 0, False, body))
    _, _, error = answer.take("i"), answer.take("i"), answer.take("h")
    if error:
        raise Failed(f"a change of a setting got error {error}")
    return (time.monotonic() - began) * 1000


def metadata(run: Run) -> None:
    with run.cluster.topic() as topic:
        run.flush()
        times = [change_retention(run, topic, 1 + number) for number in range(METADATA_CHANGES)]
        run.note("metadata", {"p50, ms": statistics.median(times), "p99, ms": statistics.quantiles(times, n=100)[-1]})


def drop_from_cache(folder: Path) -> None:
    os.sync()
    for path in filter(Path.is_file, folder.rglob("*")):
        with path.open() as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def restart(run: Run) -> None:
    cluster, controller = run.cluster, run.cluster.controller()
    victim = next(broker for node, broker in cluster.nodes.items() if node != controller)
    with cluster.topic(f"--partitions {run.sizes.partitions}") as topic:
        timed_bench(run, f"{KEYED_MANY.words} --topic {topic} --throughput {KEYED_MANY.rate}", run.seconds * 3)
        victim.end(signal.SIGKILL)
        journal = sum(file.stat().st_size for file in Path(victim.data).glob("millrace.journal.*"))
        wait("the broker has left the cluster", lambda: cluster.nodes[controller].metadata(topic)[0] < cluster.size)
        drop_from_cache(Path(victim.data))
        began = time.monotonic()
        cluster.heal()
        run.note("restart", {"until all replicas are in sync, s": time.monotonic() - began, "journal, MiB": journal / 2**20})


def rehearse(run: Run) -> None:
    with run.cluster.topic("--partitions 100") as topic:
        for words in (f"produce {A_BATCH_EACH} --throughput 5000", f"{JAVA_FLOOD} --throughput 20000"):
            timed_bench(run, f"{words} --topic {topic}")


TABLE = "Writing to disks"
WORKLOADS = [
    *(Workload(load.name, TABLE, partial(measure, load), rehearse, cluster=Watched) for load in LOADS),
    Workload("metadata", TABLE, metadata, metadata, cluster=Watched),
    Workload("restart", TABLE, restart, rehearse, cluster=Watched, is_fault=True),
]

if __name__ == "__main__":
    main(__doc__, by_name(WORKLOADS))
