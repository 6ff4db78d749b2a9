"""Tiers, on three brokers of Millrace and a store on loopback that takes 50 ms for each request:

    tests/run figures tier [NAME ...]     all by default; `tests/run figures all --help` has the options

    upload        CPU and MB/s of uploading twice --gb
    cold-read     one reader of those records: its first record after a start of the broker, and its MB/s
    steady        5,000 records/s to a tiered topic: alone, beside 100 cold readers, and while the store is stopped.
                  Each phase takes twice --seconds, and has its turn twice. Readers and store stand for other machines,
                  so they get only the CPU that brokers and producer leave
    moderate      the same with 1,000 records/s, which leaves two cores some room
    new-replica   the time until a new replica is in sync, with --tier-gib 10 in its tier

It needs --tier-gib and 4 GB more of disk in TMPDIR. For a short look: --gb 0.2 --tier-gib 1 --seconds 2.
"""
import json, os, signal, socket, struct, sys, time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from threading import Event

from harness.cluster import Cluster, Node, System, wait
from harness.loads import Bench, latency_figures, timed_bench
from harness.runner import MILLRACE_ALONE, Run, Workload, by_name, main
from harness.wire import FETCH, array, frame, text
from processes import Failed, begin, free_port, left
from stores import send

DELAY_SECONDS = 0.05
COLD = "figures-cold"
RECORD_BYTES = 4096
READERS = 100
# A paced reader takes so many bytes each second, in one fetch.
PACED_BYTES = 512 << 10


class TieredCluster(Cluster):
    """Brokers with a store. The topic COLD has one partition, whose only replica is on broker 1."""

    def __init__(self, system: System, folder: str) -> None:
        self.store_port = free_port()
        self.store = begin([sys.executable, Path(__file__).parent / "harness/slow_store.py", str(self.store_port),
                            f"{folder}/store", str(DELAY_SECONDS)])
        options = {"endpoint": f"http://127.0.0.1:{self.store_port}", "access_key_id": "figures", "secret_access_key": "figures"}
        self.settings = {"remote.log.storage.system.enable": "true", "millrace.remote.url": "s3://figures/tiers",
                         "remote.log.manager.task.interval.ms": 500, "log.retention.check.interval.ms": 500,
                         **{f"millrace.remote.option.{name}": value for name, value in options.items()}}
        super().__init__(system, folder)
        self.create(COLD, f"--replica-assignment 1 --config segment.bytes={64 << 20} --config min.insync.replicas=1")
        self.owner = self.nodes[1]
        self.records = 0

    def fill(self, size: float) -> None:
        """Writes to COLD until it has so many bytes of values."""
        if (records := int(size / RECORD_BYTES) - self.records) > 0:
            Bench(self, f"produce --topic {COLD} --records {records} --record-size {RECORD_BYTES} --linger-ms 5 "
                        "--batch-size 262144 --warm-up 0").result()
            self.records += records

    def make_cold(self, size: float) -> None:
        """Waits until COLD has so many bytes in its tier, and none on a disk."""
        self.owner.set(COLD, "remote.storage.enable", "true")
        self.owner.set(COLD, "local.retention.ms", "1000")
        self.fill(size)
        wait("all records are only in the tier", lambda: not self.owner.log_bytes(COLD))

    def served_mb(self) -> float:
        return int(send(self.store_port, "GET", "/served", {}, b"")[1]) / 1e6


def tiered(run: Run) -> TieredCluster:
    assert isinstance(run.cluster, TieredCluster)
    return run.cluster


def upload(run: Run) -> None:
    cluster = tiered(run)
    cluster.fill(run.sizes.gb * 2e9)
    segments = cluster.owner.segments(COLD)
    active = max(base for _, base in segments)
    megabytes = sum(size for (_, base), size in segments.items() if base < active) / 1e6
    if not megabytes:
        raise Failed("all records are in the active segment: raise --gb")
    run.flush()
    meter = run.meter()
    cluster.owner.set(COLD, "remote.storage.enable", "true")
    while not cluster.command(f"get-offsets --topic {COLD} --time latest-tiered").strip().endswith(f":{active - 1}"):
        time.sleep(min(left(), 0.2))
    cost = meter.read()
    run.note(f"uploading {run.sizes.gb * 2:g} GB of one partition",
             {"MB/s": megabytes / cost.seconds, "broker CPU a MB, ms": cost.brokers * 1e3 / megabytes}, cost)


class Reader:
    """Fetches COLD in order, over one connection."""

    def __init__(self, broker: Node, offset: int, fetch_bytes: int) -> None:
        self.connection = socket.create_connection(("127.0.0.1", broker.port), 60)
        self.offset, self.fetch_bytes = offset, fetch_bytes
        self.answer = memoryview(bytearray(fetch_bytes + (1 << 20)))
        self.stream = self.connection.makefile("rb")

    def fetch(self) -> int:
        """Returns the bytes of the batches that came."""
        partitions = array([struct.pack(">iqi", 0, self.offset, self.fetch_bytes)])
        self.connection.sendall(frame(FETCH, 4, struct.pack(">iiiib", -1, 500, 1, 50 << 20, 0) + array([text(COLD) + partitions])))
        size = int.from_bytes(self.stream.read(4), "big")
        self.stream.readinto(self.answer[:size])
        at = 22 + len(COLD)
        error, end, _, _, length = struct.unpack_from(">hqqii", self.answer, at)
        if error:
            raise Failed(f"a cold reader got the error {error}")
        at += 26
        while at + 27 <= size:
            base, batch_bytes, last_delta = struct.unpack_from(">qi11xi", self.answer, at)
            at += 12 + batch_bytes
            if at <= size:
                self.offset = (base + last_delta + 1) % end
        return int(max(length, 0))


def cold_read(run: Run) -> None:
    cluster = tiered(run)
    cluster.make_cold(run.sizes.gb * 2e9)
    # After a start nothing is in the cache.
    cluster.owner.end()
    cluster.heal()
    wait("the leader serves", lambda: cluster.command(f"get-offsets --topic {COLD}").strip())
    run.flush()
    reader = Reader(cluster.owner, 0, 1 << 20)
    began = time.monotonic()
    wait("the first record", reader.fetch)
    first = time.monotonic() - began
    meter = run.meter()
    result = Bench(cluster, f"consume --topic {COLD}").result()
    cost = meter.read()
    run.note("one cold reader", {"first record, ms": first * 1e3, "MB/s": result["megabytes_per_second"],
                                 "broker CPU a MB, ms": cost.brokers * 1e9 / result["bytes"]}, cost)


def give_way(thread: int) -> None:
    """Lets a thread, and those that it starts, run only on idle cores. 0 is the calling one."""
    os.sched_setscheduler(thread, os.SCHED_IDLE, os.sched_param(0))


@contextmanager
def cold_readers(cluster: TieredCluster, is_paced: bool, rates: list[float]) -> Iterator[None]:
    """READERS readers, spread evenly over COLD. Their MB/s together is added to `rates`."""
    stop = Event()

    def read(number: int) -> int:
        give_way(0)
        reader = Reader(cluster.owner, cluster.records * number // READERS, PACED_BYTES if is_paced else 1 << 20)
        due, total = time.monotonic() + number / READERS, 0
        while not stop.wait(max(due - time.monotonic(), 0)):
            fetched = reader.fetch()
            total += fetched
            due += fetched / PACED_BYTES * is_paced
        return total

    began = time.monotonic()
    with ThreadPoolExecutor(READERS) as pool:
        totals = pool.map(read, range(READERS))
        try:
            yield
        finally:
            stop.set()
        rates.append(sum(totals) / (time.monotonic() - began) / 1e6)


@contextmanager
def stopped_store(cluster: TieredCluster, rates: list[float]) -> Iterator[None]:
    cluster.store.send_signal(signal.SIGSTOP)
    try:
        with cold_readers(cluster, True, rates):
            yield
    finally:
        cluster.store.send_signal(signal.SIGCONT)


def steady(records_a_second: int, run: Run) -> None:
    cluster = tiered(run)
    cluster.make_cold(run.sizes.gb * 2e9)
    for thread in os.listdir(f"/proc/{cluster.store.pid}/task"):
        with suppress(ProcessLookupError):
            give_way(int(thread))
    phases: dict[str, Callable[[list[float]], AbstractContextManager[None]]] = {
        "alone": lambda _: nullcontext(),
        f"beside {READERS} cold readers of 0.5 MB/s": partial(cold_readers, cluster, True),
        "while the store is stopped and they wait": partial(stopped_store, cluster),
        f"beside {READERS} cold readers without a pause": partial(cold_readers, cluster, False),
    }
    with cluster.topic(f"--partitions 12 --config remote.storage.enable=true --config segment.bytes={4 << 20}") as topic:
        for name, phase in [*phases.items()] * 2:
            rates: list[float] = []
            run.flush()
            with phase(rates):
                result, cost = timed_bench(run, f"produce --throughput {records_a_second} --topic {topic}", run.seconds * 2)
            run.note(f"{records_a_second:,} records/s, {name}", latency_figures(result, cost) | {"cold MB/s": rate for rate in rates}, cost)


def new_replica(run: Run) -> None:
    cluster = tiered(run)
    cluster.make_cold(run.sizes.tier_gib * 2**30)
    plan = Path(cluster.folder, "plan.json")
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": COLD, "partition": 0, "replicas": [1, 2]}]}))
    served = cluster.served_mb()
    began = time.monotonic()
    cluster.command(f"reassign-partitions --execute --reassignment-json-file {plan}")
    wait("the new replica is in sync", lambda: 2 in cluster.owner.metadata(COLD)[1][COLD, 0].in_sync)
    run.note(f"a new replica of {cluster.records * RECORD_BYTES / 2**30:.3g} GiB", {
        "until it is in sync, s": time.monotonic() - began, "read from the store, MB": cluster.served_mb() - served})


WORKLOADS = [Workload(name, "Tiers", measure, None, MILLRACE_ALONE, TieredCluster) for name, measure in (
    ("upload", upload), ("cold-read", cold_read), ("steady", partial(steady, 5000)),
    ("moderate", partial(steady, 1000)), ("new-replica", new_replica))]

if __name__ == "__main__":
    main(__doc__, by_name(WORKLOADS))
