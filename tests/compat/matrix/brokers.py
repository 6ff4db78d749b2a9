"""A cluster of either system, and what an operator does to it."""
import dataclasses, functools, json, os, pathlib, struct, subprocess, time
from typing import Callable

import processes
from processes import begin, free_port, run
from single_broker import BINARY, KIT, Answer, Broker, exchange

# Seconds in which a cluster must reach a state, on a busy machine too.
STATE_LIMIT = 180
SMALL_DISK_MEGABYTES = 400
# In this time a broker has looked at its free space. Kafka shows no state that could be waited for.
SPACE_CHECK_SECONDS = 2

METADATA = 3
OFFSET_FETCH = 9
FIND_COORDINATOR = 10
ALL_TOPICS = struct.pack(">i", -1)

# Waits for a state, without which the scenario cannot go on.
until = functools.partial(processes.until, seconds=STATE_LIMIT, pause=0.1)


@dataclasses.dataclass
class Partition:
    leader: int
    replicas: list[int]
    in_sync: list[int]


# By topic and index.
Partitions = dict[tuple[str, int], Partition]


class Node(Broker):
    """A broker whose JVM, if it has one, is small and starts quickly."""

    def start(self) -> None:
        command = [BINARY, "start"] if self.system == "millrace" else [KIT + "/run-class", "kafka.Kafka"]
        environment = dict(os.environ)
        if self.system == "kafka":
            environment["KAFKA_HEAP_OPTS"] = "-Xmx400m"
            environment["KAFKA_LOG4J_OPTS"] = f"-Dlog4j2.configurationFile={KIT}/server-log4j2.yaml"
        # Linux shares the cores by session, so that a client which spins does not stall the brokers.
        with open(self.folder + "/output", "a") as out:
            self.process = begin([*self.launcher, *command, self.properties], stdout=out, stderr=out, env=environment,
                                 start_new_session=True)
        # By this note `tests/run` ends the broker if the runner is killed.
        if notes := os.environ.get("MILLRACE_TEST_PIDS"):
            started = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()[19]
            pathlib.Path(f"{notes}/{self.process.pid}-{started}").touch()

    def ask(self, key: int, version: int, body: bytes) -> Answer | None:
        if self.process.poll() is not None:
            raise ChildProcessError(self.describe_end())
        try:
            return Answer(exchange(self.port, key, version, False, body))
        except (OSError, EOFError):
            return None

    def metadata(self) -> tuple[int, Partitions]:
        """How many brokers this one knows, and all partitions. Nothing, if it does not answer."""
        answer = self.ask(METADATA, 1, ALL_TOPICS)
        if answer is None:
            return 0, {}
        brokers = [(answer.take("i"), answer.text(), answer.take("i"), answer.text()) for _ in answer.items()]
        answer.take("i")
        partitions = {}
        for _ in answer.items():
            _, topic, _ = answer.take("h"), answer.text(), answer.take("b")
            for _ in answer.items():
                _, index = answer.take("h"), answer.take("i")
                partitions[topic, index] = Partition(answer.take("i"), answer.numbers(), answer.numbers())
        return len(brokers), partitions

    def committed(self, group: str) -> dict[int, int] | None:
        """The offsets of a group with one topic by partition, if this broker is its coordinator."""
        name = struct.pack(">h", len(group)) + group.encode()
        # This makes the topic of offsets, if there is none yet.
        self.ask(FIND_COORDINATOR, 0, name)
        answer = self.ask(OFFSET_FETCH, 2, name + ALL_TOPICS)
        if answer is None:
            return None
        offsets = {}
        for _ in answer.items():
            answer.text()
            for _ in answer.items():
                index, offset, _, _ = answer.take("i"), answer.take("q"), answer.text(), answer.take("h")
                offsets[index] = offset
        return None if answer.take("h") else offsets


@dataclasses.dataclass(frozen=True)
class Shape:
    """The brokers that a scenario needs. With `has_small_disk`, the first keeps its data on a tmpfs.

    A tiny broker has so little memory and so few files that a scenario can use them up quickly."""

    brokers: int
    has_small_disk: bool = False
    is_tiny: bool = False
    has_quick_balancer: bool = False


class Cluster:
    """Brokers that are controllers too, with the defaults of their system for all times and for durability."""

    def __init__(self, system: str, shape: Shape, folder: str) -> None:
        self.system = system
        self.shape = shape
        self.folder = folder
        self.small_disk = folder + "/small-disk"
        self.nodes: dict[int, Node] = {}
        self.is_running = True
        # The records that a consumer must get from each topic that was written for several scenarios.
        self.histories: dict[str, set[int]] = {}

    def start(self) -> None:
        ports = {node: (free_port(), free_port()) for node in range(1, self.shape.brokers + 1)}
        common = {
            "controller.quorum.voters": ",".join(f"{node}@127.0.0.1:{port}" for node, (_, port) in ports.items()),
            "auto.create.topics.enable": "true", "num.partitions": 3,
            "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3,
            **dict.fromkeys(["default.replication.factor", "offsets.topic.replication.factor",
                             "transaction.state.log.replication.factor"], len(ports)),
            **dict.fromkeys(["min.insync.replicas", "transaction.state.log.min.isr"], min(2, len(ports))),
            # Only the scenario moves leaders, and it does not wait for the cleaner or for further members.
            "auto.leader.rebalance.enable": "false", "log.cleaner.backoff.ms": 500,
            "group.initial.rebalance.delay.ms": 0}
        common |= {"millrace.durability": "fsync"} if self.system == "millrace" else {}
        common |= {"millrace.memory.bytes": 32 << 20} if self.shape.is_tiny else {}
        common |= {"millrace.balancer.lost.broker.wait.ms": 3_000} if self.shape.has_quick_balancer else {}
        for node, (port, controller) in ports.items():
            listener = f"PLAINTEXT://127.0.0.1:{port}"
            own = {"node.id": node, "advertised.listeners": listener,
                   "listeners": f"{listener},CONTROLLER://127.0.0.1:{controller}"}
            if self.shape.has_small_disk and node == 1:
                os.makedirs(self.small_disk)
                run(["mount", "-t", "tmpfs", "-o", f"size={SMALL_DISK_MEGABYTES}m", "none", self.small_disk])
                own["log.dirs"] = self.small_disk + "/data"
            self.nodes[node] = Node(self.system, f"{self.folder}/broker-{node}", common | own)
            self.nodes[node].port = port
            self.nodes[node].launcher = ("prlimit", "--nofile=1024") if self.shape.is_tiny else ()
            self.nodes[node].start()
        self.bootstrap = ",".join(f"127.0.0.1:{node.port}" for node in self.nodes.values())
        self.wait_in_sync()
        # The first question about a group makes the topic of offsets, which is part of no scenario.
        until("a coordinator answers", lambda: self.committed("first") is not None)

    def end(self) -> None:
        self.is_running = False
        for node in self.nodes.values():
            node.process.kill()
            node.process.wait()
        if os.path.ismount(self.small_disk):
            subprocess.run(["umount", "-l", self.small_disk], check=True)

    def committed(self, group: str) -> dict[int, int] | None:
        """The offsets of a group by partition, if its coordinator answers."""
        answers = [node.committed(group) for node in self.nodes.values()]
        return next((offsets for offsets in answers if offsets is not None), None)

    def command(self, *arguments: str) -> str:
        """Runs a command of `millrace`, on Kafka too."""
        return run([BINARY, *arguments, "--bootstrap-server", self.bootstrap])

    def partitions(self) -> Partitions:
        return self.nodes[1].metadata()[1]

    def wait_for(self, what: str, holds: Callable[[Partitions], bool]) -> None:
        """Waits until every broker knows all brokers and shows such partitions."""
        def all_agree() -> bool:
            answers = [node.metadata() for node in self.nodes.values()]
            return all(brokers == len(self.nodes) and holds(partitions) for brokers, partitions in answers)

        until(what, all_agree)

    def wait_in_sync(self) -> None:
        self.wait_for("all replicas are in sync", lambda partitions: all(
            partition.leader > 0 and set(partition.in_sync) == set(partition.replicas)
            for partition in partitions.values()))

    def create(self, topics: list[str], *settings: str, replicas: int = 3) -> None:
        """Each topic gets three partitions, of which each of three brokers leads one."""
        brokers = len(self.nodes)
        places = [[(first + step) % brokers + 1 for step in range(min(replicas, brokers))] for first in range(3)]
        assignment = ",".join(":".join(map(str, place)) for place in places)
        options = [word for setting in settings for word in ("--config", setting)]
        for topic in topics:
            self.command("topics", "--create", "--topic", topic, "--replica-assignment", assignment, *options)
        self.wait_for("the topics exist", lambda partitions: all((topic, 2) in partitions for topic in topics))
        self.wait_in_sync()

    def reassign(self, plan: dict[tuple[str, int], list[int]]) -> None:
        moves = [{"topic": topic, "partition": index, "replicas": replicas} for (topic, index), replicas in plan.items()]
        with open(self.folder + "/plan.json", "w") as out:
            json.dump({"version": 1, "partitions": moves}, out)
        self.command("reassign-partitions", "--execute", "--reassignment-json-file", out.name)
        self.wait_for("the replicas have moved", lambda partitions: all(
            partitions[name].replicas == replicas for name, replicas in plan.items()))
        self.wait_in_sync()

    def elect_preferred_leaders(self) -> None:
        def are_preferred(partitions: Partitions) -> bool:
            return all(partition.leader == partition.replicas[0] for partition in partitions.values())

        def elect() -> bool:
            self.wait_in_sync()
            if are_preferred(self.partitions()):
                return True
            # It fails for a replica that has just left the ISR, and is then tried again.
            subprocess.run([BINARY, "leader-election", "--election-type", "preferred", "--all-topic-partitions",
                            "--bootstrap-server", self.bootstrap], capture_output=True, timeout=STATE_LIMIT)
            return False

        until("the preferred replicas lead", elect)

    def fill_small_disk(self) -> None:
        """Leaves 1.5 % free, which is within the 2 % that Millrace keeps in reserve."""
        disk = os.statvfs(self.small_disk)
        with open(self.small_disk + "/filler", "w") as filler:
            os.posix_fallocate(filler.fileno(), 0, (disk.f_bavail - disk.f_blocks * 15 // 1000) * disk.f_frsize)
        time.sleep(SPACE_CHECK_SECONDS)
