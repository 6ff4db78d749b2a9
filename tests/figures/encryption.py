"""What encryption at rest costs, on three brokers of Millrace:

    tests/run figures encryption [NAME ...]     both by default; `tests/run figures all --help` has the options

    plain, encrypted   the brokers' CPU for a flood of twice --gb into three replicas, and for reading that from files

Each has a cluster of its own, and takes about 20 s a round. With --rounds 2 they take turns.
"""
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

from harness.cluster import Cluster, System
from harness.loads import Bench, timed_bench
from harness.runner import MILLRACE_ALONE, Run, Workload, by_name, main
from processes import Failed

RECORD_BYTES = 1024
FLOOD = f"produce --producers 2 --linger-ms 5 --batch-size 262144 --record-size {RECORD_BYTES} --warm-up 0"
# After this time no batch is left in a broker's memory.
TAIL_SECONDS = 3
# The first byte of an encrypted segment.
MARK = b"\x89"


class Encrypted(Cluster):
    """Brokers with a master key."""

    def __init__(self, system: System, folder: str) -> None:
        super().__init__(replace(system, is_encrypted=True), folder)


def check_files(cluster: Cluster, topic: str) -> None:
    """Fails unless the segments have the form that the figures are named after."""
    forms = set()
    for segment in Path(cluster.brokers[0].data).glob(f"{topic}-*/*.log"):
        with segment.open("rb") as file:
            forms.add(file.read(1) == MARK)
    if forms != {isinstance(cluster, Encrypted)}:
        raise Failed("the segments are not encrypted as the settings say")


def measure(name: str, run: Run) -> None:
    records = max(int(run.sizes.gb * 2e9 / RECORD_BYTES), 1)
    with run.cluster.topic() as topic:
        # A process is slower while it gets its memory.
        Bench(run.cluster, f"{FLOOD} --topic {topic} --records {records // 5 + 1}").result()
        run.flush()
        meter = run.meter()
        result, cost = Bench(run.cluster, f"{FLOOD} --topic {topic} --records {records}").result(), meter.read()
        run.note(f"flood, {name}", {"MB/s": result["megabytes_per_second"],
                                    "broker CPU a GB, s": cost.brokers * 1e9 / result["bytes"]}, cost)
        check_files(run.cluster, topic)
        time.sleep(TAIL_SECONDS)
        result, cost = timed_bench(run, f"consume --consumers 2 --topic {topic}")
        rate = result["megabytes_per_second"]
        run.note(f"reading from files, {name}", {"MB/s": rate, "broker CPU a GB, s": cost.cores * 1000 / rate}, cost)


WORKLOADS = [Workload(name, "Encryption at rest", partial(measure, name), systems=MILLRACE_ALONE, cluster=cluster)
             for name, cluster in (("plain", Cluster), ("encrypted", Encrypted))]

if __name__ == "__main__":
    main(__doc__, by_name(WORKLOADS))
