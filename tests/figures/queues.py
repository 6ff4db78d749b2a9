"""Share groups on three brokers of Millrace and of stock Kafka:

    tests/run figures queues [NAME ...]     all by default; `tests/run figures all --help` has the options

    drain          8 workers accept a backlog of --gb in 12 partitions, up to 500 records a fetch, until the last has come.
                   Five groups do so in turn. A record that is missing or comes twice fails the workload
    commit         a worker accepts one record and waits until that is confirmed, as commitSync does; before that, a
                   producer sends one record after the other with acks=all. The state is not on the partition's leader
    first-record   from the start of a new group's worker until it has a record
    first-tasks    from the first heartbeat of a new streams group's member until it has tasks, by raw requests. Both
                   systems delay the first assignment by 3 s
    kill-worker, kill-state, kill-leader
                   a worker has ten records, and a second waits. SIGKILL goes to the first, to the broker with the
                   partition's state, or to its leader, until the second has the records. After kill-state the first
                   releases them, and its answer is awaited too. No killed broker is controller or group coordinator
    idle-queues    what 10,000 share partitions whose workers have left add to the memory of all brokers, and what is
                   written for them. Millrace alone, since the size of a JVM follows its heap settings

Records have 1 KiB, and the backlog has batches of 16 KiB, as from Java's producer. Topics have three replicas, of which
two must be in sync. The load is the program in queue_load/, which needs Go. Its client is franz-go, which needs no
warm-up, with the times of Java's client: a fetch waits 500 ms, and a retry 100 ms.
"""
import itertools, time
from collections.abc import Callable
from dataclasses import replace
from functools import cache, partial

from harness.cluster import Cluster, new_topic_name
from harness.cost import process_seconds
from harness.loads import Bench, Program, go_program
from harness.runner import MILLRACE_ALONE, WITH_PAGE_CACHE, Run, Workload, by_name, main
from processes import Failed

STATE_TOPIC = "__share_group_state"
PARTITIONS, WORKERS, DRAINS, FIRST_RECORDS, HELD = 12, 8, 5, 3, 10
# `commit` takes so many records for each of --seconds.
COMMITS_A_SECOND = 400
IDLE_GROUPS, IDLE_PARTITIONS = 100, 100
# Names that are tried for a group whose brokers must be certain ones.
MOST_NAMES = 200
GROUP_NAMES = (f"workers-{number}" for number in itertools.count())


class QueueCluster(Cluster):
    # It lets a group ask for quick heartbeats. The default stays.
    settings = {"group.share.min.heartbeat.interval.ms": 1000}


def build() -> str:
    return go_program("queue_load")


def new_load(cluster: Cluster) -> Program:
    return Program([build(), cluster.bootstrap])


@cache
def load_of(cluster: Cluster) -> Program:
    """The load program, after a first group has had the brokers make their internal topics."""
    load, topic = new_load(cluster), led_by(cluster, 1)
    load.ask("send", topic, 1)
    load.ask("first", topic, next(GROUP_NAMES))
    cluster.wait_in_sync()
    return load


def led_by(cluster: Cluster, leader: int) -> str:
    """A new topic with one partition."""
    topic, replicas = new_topic_name(), [leader, *(node for node in cluster.nodes if node != leader)]
    cluster.create(topic, "--replica-assignment " + ":".join(map(str, replicas)))
    return topic


def group_where(cluster: Cluster, topic: str, fits: Callable[[int, int], bool]) -> tuple[str, int]:
    """A new group for which the brokers of its state and of its coordinator fit, and the first of these."""
    for group in itertools.islice(GROUP_NAMES, MOST_NAMES):
        found = load_of(cluster).ask("locate", topic, group)
        if fits(int(found["state"]), int(found["coordinator"])):
            return group, int(found["state"])
    raise Failed("no group has its state and its coordinator on the wanted brokers")


@cache
def backlog(cluster: Cluster, records: int) -> str:
    topic = new_topic_name()
    cluster.create(topic, f"--partitions {PARTITIONS}")
    Bench(cluster, f"produce --linger-ms 5 --batch-size 16384 --topic {topic} --warm-up 0 --records {records}").result()
    return topic


def drain(run: Run) -> None:
    load, records = load_of(run.cluster), max(int(run.sizes.gb * 1e9 / 1024), 1)
    groups = list(itertools.islice(GROUP_NAMES, DRAINS))
    load.ask("join", backlog(run.cluster, records), PARTITIONS, WORKERS, *groups)
    for group in groups:
        before = process_seconds(load.process.pid)
        _, cost = load.measure(run, "drain", group, records)
        client = process_seconds(load.process.pid) - before
        run.note(f"{WORKERS} workers drain a backlog", {
            "records/s": records / cost.seconds, "broker CPU a record, µs": cost.brokers * 1e6 / records,
            "client CPU a record, µs": client * 1e6 / records}, cost)
    for group in groups:
        load.ask("leave", group)


def commit(run: Run) -> None:
    load, leader, records = load_of(run.cluster), 1, max(int(run.seconds * COMMITS_A_SECOND), 1)
    topic = led_by(run.cluster, leader)
    group, _ = group_where(run.cluster, topic, lambda state, _: state != leader)
    for name, words in (("a record is sent with acks=all", ("send", topic)), ("an accept is confirmed", ("commit", topic, group))):
        result, cost = load.measure(run, *words, records)
        run.note(name, {"p50, ms": result["p50_ms"], "p99, ms": result["p99_ms"]}, cost)


def rehearse(run: Run) -> None:
    drain(run)
    # Code that runs once a request is compiled only after thousands of requests.
    commit(replace(run, seconds=run.seconds * 4))


def first_record(run: Run) -> None:
    load, topic = load_of(run.cluster), new_topic_name()
    run.cluster.create(topic, f"--partitions {PARTITIONS}")
    load.ask("scatter", topic, PARTITIONS)
    for group in itertools.islice(GROUP_NAMES, FIRST_RECORDS):
        run.note("a new group subscribes", {"until the first record, s": load.ask("first", topic, group)["seconds"]})


def first_tasks(run: Run) -> None:
    result = load_of(run.cluster).ask("tasks", led_by(run.cluster, 1), next(GROUP_NAMES))
    run.note("a new streams group joins", {"until it has tasks, with the delay of 3 s, s": result["seconds"]})


def redelivery(killed: str, run: Run) -> None:
    cluster, load, controller = run.cluster, load_of(run.cluster), run.cluster.controller()
    leader = next(node for node in cluster.nodes if (node == controller) != (killed == "leader"))
    topic = led_by(cluster, leader)
    group, state = group_where(cluster, topic, lambda state, coordinator: state != leader
                               and coordinator != (leader if killed == "leader" else state))
    holder, waiter = new_load(cluster), new_load(cluster)
    load.ask("send", topic, HELD)
    holder.ask("take", topic, group, 0, HELD)
    # One more record shows that the second worker has the partition.
    load.ask("send", topic, 1)
    waiter.ask("wait", topic, group, HELD, HELD + 1)
    victim = {"worker": holder.process, "leader": cluster.nodes[leader].process, "state": cluster.nodes[state].process}[killed]
    run.flush()
    began = time.monotonic()
    victim.kill()
    if killed == "state" and holder.ask("release", group)["refused"]:
        run.remark("the release after the kill of the state's broker was refused")
    waiter.ask("wait", topic, group, 0, HELD)
    run.note(f"{VICTIMS[killed]} is killed", {"until another worker has the records, s": time.monotonic() - began})
    for process in (victim, holder.process, waiter.process):
        process.kill()
        process.wait()


def idle_queues(run: Run) -> None:
    cluster, load, groups = run.cluster, load_of(run.cluster), list(itertools.islice(GROUP_NAMES, IDLE_GROUPS))
    small, large = led_by(cluster, 1), new_topic_name()
    cluster.create(large, f"--partitions {IDLE_PARTITIONS}")
    load.ask("send", small, 1)
    load.ask("scatter", large, IDLE_PARTITIONS)
    # The groups and the logs of their shards are no part of the figure.
    load.ask("visit", small, 1, *groups)
    memory = cluster.resident_mib()
    load.ask("visit", large, IDLE_PARTITIONS, *groups)

    def state_bytes() -> int:
        return sum(broker.log_bytes(STATE_TOPIC) for broker in cluster.brokers)

    written, count = state_bytes(), IDLE_GROUPS * IDLE_PARTITIONS
    if not written:
        raise Failed(f"no segment of {STATE_TOPIC} was found")
    meter = run.meter()
    time.sleep(run.seconds)
    run.note(f"{count:,} idle share partitions", {
        "added to all three brokers for each, KiB": (cluster.resident_mib() - memory) * 1024 / count,
        f"written to {STATE_TOPIC}, bytes": state_bytes() - written, "broker CPU, cores": meter.read().cores})


TABLE = "Queues"
VICTIMS = {"worker": "a worker", "state": "the state's broker", "leader": "the leader"}
workload = partial(Workload, rehearse=rehearse, systems=WITH_PAGE_CACHE, cluster=QueueCluster, prepare=build)
WORKLOADS = [
    workload("drain", TABLE, drain),
    workload("commit", TABLE, commit),
    workload("first-record", TABLE, first_record),
    workload("first-tasks", TABLE, first_tasks),
    *(workload(f"kill-{killed}", TABLE, partial(redelivery, killed), is_fault=killed != "worker") for killed in VICTIMS),
    Workload("idle-queues", "Idle queues", idle_queues, systems=MILLRACE_ALONE, needs_new_cluster=True, prepare=build),
]

if __name__ == "__main__":
    main(__doc__, by_name(WORKLOADS))
