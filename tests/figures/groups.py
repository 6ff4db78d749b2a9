"""Consumer groups on three brokers of Millrace and of stock Kafka:

    tests/run figures groups [NAME ...]     all by default; `tests/run figures all --help` has the options

    commits             240 members, each in a group of its own, commit one offset after the other
    heartbeats          --groups of 10 members send 3,333 heartbeats a second, by each of the two protocols
    rebalance           100 members of a classic group join again, until all have their assignment
    newcomer            one more member joins 100 by the consumer protocol, until it has its share of 1,000 partitions
    loading             another broker becomes the coordinator of --commits, until it accepts a commit
    kill-coordinator    SIGKILL, until another broker accepts a commit
    classic-memory, consumer-memory
                        what the groups of `heartbeats` add to the memory of all brokers. Millrace alone, since the
                        size of a JVM follows its heap settings

The load is raw requests from the program in group_load/, which needs Go.
"""
import ctypes, itertools, json, struct
from contextlib import suppress
from functools import cache, partial, reduce
from pathlib import Path

from harness.cluster import Cluster, Node, wait
from harness.cost import Cost, Meter
from harness.loads import Program, go_program
from harness.runner import MILLRACE_ALONE, WITH_PAGE_CACHE, Run, Workload, by_name, main
from harness.wire import OFFSET_COMMIT, array, text
from single_broker import exchange

OFFSETS, OFFSETS_PARTITIONS = "__consumer_offsets", 50
# The partition of OFFSETS that `loading` fills, and one that stays small.
FILLED, SMALL = 7, 8
COMMITTERS, MEMBERS, LARGE_GROUP = 240, 10, 100
# Each member of 1,000 groups every three seconds, as clients of classic groups do. A warm-up sends more.
HEARTBEATS, WARM_UP_HEARTBEATS = 3333, 9000
PROTOCOLS = {"classic": "classic groups", "consumer": "groups of the consumer protocol"}
MOVES = 3


def build() -> str:
    return go_program("group_load")


@cache
def load_of(cluster: Cluster) -> Program:
    return Program([build(), f"127.0.0.1:{cluster.brokers[0].port}"])


@cache
def topic_of(cluster: Cluster, partitions: int) -> str:
    """A topic to subscribe to. It gets no records, so one replica is enough."""
    cluster.create(f"consumed{partitions}", f"--partitions {partitions} --replication-factor 1")
    return f"consumed{partitions}"


def gather(cluster: Cluster, name: str, protocol: str, groups: int, members: int, partitions: int) -> Program:
    load_of(cluster).ask("gather", name, protocol, groups, members, topic_of(cluster, partitions), partitions)
    return load_of(cluster)


def latencies(result: dict[str, float], cost: Cost, each: str) -> dict[str, float]:
    return {"p50, ms": result["p50_ms"], "p99, ms": result["p99_ms"], "broker CPU, cores": cost.cores,
            f"broker CPU a {each}, µs": cost.brokers * 1e6 / result["count"]}


def commits(run: Run) -> None:
    load = gather(run.cluster, "committers", "classic", COMMITTERS, 1, MEMBERS)
    result, cost = load.measure(run, "commit", "committers", run.seconds)
    run.note(f"{COMMITTERS} members commit", {"commits/s": result["count"] / cost.seconds, **latencies(result, cost, "commit")}, cost)


def heartbeats(run: Run, rate: int = HEARTBEATS) -> None:
    for protocol, title in PROTOCOLS.items():
        load = gather(run.cluster, protocol, protocol, run.sizes.groups, MEMBERS, MEMBERS)
        result, cost = load.measure(run, "heartbeat", protocol, run.seconds, rate)
        run.note(f"heartbeats of {run.sizes.groups:,} {title}", latencies(result, cost, "heartbeat"), cost)


def rebalance(run: Run) -> None:
    load = gather(run.cluster, "rebalanced", "classic", 1, LARGE_GROUP, LARGE_GROUP)
    result, cost = load.measure(run, "rebalance", "rebalanced", run.seconds / 2)
    run.note(f"{LARGE_GROUP} classic members rebalance", latencies(result, cost, "rebalance"), cost)


def newcomer(run: Run) -> None:
    partitions = LARGE_GROUP * 10
    load = load_of(run.cluster)
    with run.cluster.topic(f"--partitions {partitions} --replication-factor 1") as topic:
        group = f"joined-{topic}"
        load.ask("gather", group, "consumer", 1, LARGE_GROUP, topic, partitions)
        result, cost = load.measure(run, "newcomer", group)
    run.note(f"a member joins {LARGE_GROUP} by the consumer protocol",
             {"until it has its share, s": result["p50_ms"] / 1000, "broker CPU, cores": cost.cores}, cost)


def groups_of(partition: int, count: int) -> list[str]:
    """Names of groups that belong to one partition of OFFSETS, by Java's hash of a string."""
    def partition_of(group: str) -> int:
        return abs(ctypes.c_int32(reduce(lambda code, byte: code * 31 + byte, group.encode(), 0)).value) % OFFSETS_PARTITIONS

    names = (f"simple-{number}" for number in itertools.count())
    return list(itertools.islice((name for name in names if partition_of(name) == partition), count))


def accepts_commit(broker: Node, group: str, topic: str) -> bool:
    offsets = array([text(topic) + array([struct.pack(">iq", 0, 7) + text(None)])])
    body = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1) + offsets
    with suppress(OSError, EOFError):
        return bool(exchange(broker.port, OFFSET_COMMIT, 2, False, body).endswith(b"\0\0"))
    return False


@cache
def fill(cluster: Cluster, count: int) -> str:
    """Writes so many commits of 100 groups to the partition FILLED. Returns one of the groups."""
    groups = groups_of(FILLED, 100)
    load_of(cluster).ask("fill", topic_of(cluster, LARGE_GROUP), LARGE_GROUP, max(count // LARGE_GROUP, 1), *groups)
    return groups[0]


def move_coordinator(run: Run) -> None:
    """An election moves the partition, so that no JVM has to start again."""
    cluster, group = run.cluster, fill(run.cluster, run.sizes.commits)
    cluster.wait_in_sync(OFFSETS)
    before = cluster.brokers[0].metadata(OFFSETS)[1][OFFSETS, FILLED]
    replicas = [(before.leader + step) % cluster.size + 1 for step in range(cluster.size)]
    plan = Path(cluster.folder, "plan.json")
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": OFFSETS, "partition": FILLED, "replicas": replicas}]}))
    cluster.command(f"reassign-partitions --execute --reassignment-json-file {plan}")
    wait("the replicas have their new order", lambda: all(
        broker.metadata(OFFSETS)[1][OFFSETS, FILLED].replicas == replicas for broker in cluster.brokers))
    run.flush()
    meter = run.meter()
    cluster.command(f"leader-election --election-type preferred --topic {OFFSETS} --partition {FILLED}")
    wait("the new coordinator accepts a commit",
         lambda: accepts_commit(cluster.nodes[replicas[0]], group, topic_of(cluster, LARGE_GROUP)))
    cost = meter.read()
    run.note(f"a new coordinator loads {run.sizes.commits:,} commits",
             {"until the next commit, s": cost.seconds, "broker CPU, s": cost.brokers}, cost)


def loading(run: Run) -> None:
    for _ in range(MOVES):
        move_coordinator(run)


def rehearse(run: Run) -> None:
    move_coordinator(run)
    commits(run)
    heartbeats(run, WARM_UP_HEARTBEATS)
    rebalance(run)


def kill_coordinator(run: Run) -> None:
    cluster, group, topic = run.cluster, groups_of(SMALL, 1)[0], topic_of(run.cluster, LARGE_GROUP)
    wait("a broker accepts a commit", lambda: any(accepts_commit(broker, group, topic) for broker in cluster.brokers))
    victim = cluster.brokers[0].metadata(OFFSETS)[1][OFFSETS, SMALL].leader
    others = [broker for node, broker in cluster.nodes.items() if node != victim]
    name = "the coordinator is killed" + ", and it was the controller" * (victim == cluster.controller())
    run.flush()
    meter = Meter(others)
    cluster.nodes[victim].process.kill()
    wait("another broker accepts a commit", lambda: any(accepts_commit(broker, group, topic) for broker in others))
    cost = meter.read()
    cluster.nodes[victim].process.wait()
    run.note(name, {"until the next commit, s": cost.seconds, "CPU of the other brokers, s": cost.brokers}, cost)


def memory(protocol: str, run: Run) -> None:
    # The first group makes OFFSETS, which is no part of the figure.
    gather(run.cluster, "first", protocol, 1, MEMBERS, MEMBERS)
    before = run.cluster.resident_mib()
    gather(run.cluster, protocol, protocol, run.sizes.groups, MEMBERS, MEMBERS).end()
    run.note(f"{run.sizes.groups:,} {PROTOCOLS[protocol]}", {"added to all brokers, MiB": run.cluster.resident_mib() - before})


TABLE = "Consumer groups"
WORKLOADS = [
    Workload("commits", TABLE, commits, rehearse, WITH_PAGE_CACHE, prepare=build),
    Workload("heartbeats", TABLE, heartbeats, rehearse, WITH_PAGE_CACHE, prepare=build),
    Workload("rebalance", TABLE, rebalance, rehearse, WITH_PAGE_CACHE, prepare=build),
    Workload("loading", TABLE, loading, rehearse, prepare=build),
    Workload("newcomer", TABLE, newcomer, rehearse, prepare=build),
    Workload("kill-coordinator", TABLE, kill_coordinator, rehearse, is_fault=True, prepare=build),
    *(Workload(f"{protocol}-memory", "Memory of groups and transactions", partial(memory, protocol), systems=MILLRACE_ALONE,
               needs_new_cluster=True, prepare=build) for protocol in PROTOCOLS),
]

if __name__ == "__main__":
    main(__doc__, by_name(WORKLOADS))
