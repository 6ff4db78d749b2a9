"""A log's life, on one broker of Millrace and of stock Kafka:

    tests/run figures log-life [NAME ...]     all by default; `tests/run figures all --help` has the options

    compaction       MB/s and CPU of compacting twice --gb, of which 10 % live
    produce          300 records/s alone, and while three logs of --gb are compacted and half as much is deleted
    unclean-start    time to serve after SIGKILL, with 4 times --gb in active segments
    clean-start      the same after a clean stop, with twice --partitions
    memory, memory-8mb
                     what Millrace takes while it compacts 4 times --gb, with the default buffer and with 8 MB
    few-stopped-readers, many-stopped-readers
                     what Millrace takes while 12 and 1,000 consumers do not read their answers; no part of `all`

A JVM is cold at its start, so the starts have no warm-up, and their CPU includes the compilers.
"""
import random, signal, socket, string, struct, subprocess, time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.cluster import Cluster, Node, wait
from harness.loads import Bench, latency_figures, timed_bench
from harness.runner import MILLRACE_ALONE, WITH_PAGE_CACHE, Run, Workload, by_name, main
from harness.wire import FETCH, array, frame, text
from processes import Failed, begin, left
from single_broker import exchange

RECORD_BYTES = 1000
FILL = f"produce --record-size {RECORD_BYTES} --linger-ms 5 --batch-size 262144 --warm-up 0"
# A log to compact has at least so many segments, of which the last is not compacted.
SEGMENTS = 10
STOPPED_SECONDS = 15


class OneBroker(Cluster):
    """A broker that begins to compact and to delete at once, and that writes no recovery points by the clock."""

    size = 1
    settings = {"log.cleaner.backoff.ms": 100, "log.cleaner.threads": 1, "log.retention.check.interval.ms": 500,
                "log.flush.offset.checkpoint.interval.ms": 3_600_000}


class SmallBuffer(OneBroker):
    settings = OneBroker.settings | {"log.cleaner.dedupe.buffer.size": 8 << 20}


def records_of(gb: float) -> int:
    return int(gb * 1e9 / RECORD_BYTES)


def write_keyed(cluster: Cluster, topic: str, records: int) -> None:
    """Writes so many records over a tenth as many keys, in no order."""
    feeding = begin([cluster.binary, "produce", "--topic", topic, "--bootstrap-server", cluster.bootstrap,
                     "--property", "parse.key=true", "--property", "key.separator=:",
                     "--producer-property", "linger.ms=5", "--producer-property", "batch.size=262144"],
                    stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    chance = random.Random(7)
    values = ["".join(chance.choices(string.ascii_letters, k=RECORD_BYTES)).encode() for _ in range(1000)]
    for _ in range(0, records, len(values)):
        left()
        feeding.stdin.write(b"".join(b"key-%09d:%b\n" % (chance.randrange(records // 10 + 1), value) for value in values))
    feeding.stdin.close()
    if feeding.wait(left()):
        raise Failed(f"the records of {topic} could not be written")


class Log:
    """A topic of one partition that is not compacted yet. Its active segment is no part of the work."""

    def __init__(self, cluster: Cluster, topics: ExitStack, gb: float) -> None:
        segment_bytes = min(max(int(gb * 1e9 / SEGMENTS), 1 << 20), 100 << 20)
        self.broker = cluster.brokers[0]
        self.topic = topics.enter_context(cluster.topic(
            f"--partitions 1 --config segment.bytes={segment_bytes} --config min.cleanable.dirty.ratio=0.01"))
        write_keyed(cluster, self.topic, records_of(gb))
        segments = self.broker.segments(self.topic)
        self.active = max(base for _, base in segments)
        self.bytes = sum(size for (_, base), size in segments.items() if base < self.active)
        if not self.bytes:
            raise Failed("all records are in the active segment: raise --gb")

    def begin_compaction(self) -> None:
        self.broker.set(self.topic, "cleanup.policy", "compact")

    def is_compacted(self) -> bool:
        return bool(self.broker.cleaned(self.topic).get(0, -1) >= self.active)


def compaction(run: Run) -> None:
    with ExitStack() as topics:
        log = Log(run.cluster, topics, run.sizes.gb * 2)
        run.flush()
        meter = run.meter()
        log.begin_compaction()
        wait("the log is compacted", log.is_compacted)
        cost = meter.read()
        run.note(f"compacting {run.sizes.gb * 2:g} GB with {records_of(run.sizes.gb * 2) // 10:,} keys",
                 {"MB/s": log.bytes / cost.seconds / 1e6, "broker CPU a MB, ms": cost.brokers * 1e9 / log.bytes}, cost)


def produce(run: Run, share: float = 1) -> None:
    cluster, broker, gb = run.cluster, run.cluster.brokers[0], run.sizes.gb * share
    with ExitStack() as topics:
        logs = [Log(cluster, topics, gb) for _ in range(3)]
        old = topics.enter_context(cluster.topic(f"--partitions 1 --config segment.bytes={10 << 20}"))
        Bench(cluster, f"{FILL} --topic {old} --records {records_of(gb / 2)}").result()
        paced = f"produce --throughput 300 --topic {topics.enter_context(cluster.topic())}"
        result, cost = timed_bench(run, paced)
        run.note("300 records/s", latency_figures(result, cost), cost)

        def begin_work() -> None:
            for log in logs:
                log.begin_compaction()
            broker.set(old, "retention.bytes", "1000000")

        result, cost = timed_bench(run, paced, at_start=begin_work)
        name = f"the same while {3 * gb:g} GB are compacted and {gb / 2:g} GB deleted"
        run.note(name, latency_figures(result, cost), cost)
        run.remark(f"{sum(log.is_compacted() for log in logs)} of the 3 logs were compacted by the end of the {run.seconds:g} s")
        wait("the logs are compacted", lambda: all(log.is_compacted() for log in logs))


def rehearse(run: Run) -> None:
    # At 300 records/s the compilers would rest before they have optimized the code of a request.
    with run.cluster.topic() as topic:
        timed_bench(run, f"produce --throughput 5000 --topic {topic}")
    produce(run, share=0.2)


def restart(run: Run, name: str, how: signal.Signals, partitions: int) -> None:
    broker = run.cluster.brokers[0]
    broker.end(how)
    broker.start()
    run.note(name, {"until all partitions serve, s": broker.wait_serving(partitions), "broker CPU, s": broker.cpu()})


def unclean_start(run: Run) -> None:
    with run.cluster.topic() as topic:
        Bench(run.cluster, f"{FILL} --topic {topic} --records {records_of(run.sizes.gb * 4)}").result()
        # A broker does not learn of this flush, so it still checks all that it has not flushed itself.
        run.flush()
        restart(run, f"start after SIGKILL with {run.sizes.gb * 4:g} GB", signal.SIGKILL, 12)


def clean_start(run: Run) -> None:
    partitions = run.sizes.partitions * 2
    for topic in ("figures-used", "figures-empty"):
        run.cluster.create(topic, f"--partitions {run.sizes.partitions}")
    run.cluster.brokers[0].wait_serving(partitions)
    Bench(run.cluster, "produce --topic figures-used --records 20000 --record-size 100 --warm-up 0").result()
    restart(run, f"start after a clean stop with {partitions:,} partitions", signal.SIGTERM, partitions)


def memory(buffer: str, run: Run) -> None:
    broker = run.cluster.brokers[0]
    with ExitStack() as topics:
        log = Log(run.cluster, topics, run.sizes.gb * 4)
        run.flush()
        # Meanwhile the broker gives back the memory that the producer's records took.
        time.sleep(run.seconds * 2)
        before = broker.resident_mib()
        broker.forget_peak()
        log.begin_compaction()
        wait("the log is compacted", log.is_compacted)
        run.note(f"{run.sizes.gb * 4:g} GB with {records_of(run.sizes.gb * 4) // 10:,} keys, a buffer of {buffer}",
                 {"passes over the log": Path(broker.folder, "output").read_text().count("compacted a log"),
                  "memory before, MiB": before, "most memory, MiB": broker.memory()[1]})


def fetch_body(topic: str, partition_bytes: int) -> bytes:
    """Fetch 4 from the beginning, with a consumer's default of 50 MiB for the whole answer."""
    partitions = array([struct.pack(">iqi", 0, 0, partition_bytes)])
    return struct.pack(">iiiib", -1, 500, 1, 50 << 20, 0) + array([text(topic) + partitions])


def stopped_reader(port: int, body: bytes) -> socket.socket:
    """A connection that sends a Fetch request and never reads."""
    reader = socket.socket()
    # With the large packets of loopback, the kernel would take megabytes off the broker's hands.
    reader.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
    reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
    reader.connect(("127.0.0.1", port))
    reader.sendall(frame(FETCH, 4, body))
    return reader


def stopped_readers(count: int, answer_mib: int, run: Run) -> None:
    broker = run.cluster.brokers[0]
    run.cluster.create("figures-read", "--partitions 1")
    write_keyed(run.cluster, "figures-read", 60_000)
    # After a restart no record is in the broker's memory.
    broker.end()
    broker.start()
    broker.wait_serving(1)
    before = broker.memory()[0]
    broker.forget_peak()
    with ExitStack() as readers:
        for _ in range(count):
            readers.enter_context(stopped_reader(broker.port, fetch_body("figures-read", answer_mib << 20)))
        meter = run.meter()
        served = exchange(broker.port, FETCH, 4, False, fetch_body("figures-read", 1 << 20))
        cost = meter.read()
        time.sleep(STOPPED_SECONDS)
        after, most = broker.memory()
    run.note(f"{count:,} readers of {answer_mib} MiB", {
        "memory before, MiB": before, "most memory, MiB": most, f"memory after {STOPPED_SECONDS} s, MiB": after,
        "the next reader waits, s": cost.seconds, "broker CPU meanwhile, s": cost.brokers, "it gets, bytes": len(served)})


TABLE, MEMORY = "Compaction, deletion and restarts", "Memory of compaction"
WORKLOADS = [
    Workload("compaction", TABLE, compaction, rehearse, WITH_PAGE_CACHE, OneBroker),
    Workload("produce", TABLE, produce, rehearse, WITH_PAGE_CACHE, OneBroker),
    Workload("unclean-start", TABLE, unclean_start, cluster=OneBroker, is_fault=True),
    Workload("clean-start", TABLE, clean_start, cluster=OneBroker, is_fault=True),
    Workload("memory", MEMORY, partial(memory, "128 MB"), None, MILLRACE_ALONE, OneBroker, needs_new_cluster=True),
    Workload("memory-8mb", MEMORY, partial(memory, "8 MB"), None, MILLRACE_ALONE, SmallBuffer, needs_new_cluster=True),
]
STOPPED_READERS = [
    Workload(f"{name}-stopped-readers", "Stopped readers", partial(stopped_readers, count, answer_mib), None, MILLRACE_ALONE,
             OneBroker, needs_new_cluster=True) for name, count, answer_mib in (("few", 12, 50), ("many", 1000, 1))]

if __name__ == "__main__":
    main(__doc__, by_name(WORKLOADS) | {"stopped-readers": STOPPED_READERS})
