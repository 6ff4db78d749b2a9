"""Looks for cliffs: shapes of load in which Millrace is behind a warm Kafka of the same durability.

    tests/run figures sweep [NAME ...] --rounds 3     all by default; `tests/run figures all --help` has the options

A name is that of a shape in harness/shapes.py. Each shape runs with Java's client and with librdkafka, at its size and at ten
times its size, on three brokers that acknowledge from the page cache. Beside it a quiet client writes 100 records a second
to another topic. The figures are the shape's rate, the brokers' CPU for one of its records, and the quiet client's p99.
That p99 is compared only where a rate or a quota gives both systems the same load.
Consumers that catch up have fetch.max.wait.ms=10, since each pass ends with a wait. Only catch-up-min-bytes keeps the default.
A shape can send a JVM down paths that the warm-up has missed. If compilers work during a measurement, that shape gets
a warm-up of its own, and is measured again. A cold Kafka is slower, but can seem to take less CPU: its clients send fewer requests.

The last table has the rows in which Millrace does worst. A row is *behind* if Millrace's median is more than a tenth worse
than Kafka's. Such a workload gets five more rounds. If it is still behind then, the exit status is 1.
librdkafka comes from confluent-kafka, which `tests/run compat` installs; MILLRACE_TEST_PYTHON names another Python that has it.
"""
import math, os, sys, threading, time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from certificates import make_certificate
from harness.book import Book, worst_rows
from harness.cluster import Cluster, Listener, System, new_topic_name
from harness.cost import Cost, warm_up
from harness.loads import Bench, Program, timed_bench
from harness.runner import Run, Workload, fetch_kafka, main
from harness.shapes import JAVA, LIBRDKAFKA, LIMITED, RENAMED, SHAPES, Shape
from processes import TOP, Failed, free_port, left, output_of
from single_broker import KIT
from slow_link import open_slow_link

TABLE = "Sweep"
EQUAL_DURABILITY = ("kafka", "millrace-page-cache")
QUIET = "produce --throughput 100 --record-size 100 --topic quiet"
ROUND_TRIP_SECONDS = 0.05
QUOTA_BYTES = 2_000_000
FILLED_BYTES = 100_000_000
SMALL_RECORD_BYTES, SMALL_BUFFER_BYTES = 100, 1_000_000
LARGE_MESSAGES = {"max.message.bytes": 8_000_000}
# The warm-up runs these, which have the requests of all others.
REHEARSED = ("small-records", "transactions", "topic-lz4", "produce-tls", "catch-up", "many-groups", "consumer-protocol", "queue")
# And these with librdkafka, at their large size. It sends other versions, and many more requests.
REHEARSED_LARGE = ("single-records", "many-groups")
# Seconds after which the warm-up for one workload begins no further pass.
OWN_WARM_UP_SECONDS = 8
CACHE = os.environ.get("MILLRACE_TEST_CACHE", os.path.expanduser("~/.cache/millrace-tests"))
PYTHON = os.environ.get("MILLRACE_TEST_PYTHON", f"{CACHE}/venv/bin/python")


class Swept(Cluster):
    """Three brokers in three racks, with a listener for TLS, and one behind a slow link."""

    def __init__(self, system: System, folder: str) -> None:
        os.makedirs(folder)
        self.certificate, key = make_certificate(Path(folder), "node", "/CN=node")
        self.settings = {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,DISTANT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "ssl.keystore.type": "PEM", "ssl.keystore.location": key,
            "group.consumer.min.heartbeat.interval.ms": 500, "group.consumer.heartbeat.interval.ms": 500,
            "group.share.min.heartbeat.interval.ms": 500, "group.share.heartbeat.interval.ms": 500,
            "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
            # A new client may take the quota of all samples at once, which would outlast a measurement.
            "quota.window.num": 2}
        self.bootstraps: dict[str, str] = {}
        super().__init__(system, folder)
        self.bootstraps["PLAINTEXT"] = self.bootstrap
        self.create("quiet", "--partitions 3")
        quotas = f"producer_byte_rate={QUOTA_BYTES},consumer_byte_rate={QUOTA_BYTES}"
        self.command(f"configs --alter --entity-type clients --entity-name {LIMITED} --add-config {quotas}")

    def more_listeners(self) -> list[Listener]:
        secure = free_port()
        distant = Listener("DISTANT", free_port(), free_port())
        open_slow_link(distant.advertised_port, distant.port, ROUND_TRIP_SECONDS)
        listeners = [Listener("SSL", secure, secure), distant]
        self.bootstraps |= {listener.name: f"127.0.0.1:{listener.advertised_port}" for listener in listeners}
        return listeners

    def settings_of(self, node: int) -> dict[str, object]:
        return {"broker.rack": f"rack-{node}"}

    def connection(self, listener: str, client: str) -> dict[str, object]:
        """The settings with which a client reaches a listener."""
        if listener != "SSL":
            return {"bootstrap.servers": self.bootstraps[listener]}
        trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": self.certificate} if client == JAVA else {"ssl.ca.location": self.certificate}
        return {"bootstrap.servers": self.bootstraps[listener], "security.protocol": "SSL", **trust}


@cache
def program_of(cluster: Cluster, client: str) -> Program:
    if client != JAVA:
        return Program([PYTHON, "-P", TOP + "/tests/figures/harness/librdkafka_load.py"])
    environment = dict(os.environ, KAFKA_LOG4J_OPTS="-Dlog4j2.level=OFF", KAFKA_HEAP_OPTS="-Xms3G -Xmx3G",
                       KAFKA_JVM_PERFORMANCE_OPTS="-XX:+UseSerialGC -XX:-UseDynamicNumberOfCompilerThreads")
    return Program([KIT + "/run-class", TOP + "/tests/figures/SweepLoad.java"], environment)


def topic_options(shape: Shape) -> str:
    settings = {**LARGE_MESSAGES, **shape.topic}
    return f"--partitions {shape.partitions}" + "".join(f" --config {name}={value}" for name, value in settings.items())


@cache
def filled_topic(cluster: Cluster, options: str, record_bytes: int) -> str:
    """A topic with FILLED_BYTES, which stays for the next shapes."""
    topic = new_topic_name()
    cluster.create(topic, options)
    Bench(cluster, f"produce --topic {topic} --warm-up 0 --record-size {record_bytes} --records {FILLED_BYTES // record_bytes}").result()
    return topic


@contextmanager
def topic_for(cluster: Cluster, shape: Shape) -> Iterator[str]:
    if shape.producers:
        with cluster.topic(topic_options(shape)) as topic:
            yield topic
    else:
        yield filled_topic(cluster, topic_options(shape), shape.record_bytes)


@contextmanager
def kept_cold(files: list[Path]) -> Iterator[None]:
    """Drops the pages of these files from the page cache ten times a second."""
    is_over = threading.Event()

    def drop() -> None:
        while not is_over.wait(0.1):
            for path in files:
                with suppress(FileNotFoundError), path.open() as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    threading.Thread(target=drop).start()
    try:
        yield
    finally:
        is_over.set()


def load_options(cluster: Swept, shape: Shape, client: str, topic: str) -> list[str]:
    def prefixed(prefix: str, settings: Mapping[str, object]) -> dict[str, object]:
        names = {} if client == JAVA else RENAMED
        own = {**cluster.connection(shape.listener, client), **settings}
        return {f"{prefix}.{names.get(name, name)}": value for name, value in own.items()}

    # The two clients have other defaults for these.
    producer = {"acks": "all", "enable.idempotence": "true", **shape.producer}
    if client == JAVA and shape.record_bytes <= SMALL_RECORD_BYTES:
        # Full buffers of 32 MiB hold so many objects that the client's garbage collector would decide the rate.
        producer["buffer.memory"] = SMALL_BUFFER_BYTES
    consumer = {"auto.offset.reset": "earliest", "enable.auto.commit": "false", "isolation.level": "read_uncommitted", **shape.consumer}
    if not shape.producers:
        # Otherwise the rate counts pauses of the client: at the end of each pass, and whenever librdkafka's queue is full.
        consumer = {"fetch.max.wait.ms": 10, **({} if client == JAVA else {"fetch.queue.backoff.ms": 10}), **consumer}
    fields = ("producers", "consumers", "record_bytes", "partitions", "rate", "transaction_records", "reading")
    options = {"topic": topic, "filled": 0 if shape.producers else FILLED_BYTES // shape.record_bytes,
               **{name: getattr(shape, name) for name in fields}, **prefixed("producer", producer), **prefixed("consumer", consumer)}
    return [f"{name}={value}" for name, value in options.items()]


def run_load(shape: Shape, client: str, run: Run) -> tuple[dict[str, float], Cost]:
    """Runs a shape beside the quiet client, and returns the figures."""
    cluster = run.cluster
    assert isinstance(cluster, Swept)
    program = program_of(cluster, client)

    def count() -> dict[str, float]:
        if (counted := program.ask("count"))["failed"]:
            raise Failed("a client has failed; its reason is on standard error")
        return counted

    with topic_for(cluster, shape) as topic:
        files = [file for broker in cluster.brokers for file in Path(broker.data).glob(f"{topic}-*/*.log")] if shape.is_cold else []
        run.flush()
        counts = []
        program.ask("begin", *load_options(cluster, shape, client, topic))
        try:
            while left() and count()["busy"] < (shape.consumers or shape.producers):
                time.sleep(0.05)
            with kept_cold(files):
                # A sync of the disk would wait for the load.
                quiet, cost = timed_bench(replace(run, write=None), QUIET, run.seconds * shape.length,
                                          at_start=lambda: counts.append(count()))
            counts.append(count())
        finally:
            program.ask("end")
    before, after = counts
    rate = (after["records"] - before["records"]) / (after["seconds"] - before["seconds"])
    # A rate above the offered one only shows that the clients had fallen behind before.
    figures = {"records/s": min(rate, shape.offered_rate()),
               "broker CPU a record, µs": cost.cores * 1e6 / max(rate, 1)}
    if shape.offered_rate() < math.inf or LIMITED in (shape.producer.get("client.id"), shape.consumer.get("client.id")):
        figures["quiet p99, ms"] = quiet["latency_ms"]["p99"]
    return figures, cost


def measure(shape: Shape, client: str, run: Run) -> None:
    figures, cost = run_load(shape, client, run)
    if not cost.is_warm:
        warm_up(partial(run_load, shape, client, run.rehearsal()), OWN_WARM_UP_SECONDS)
        figures, cost = run_load(shape, client, run)
    run.note(title(shape, client), figures, cost)


def title(shape: Shape, client: str) -> str:
    return f"{shape.name}, {client}, {shape.grows} {shape.size():,}"


def rehearse(run: Run) -> None:
    for shape in SHAPES:
        if shape.name in REHEARSED:
            run_load(shape, JAVA, run)
        if shape.name in REHEARSED_LARGE:
            run_load(shape.large(), LIBRDKAFKA, run)


def prepare() -> None:
    fetch_kafka()
    try:
        output_of(PYTHON, "-c", "import confluent_kafka")
    except (Failed, OSError):
        sys.exit(f"{PYTHON} lacks confluent-kafka: run `tests/run compat` once, or set MILLRACE_TEST_PYTHON")


def is_behind(workload: str, book: Book) -> bool:
    return worst_rows([entry for entry in book.entries if entry.get("workload") == workload], "millrace-page-cache")[1] > 0


def workloads(shape: Shape) -> list[Workload]:
    return [Workload(title(sized, client), TABLE, partial(measure, sized, client), rehearse, EQUAL_DURABILITY, Swept, prepare=prepare,
                     is_doubtful=partial(is_behind, title(sized, client)))
            for client in shape.clients for sized in (shape, shape.large())]


def conclude(book: Book) -> bool:
    """Prints the worst rows. Returns whether none is behind."""
    table, behind = worst_rows(book.entries, "millrace-page-cache")
    print(f"\n## The worst rows\n\n{table}")
    return not behind


if __name__ == "__main__":
    main(__doc__, {shape.name: workloads(shape) for shape in SHAPES}, conclude)
