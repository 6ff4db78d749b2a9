"""Producing, consuming, many partitions, starts, memory and failover, on three brokers of Millrace and of stock Kafka:

    tests/run figures beside-kafka [NAME ...]     all by default; `tests/run figures all --help` has the options

    start         from empty directories until every broker lists all three
    light         300 records/s of 1 KiB. Neither system is short of CPU, so this is the fair load for latency
    steady        5,000 records/s
    end-to-end    the same, until a consumer has the record
    small-records 300,000 records/s of 100 bytes, from the producers of the floods
    flood-1k      2 producers as fast as they can, with a linger of 5 ms and batches of 256 KiB
    flood-100b    the same with records of 100 bytes
    flood-long    flood-1k for five times as long, so that the disk must take what the page cache has taken
    read          2 consumers read --gb / 2 from the beginning, again and again; the page cache has all of it
    producers     records with a batch each: 1,000 and 2,000 a second from 1 producer, 2,000 from 100. Millrace alone
    partitions    --partitions are created, get 1,000 and 5,000 records/s with a batch each, are left idle and deleted
    connections   --connections that have asked one question and stay idle
    read-after-failover
                  2 consumers read --gb once, after a broker was killed. Its partitions are then led by former followers
    stop, stop-controller, kill, kill-controller
                  the leader of a partition gets SIGSTOP or SIGKILL under 1,000 records/s. The producer gives a
                  request 500 ms and tries again after 20 ms. A record that is lost or read twice fails the workload

Topics have 12 partitions and three replicas, of which two must be in sync. The load is `millrace bench` with
idempotent producers and acks=all. At a rate, latency counts from the moment at which a record was due.
"""
import signal, socket, struct, time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.cluster import Cluster, Node, new_topic_name, wait
from harness.cost import Meter
from harness.loads import Bench, latency_figures, timed_bench
from harness.runner import MILLRACE_ALONE, WITH_PAGE_CACHE, Run, Workload, by_name, main
from harness.wire import API_VERSIONS, PRODUCE, RETRIABLE, array, frame, one_record, text
from processes import Failed
from single_broker import Answer

FLOOD = "produce --producers 2 --linger-ms 5 --batch-size 262144"
# A batch of this size takes one record, and then the producer goes on to the next partition.
A_BATCH_EACH = "--batch-size 1"
# In a failover: how long the load runs before the fault and in all, and how long the fault outlasts the election.
FAULT_AFTER_SECONDS, FAULT_LOAD_SECONDS, FAULT_HELD_SECONDS = 1.5, 5, 2
IMPATIENT_MS = 500


def start(run: Run) -> None:
    run.note("empty start", {"until three brokers answer, s": run.cluster.start_seconds,
                             "memory of all brokers, MiB": run.cluster.resident_mib()})


def paced(name: str, words: str, run: Run, length: float = 1) -> None:
    with run.cluster.topic() as topic:
        result, cost = timed_bench(run, f"{words} --topic {topic}", run.seconds * length)
        run.note(name, latency_figures(result, cost) | {"memory of all brokers, MiB": run.cluster.resident_mib()}, cost)


def light(run: Run) -> None:
    # It runs longer, so that its p99 has enough records.
    paced("light", "produce --throughput 300", run, length=3)


def steady(run: Run) -> None:
    paced("steady", "produce --throughput 5000", run)


def end_to_end(run: Run) -> None:
    paced("end to end", "e2e --throughput 5000", run)


def small_records(run: Run) -> None:
    paced("small records", f"{FLOOD} --record-size 100 --throughput 300000", run)


def flood(name: str, record_bytes: int, run: Run, length: float = 1) -> None:
    with run.cluster.topic() as topic:
        result, cost = timed_bench(run, f"{FLOOD} --record-size {record_bytes} --topic {topic}", run.seconds * length)
        run.note(name, {"records/s": result["records_per_second"], **latency_figures(result, cost),
                        "CPU of the load program, cores": result["client_cores"]}, cost)


def read(run: Run) -> None:
    with run.cluster.topic() as topic:
        Bench(run.cluster, f"{FLOOD} --topic {topic} --warm-up 0 --records {int(run.sizes.gb / 2 * 1e9 / 1024)}").result()
        result, cost = timed_bench(run, f"consume --consumers 2 --topic {topic}")
        rate = result["megabytes_per_second"]
        run.note("read", {"MB/s": rate, "broker CPU, cores": cost.cores, "broker CPU a MB, µs": cost.cores * 1e6 / rate}, cost)


def read_after_failover(run: Run) -> None:
    cluster, controller = run.cluster, run.cluster.controller()
    victim = next(node for node in cluster.nodes if node != controller)
    with cluster.topic() as topic:
        Bench(cluster, f"{FLOOD} --topic {topic} --warm-up 0 --records {int(run.sizes.gb * 1e9 / 1024)}").result()
        run.flush()
        cluster.nodes[victim].end(signal.SIGKILL)

        def has_new_leaders(broker: Node) -> bool:
            leaders = {partition.leader for partition in broker.metadata(topic)[1].values()}
            return bool(leaders) and leaders <= set(cluster.nodes) - {victim}

        others = {node: broker for node, broker in cluster.nodes.items() if node != victim}
        wait("other brokers lead", lambda: all(map(has_new_leaders, others.values())))
        server = f"127.0.0.1:{cluster.nodes[controller].port}"
        result = Bench(cluster, f"consume --consumers 2 --topic {topic} --bootstrap-server {server}").result()
        run.note("read once after a failover", {"MB/s": result["megabytes_per_second"]})
        cluster.heal()


def producers(run: Run) -> None:
    for name, rate, count in (("1 producer", 1000, 1), ("1 producer", 2000, 1), ("100 producers", 2000, 100)):
        paced(f"{rate:,} records/s from {name}", f"produce --throughput {rate} --producers {count} {A_BATCH_EACH}", run)


def rehearse_records(run: Run) -> None:
    """Every shape of producing and consuming. The floods are short, since they have few requests and fill the disk."""
    with run.cluster.topic() as topic:
        for words in (f"{FLOOD} --record-size 100", FLOOD):
            Bench(run.cluster, f"{words} --topic {topic} --warm-up 0 --records {int(run.seconds * 20_000)}").result()
        for words in ("produce --throughput 300", "produce --throughput 5000", "e2e --throughput 5000"):
            timed_bench(run, f"{words} --topic {topic}")
        timed_bench(run, f"consume --consumers 2 --topic {topic}", run.seconds / 2)


def write_to_each_partition(cluster: Cluster, topic: str) -> None:
    """Returns when every partition has acknowledged a record, with acks=all."""
    batch = one_record()
    missing = {index: partition.leader for (_, index), partition in cluster.brokers[0].metadata(topic)[1].items()}

    def write() -> bool:
        with ExitStack() as stack:
            streams = []
            for leader in set(missing.values()):
                batches = [struct.pack(">i", index) + batch for index in missing if missing[index] == leader]
                body = text(None) + struct.pack(">hi", -1, 120_000) + array([text(topic) + array(batches)])
                connection = stack.enter_context(socket.create_connection(("127.0.0.1", cluster.nodes[leader].port), 150))
                connection.sendall(frame(PRODUCE, 3, body))
                streams.append(stack.enter_context(connection.makefile("rb")))
            for stream in streams:
                answer = Answer(stream.read(int.from_bytes(stream.read(4), "big")))
                answer.take("i"), answer.take("i"), answer.text()
                for _ in answer.items():
                    index, error, _, _ = answer.take("i"), answer.take("h"), answer.take("q"), answer.take("q")
                    if not error:
                        del missing[index]
                    elif error not in RETRIABLE:
                        raise Failed(f"partition {index} answered its first record with error {error}")
        return not missing

    wait("every partition has a record", write)


def many_partitions(run: Run, count: int) -> None:
    name, cluster, topic = f"{count:,} partitions", run.cluster, new_topic_name()
    run.flush()
    meter = run.meter()
    cluster.create(topic, f"--partitions {count}")
    listed = time.monotonic() - meter.began
    write_to_each_partition(cluster, topic)
    cost = meter.read()
    run.note(f"{name} are created", {"until every broker lists them, s": listed,
                                     "until each has acknowledged a record, s": cost.seconds, "broker CPU, s": cost.brokers}, cost)
    for rate in (1000, 5000):
        result, cost = timed_bench(run, f"produce --throughput {rate} {A_BATCH_EACH} --topic {topic}")
        run.note(f"{rate:,} records/s over {name}", latency_figures(result, cost), cost)
    # A time without load would make compilers seem to rest in a warm-up.
    if run.write:
        idle(run, f"{name} without load")
    meter = run.meter()
    unlisted, cost = cluster.delete(topic), meter.read()
    run.note(f"{name} are deleted", {"until no broker lists them, s": unlisted,
                                     "broker CPU until their folders are gone, s": cost.brokers}, cost)


def partitions(run: Run) -> None:
    many_partitions(run, run.sizes.partitions)


def rehearse_partitions(run: Run) -> None:
    many_partitions(run, max(run.sizes.partitions // 5, 1))


def idle(run: Run, name: str) -> None:
    run.flush()
    meter = run.meter()
    time.sleep(run.seconds)
    cost = meter.read()
    run.note(name, {"broker CPU, cores": cost.cores, "memory of all brokers, MiB": run.cluster.resident_mib()}, cost)


def connections(run: Run) -> None:
    with ExitStack() as stack:
        for number in range(run.sizes.connections):
            broker = run.cluster.brokers[number % run.cluster.size]
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", broker.port), 30))
            connection.sendall(frame(API_VERSIONS, 0))
            if not connection.recv(1 << 16):
                raise Failed(f"a broker closed connection {number} without an answer")
        idle(run, f"{run.sizes.connections:,} idle connections")


def failover(how: signal.Signals, is_controller: bool, run: Run) -> None:
    cluster, controller = run.cluster, run.cluster.controller()
    victim = next(node for node in cluster.nodes if (node == controller) == is_controller)
    others = {node: broker for node, broker in cluster.nodes.items() if node != victim}
    topic = new_topic_name()
    cluster.create(topic, "--replica-assignment " + ":".join(map(str, [victim, *others])))
    client = Path(cluster.folder, "impatient.properties")
    client.write_text(f"request.timeout.ms={IMPATIENT_MS}\n")

    def has_new_leader(broker: Node) -> bool:
        return any(partition.leader in others for partition in broker.metadata(topic)[1].values())

    run.flush()
    bench = Bench(cluster, f"e2e --topic {topic} --throughput 1000 --warm-up {FAULT_AFTER_SECONDS / 2} --duration "
                  f"{FAULT_LOAD_SECONDS} --request-timeout-ms {IMPATIENT_MS} --command-config {client}")
    time.sleep(FAULT_AFTER_SECONDS)
    if cluster.controller() != controller or any(map(has_new_leader, others.values())):
        raise Failed("the controller or the leader changed before the fault: measure on an idle machine")
    meter, began = Meter(others.values()), time.monotonic()
    cluster.nodes[victim].process.send_signal(how)
    wait("another broker leads", lambda: any(map(has_new_leader, others.values())))
    elected = time.monotonic() - began
    time.sleep(FAULT_HELD_SECONDS)
    cost = meter.read()
    cluster.nodes[victim].process.send_signal(signal.SIGCONT)
    result = bench.result()
    if result["read_twice"]:
        raise Failed(f"{result['read_twice']} records were read twice")
    name = ("killed" if how == signal.SIGKILL else "stopped") + (", and it was the controller" if is_controller else "")
    run.note(name, {"until a broker names a new leader, s": elected,
                    "longest wait for an acknowledgement, s": result["ack_latency_ms"]["max"] / 1000,
                    "CPU of the other brokers, cores": cost.cores}, cost)


RECORDS, STARTS = "Producing and consuming", "Starts and memory"
# The floods come after the rates, because a disk is busy for a while after a flood.
WORKLOADS = [
    Workload("start", STARTS, start, needs_new_cluster=True),
    Workload("light", RECORDS, light, rehearse_records, WITH_PAGE_CACHE),
    Workload("steady", RECORDS, steady, rehearse_records, WITH_PAGE_CACHE),
    Workload("end-to-end", RECORDS, end_to_end, rehearse_records, WITH_PAGE_CACHE),
    Workload("small-records", RECORDS, small_records, rehearse_records, WITH_PAGE_CACHE),
    Workload("producers", "The cost of a batch", producers, rehearse_records, MILLRACE_ALONE),
    Workload("connections", STARTS, connections, rehearse_records),
    Workload("partitions", "Many partitions", partitions, rehearse_partitions, WITH_PAGE_CACHE),
    Workload("flood-1k", RECORDS, partial(flood, "flood, 1 KiB", 1024), rehearse_records, WITH_PAGE_CACHE),
    Workload("flood-100b", RECORDS, partial(flood, "flood, 100 B", 100), rehearse_records, WITH_PAGE_CACHE),
    Workload("read", RECORDS, read, rehearse_records, WITH_PAGE_CACHE),
    Workload("flood-long", RECORDS, partial(flood, "long flood, 1 KiB", 1024, length=5), rehearse_records, WITH_PAGE_CACHE),
    Workload("read-after-failover", RECORDS, read_after_failover, rehearse_records, is_fault=True),
    *(Workload(verb + "-controller" * is_controller, "Failover", partial(failover, how, is_controller),
               rehearse_records, is_fault=True)
      for verb, how in (("stop", signal.SIGSTOP), ("kill", signal.SIGKILL)) for is_controller in (False, True)),
]

if __name__ == "__main__":
    main(__doc__, by_name(WORKLOADS))
