"""The scenarios. A fault meets each broker in turn, and so every leader, every coordinator and the controller."""
import signal, time
from typing import Callable

import histories, shortages
from brokers import Cluster, Node, Shape, until
from stage import Stage

TABLE = "table"
# The other consumers commit the offset behind the last record that they have delivered.
COMMIT_THEIR_POSITION = ["java", "kafka-python-2.0", "kafka-python", "aiokafka"]
# Kafka cannot play these scenarios, so no harm at all is allowed in them.
WITHOUT_KAFKA = ["erased", *shortages.SCENARIOS]


def new_topic(stage: Stage) -> None:
    """The first record of each producer creates its topic."""
    stage.start("create-topic")
    stage.send()
    stage.wait_for(lambda application: any(sent.is_acknowledged for sent in list(application.report.sent)))
    stage.consume()


def compacted(stage: Stage) -> None:
    history = table(stage.cluster)
    stage.start(topic=TABLE)
    stage.consume(history)


def restored(stage: Stage) -> None:
    """Kafka has no restore, so its applications read the original."""
    history = table(stage.cluster)
    topic = TABLE
    if stage.cluster.system == "millrace":
        topic = "restored-table"
        backup = stage.folder + "/backup"
        stage.cluster.command("backup", backup, "--topic", TABLE)
        stage.cluster.command("restore", backup, "--topic", TABLE, "--rename", f"{TABLE}={topic}", "--skip", "groups")
    stage.start(topic=topic)
    stage.consume(history)


def table(cluster: Cluster) -> set[int]:
    if TABLE not in cluster.histories:
        cluster.histories[TABLE] = histories.compacted(cluster, TABLE)
    return cluster.histories[TABLE]


def aborted(stage: Stage) -> None:
    history = histories.transactions(stage.cluster, "transactions")
    stage.start("read-committed", "transactions")
    stage.consume(history)


def erased(stage: Stage) -> None:
    """Consumers stay at the erased ends until those that commit their position have committed the end offsets."""
    history, ends = histories.erased(stage.cluster, "erased")
    stage.start(topic="erased")
    stage.consume(history)
    stage.catch_up()
    for application in stage.wait_for(lambda application: application.report.client not in COMMIT_THEIR_POSITION
                                      or stage.cluster.committed(application.group) == ends):
        application.is_stuck = True
    later = histories.afterwards(stage.cluster, "erased")
    for application in stage.applications:
        application.report.history = history | later


def election(stage: Stage) -> None:
    """Three times, the next replica of each partition becomes the preferred one and is elected."""
    stage.start_flow()
    for _ in range(3):
        stage.cluster.reassign({name: [*partition.replicas[1:], partition.replicas[0]]
                                for name, partition in stage.cluster.partitions().items() if name[0] in stage.topics})
        with stage.change_of_leaders():
            stage.cluster.elect_preferred_leaders()
        stage.catch_up()


def drain(stage: Stage) -> None:
    """Partitions have two replicas. Those of the drained broker go to the third, by the same plan on both systems."""
    stage.start_flow(replicas=2)
    for drained in stage.cluster.nodes:
        plan = {}
        for name, partition in stage.cluster.partitions().items():
            if name[0] in stage.topics and drained in partition.replicas:
                (third,) = set(stage.cluster.nodes) - set(partition.replicas)
                plan[name] = [third if replica == drained else replica for replica in partition.replicas]
        with stage.change_of_leaders():
            stage.cluster.reassign(plan)
        stage.catch_up()


def more_replicas(stage: Stage) -> None:
    """The replication factor rises from 1 to 3, so for a while fewer than min.insync.replicas are in sync."""
    stage.start_flow("acks-all", replicas=1)
    stage.cluster.reassign({name: [*partition.replicas, *set(stage.cluster.nodes) - set(partition.replicas)]
                            for name, partition in stage.cluster.partitions().items() if name[0] in stage.topics})
    stage.catch_up()


def lost_broker(stage: Stage) -> None:
    """A broker stays away until the balancer has replaced its replicas. On Kafka, the replicas stay."""
    stage.start_flow("acks-all", replicas=2, settings=["min.insync.replicas=1"])
    with stage.change_of_leaders("stop"):
        stage.cluster.nodes[3].end()
    stage.catch_up()
    if stage.cluster.system == "millrace":
        def is_replaced() -> bool:
            replicas = [partition.replicas for name, partition in stage.cluster.partitions().items() if name[0] in stage.topics]
            return bool(replicas) and all(set(brokers) == {1, 2} for brokers in replicas)

        with stage.change_of_leaders():
            until("the balancer has replaced the broker", is_replaced)
    stage.catch_up()
    come_back(stage, stage.cluster.nodes[3])


def stall(seconds: float, times: int) -> Callable[[Stage], None]:
    def play(stage: Stage) -> None:
        stage.start_flow()
        for node in stage.cluster.nodes.values():
            for _ in range(times):
                node.process.send_signal(signal.SIGSTOP)
                time.sleep(seconds)
                node.process.send_signal(signal.SIGCONT)
                time.sleep(0.5)
            stage.cluster.wait_in_sync()
            stage.catch_up()

    return play


def rolling_restart(stage: Stage) -> None:
    stage.start_flow()
    for node in stage.cluster.nodes.values():
        with stage.change_of_leaders("stop"):
            node.end()
        come_back(stage, node)


def single_restart(stage: Stage) -> None:
    stage.start_flow()
    node = stage.cluster.nodes[1]
    with stage.change_of_leaders("outage"):
        node.end()
        node.start()
        stage.cluster.wait_in_sync()


def kill(stage: Stage) -> None:
    """All producers use acks=all, since with less neither system promises to keep a record."""
    stage.start_flow("acks-all")
    for killed, node in stage.cluster.nodes.items():
        with stage.change_of_leaders("kill"):
            node.end(signal.SIGKILL)
        other = stage.cluster.nodes[killed % 3 + 1]

        def has_failed_over() -> bool:
            leaders = {partition.leader for partition in other.metadata()[1].values()}
            return bool(leaders) and not leaders & {killed, -1}

        with stage.change_of_leaders():
            until("other brokers lead", has_failed_over)
        come_back(stage, node)


def come_back(stage: Stage, node: Node) -> None:
    """Waits for the commits too. Otherwise the next fault would meet applications that still recover, on the quicker system only."""
    node.start()
    stage.cluster.wait_in_sync()
    stage.catch_up()
    stage.wait_for_commits()


def disk_near_full(stage: Stage) -> None:
    """On the only broker, new groups read a backlog and commit. Nothing is produced, since Millrace refuses that."""
    stage.cluster.create(["backlog"])
    history = histories.backlog(stage.cluster, "backlog")
    stage.start(topic="backlog")
    stage.cluster.fill_small_disk()
    stage.consume(history)
    stage.catch_up()
    stage.wait_for_commits()


def one_disk_near_full(stage: Stage) -> None:
    """One broker of three is short of space. Records and commits go on."""
    stage.start_flow()
    with stage.change_of_leaders():
        stage.cluster.fill_small_disk()
    stage.catch_up()
    stage.wait_for_commits()


THREE = Shape(3)
SINGLE = Shape(1, has_small_disk=True)
# Neighbours of the same shape share a cluster. A disk that is filled stays so, and ends the use of its cluster.
SCENARIOS: dict[str, tuple[Shape, Callable[[Stage], None]]] = {
    "compacted": (THREE, compacted),
    "restored": (THREE, restored),
    "aborted": (THREE, aborted),
    "erased": (THREE, erased),
    "election": (THREE, election),
    "drain": (THREE, drain),
    "more-replicas": (THREE, more_replicas),
    "new-topic": (THREE, new_topic),
    "stall-0.5s": (THREE, stall(0.5, times=4)),
    "stall-2s": (THREE, stall(2, times=1)),
    "rolling-restart": (THREE, rolling_restart),
    "kill": (THREE, kill),
    "lost-broker": (Shape(3, has_quick_balancer=True), lost_broker),
    **{name: (Shape(1, is_tiny=True), play) for name, play in shortages.SCENARIOS.items()},
    "single-restart": (SINGLE, single_restart),
    "disk-near-full": (SINGLE, disk_near_full),
    "one-disk-near-full": (Shape(3, has_small_disk=True), one_disk_near_full),
}
