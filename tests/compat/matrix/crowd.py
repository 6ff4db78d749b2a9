"""How often a rolling restart fails a write of kafka-go. One writer draws too few lots to compare two systems."""
import math, os, pathlib, time

from brokers import Cluster, until
from processes import begin

NAME = "crowd"
RECORDED = pathlib.Path(os.path.realpath(__file__)).with_name("kafka-crowd.txt")
WRITERS = 200
# Seconds from one stop to the next, on both systems. A writer learns of a stop within two refreshes of 6 s.
PACE = 16


def failed_writes(cluster: Cluster, driver: list[str]) -> int:
    """Restarts each broker once, and counts the calls that failed meanwhile."""
    cluster.create([NAME])
    lines = pathlib.Path(cluster.folder, NAME + ".lines")
    with lines.open("w") as out:
        writers = begin([*driver, NAME, cluster.bootstrap, NAME, NAME, str(WRITERS)], stdout=out)
    until("all writers have written", lambda: "ready" in lines.read_text())
    for node in cluster.nodes.values():
        next_stop = time.monotonic() + PACE
        node.end()
        node.start()
        cluster.wait_in_sync()
        time.sleep(max(0, next_stop - time.monotonic()))
    if writers.poll() is not None:
        raise ChildProcessError(f"the writers have ended: see {lines}")
    writers.kill()
    return sum(line.startswith("failed") for line in lines.read_text().splitlines())


def play(cluster: Cluster, driver: list[str]) -> bool:
    """Records Kafka's count, or compares Millrace's with it. Prints the result."""
    failed = failed_writes(cluster, driver)
    if cluster.system == "kafka":
        RECORDED.write_text(f"{failed}\n")
    on_kafka = int(RECORDED.read_text())
    # Three standard deviations of the difference between two counts of equally rare events.
    is_as_good = failed <= on_kafka + 3 * math.sqrt(2 * on_kafka)
    print(f"test {NAME} ({failed} writes of {WRITERS} writers failed, {on_kafka} on Kafka) ... "
          f"{'ok' if is_as_good else 'FAILED'}", flush=True)
    return is_as_good
