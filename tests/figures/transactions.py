"""Transactions on three brokers of Millrace and of stock Kafka:

    tests/run figures transactions [NAME ...]     both by default; `tests/run figures all --help` has the options

    transactions         one Java producer with default settings commits transactions of 1, 100 and 10,000 records of
                         100 bytes, dealt in turn to 1 and 50 partitions. "commit" is the time of commitTransaction
                         after a flush; "whole" is the time from beginTransaction on
    open-transactions    what --ids with an open transaction each add to the memory of all brokers. Millrace alone,
                         since the size of a JVM follows its heap settings

Topics have three replicas, of which two must be in sync. The warm-up waits for the producer's compilers too.
"""
import itertools, os, socket, struct
from concurrent.futures import ThreadPoolExecutor
from functools import cache

from harness.cluster import Cluster, Node
from harness.loads import Program
from harness.runner import MILLRACE_ALONE, Run, Workload, by_name, fetch_kafka, main
from harness.wire import ADD_PARTITIONS_TO_TXN, FIND_COORDINATOR, INIT_PRODUCER_ID, PRODUCE, RETRIABLE, frame, one_record, text
from processes import TOP, Failed, left
from single_broker import KIT

SHAPES = list(itertools.product((1, 100, 10_000), (1, 50)))
CLIENTS = 16


@cache
def producer_of(cluster: Cluster) -> Program:
    """The producer, which has made the topic `figures` and committed once."""
    # A warning for each retry would take the producer's time. A failure still ends it with an exception.
    environment = dict(os.environ, KAFKA_LOG4J_OPTS="-Dlog4j2.level=OFF",
                       KAFKA_JVM_PERFORMANCE_OPTS="-XX:+UseSerialGC -XX:-UseDynamicNumberOfCompilerThreads")
    producer = Program([KIT + "/run-class", TOP + "/tests/figures/TransactionFigures.java", cluster.bootstrap], environment)
    producer.ask(1, 1, 0.001)
    return producer


def commit_each_shape(run: Run) -> None:
    for records, partitions in SHAPES:
        result, cost = producer_of(run.cluster).measure(run, records, partitions, run.seconds / 2)
        latencies = {f"{span} {rank}, ms": result[f"{span}_{rank}_ms"] for span in ("commit", "whole") for rank in ("p50", "p99")}
        run.note(f"{records:,} record{'s' * (records > 1)}, {partitions} partition{'s' * (partitions > 1)}",
                 {"commits/s": result["commits_per_s"], **latencies,
                  "broker CPU a transaction, ms": cost.brokers * 1000 / result["commits"]}, cost)


class Client:
    """Opens transactions by plain requests: ten thousand producers do not fit in one JVM."""

    def __init__(self, brokers: list[Node]) -> None:
        sockets = [socket.create_connection(("127.0.0.1", broker.port), 30) for broker in brokers]
        self.streams = itertools.cycle([connection.makefile("rwb") for connection in sockets])
        self.stream = next(self.streams)

    def ask(self, key: int, version: int, body: bytes, error_at: int) -> bytes:
        """Asks the brokers in turn until one answers without an error."""
        while True:
            left()
            self.stream.write(frame(key, version, body))
            self.stream.flush()
            answer = self.stream.read(int.from_bytes(self.stream.read(4), "big"))[4:]
            error = struct.unpack_from(">h", answer, error_at)[0]
            if not error:
                return answer
            if error not in RETRIABLE:
                raise Failed(f"API {key} answered with error {error}")
            self.stream = next(self.streams)

    def open_transactions(self, numbers: range) -> None:
        """FindCoordinator; then InitProducerId, AddPartitionsToTxn and Produce for each id."""
        self.ask(FIND_COORDINATOR, 1, text("any") + b"\1", 4)
        for number in numbers:
            name = text(f"transaction-figures-{number}")
            partition = struct.pack(">i", 1) + text("open") + struct.pack(">ii", 1, number % 50)
            producer = self.ask(INIT_PRODUCER_ID, 1, name + struct.pack(">i", 900_000), 4)[6:]
            self.ask(ADD_PARTITIONS_TO_TXN, 1, name + producer + partition, -2)
            records = partition + one_record(producer)
            self.ask(PRODUCE, 3, name + struct.pack(">hi", -1, 30_000) + records, len(partition))


def open_transactions(run: Run) -> None:
    run.cluster.create("open", "--partitions 50")
    before = run.cluster.resident_mib()
    clients = [Client(run.cluster.brokers) for _ in range(CLIENTS)]
    shares = [range(first, run.sizes.ids, CLIENTS) for first in range(CLIENTS)]
    with ThreadPoolExecutor(CLIENTS) as threads:
        list(threads.map(Client.open_transactions, clients, shares))
    run.note(f"{run.sizes.ids:,} open transactions", {"added to all brokers, MiB": run.cluster.resident_mib() - before})


WORKLOADS = [
    Workload("transactions", "Transactions", commit_each_shape, commit_each_shape, prepare=fetch_kafka),
    Workload("open-transactions", "Memory of groups and transactions", open_transactions, systems=MILLRACE_ALONE,
             needs_new_cluster=True),
]

if __name__ == "__main__":
    main(__doc__, by_name(WORKLOADS))
