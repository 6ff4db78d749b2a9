"""The systems that are compared, and a cluster of any of them."""
import base64, os, re, shutil, tempfile, time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from processes import DEADLINE, Failed, free_port, output_of
from single_broker import BINARY, Answer, Broker, exchange

from . import slow_disks
from .cost import NothingDone
from .wire import METADATA, array, text


@dataclass(frozen=True)
class System:
    """A product with a durability."""

    title: str
    product: str
    settings: Mapping[str, object]
    is_encrypted: bool = False
    # Runs the brokers in place of the binary that is measured, which still makes the load.
    binary: str | None = None


# In the order of the tables' columns: each product's default durability is first.
SYSTEMS = {
    "kafka": System("Kafka", "kafka", {}),
    "millrace": System("Millrace", "millrace", {"millrace.durability": "fsync"}),
    "millrace-page-cache": System("Millrace, page cache", "millrace", {"millrace.durability": "page-cache"}),
    "kafka-fsync": System("Kafka, fsync", "kafka", {"log.flush.interval.messages": 1}),
    "millrace-encrypted": System("Millrace, encrypted", "millrace", {"millrace.durability": "fsync"}, is_encrypted=True),
    "millrace-old": System("older Millrace", "millrace", {"millrace.durability": "fsync"}, binary=os.environ.get("MILLRACE_OLD_BIN")),
}

# No default that decides a figure is changed. These keep a workload from disturbing the next one.
SETTINGS = {
    "log.segment.delete.delay.ms": 100, "log.initial.task.delay.ms": 100,
    "connections.max.idle.ms": 3_600_000, "group.initial.rebalance.delay.ms": 0,
    "group.consumer.session.timeout.ms": 1_800_000, "group.consumer.max.session.timeout.ms": 1_800_000,
}
TOPIC_NUMBERS = count()


@dataclass(frozen=True)
class Partition:
    leader: int
    replicas: list[int]
    in_sync: list[int]


@dataclass(frozen=True)
class Listener:
    name: str
    port: int
    advertised_port: int


class Node(Broker):
    """A broker whose JVM, if it has one, has the options of kafka-server-start.sh."""

    # A compiler thread that ended would take its count of CPU with it, so their number is fixed.
    jvm = {"KAFKA_HEAP_OPTS": "-Xms1G -Xmx1G",
           "KAFKA_JVM_PERFORMANCE_OPTS": "-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:MaxInlineLevel=15 "
           "-XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -XX:-UseDynamicNumberOfCompilerThreads"}

    def metadata(self, topic: str | None = None) -> tuple[int, dict[tuple[str, int], Partition]]:
        """How many brokers this one knows, and the partitions of a topic or of all. Nothing, if it does not answer."""
        if self.process.poll() is not None:
            raise Failed(f"a broker has ended with {self.process.returncode}")
        try:
            answer = Answer(exchange(self.port, METADATA, 1, False, array([text(topic)]) if topic else b"\xff" * 4))
        except (OSError, EOFError):
            return 0, {}
        brokers = [(answer.take("i"), answer.text(), answer.take("i"), answer.text()) for _ in answer.items()]
        answer.take("i")
        partitions = {}
        for _ in answer.items():
            _, name, _ = answer.take("h"), answer.text(), answer.take("b")
            for _ in answer.items():
                _, index = answer.take("h"), answer.take("i")
                partitions[name, index] = Partition(answer.take("i"), answer.numbers(), answer.numbers())
        return len(brokers), partitions

    def resident_mib(self) -> float:
        return int(Path(f"/proc/{self.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20


class Cluster:
    """Brokers that are controllers too, and that serve. A subclass gives another size, or more settings."""

    size = 3
    settings: Mapping[str, object] = {}

    def __init__(self, system: System, folder: str, binary: str = BINARY) -> None:
        self.folder, self.binary = folder, binary
        ports = {node: (free_port(), *self.controller_ports(node)) for node in range(1, self.size + 1)}
        self.common = common = {
            "controller.quorum.voters": ",".join(f"{node}@127.0.0.1:{port}" for node, (_, port, _) in ports.items()),
            "default.replication.factor": self.size, "offsets.topic.replication.factor": self.size,
            "min.insync.replicas": min(self.size, 2), **SETTINGS, **system.settings, **self.settings}
        if system.is_encrypted:
            os.makedirs(folder, exist_ok=True)
            Path(folder, "master.keys").write_bytes(b"figures=" + base64.b64encode(os.urandom(32)))
            common["millrace.encryption.key.file"] = f"{folder}/master.keys"
        self.nodes: dict[int, Node] = {}
        for node, (port, called, controller) in ports.items():
            listeners = [Listener("PLAINTEXT", port, port), *self.more_listeners()]
            bound = ",".join(f"{listener.name}://127.0.0.1:{listener.port}" for listener in listeners)
            advertised = ",".join(f"{listener.name}://127.0.0.1:{listener.advertised_port}" for listener in listeners)
            if called != controller:
                advertised += f",CONTROLLER://127.0.0.1:{called}"
            own = {"node.id": node, "advertised.listeners": advertised, "listeners": f"{bound},CONTROLLER://127.0.0.1:{controller}"}
            data = f"{folder}/{node}/data"
            if disks := slow_disks.MOUNTED:
                own["log.dirs"] = data = tempfile.mkdtemp(dir=disks[node % len(disks)])
            self.nodes[node] = Node(system.product, f"{folder}/{node}", common | own | self.settings_of(node), system.binary or binary)
            self.nodes[node].port, self.nodes[node].data = port, data
        self.brokers = list(self.nodes.values())
        self.bootstrap = ",".join(f"127.0.0.1:{broker.port}" for broker in self.brokers)
        began = time.monotonic()
        for broker in self.brokers:
            broker.start()
        self.wait_in_sync()
        self.start_seconds = time.monotonic() - began

    def controller_ports(self, node: int) -> tuple[int, int]:
        """The port at which other nodes call a controller, and the one at which it listens."""
        port = free_port()
        return port, port

    def more_listeners(self) -> list[Listener]:
        """The listeners of the next node, beside PLAINTEXT."""
        return []

    def settings_of(self, node: int) -> dict[str, object]:
        """Settings that differ between the nodes."""
        return {}

    def command(self, words: str) -> str:
        """Runs a command of `millrace`, on Kafka too."""
        verb, *options = words.split()
        return output_of(self.binary, verb, "--bootstrap-server", self.bootstrap, *options)

    def controller(self) -> int:
        """The node that is the active controller."""
        return int(re.findall(r"LeaderId:\s*(\d+)", self.command("metadata-quorum describe --status"))[0])

    def resident_mib(self) -> float:
        return sum(broker.resident_mib() for broker in self.brokers)

    def wait_in_sync(self, topic: str | None = None) -> None:
        """Waits until every broker knows all brokers, and shows all replicas of a topic, or of all topics, in sync."""
        def is_in_sync(broker: Node) -> bool:
            brokers, partitions = broker.metadata(topic)
            return brokers == self.size and bool(partitions or not topic) and all(
                partition.leader > 0 and len(partition.in_sync) == len(partition.replicas)
                for partition in partitions.values())

        wait("all replicas are in sync", lambda: all(map(is_in_sync, self.brokers)))

    def remove_data(self) -> None:
        """The brokers must have ended."""
        for broker in self.brokers:
            shutil.rmtree(broker.data, ignore_errors=True)

    def is_whole(self) -> bool:
        return all(broker.process.poll() is None for broker in self.brokers)

    def heal(self) -> bool:
        """Starts the brokers that were killed. Returns whether there were any."""
        killed = [broker for broker in self.brokers if broker.process.poll() is not None]
        for broker in killed:
            broker.start()
        self.wait_in_sync()
        return bool(killed)

    def create(self, topic: str, options: str) -> None:
        self.command(f"topics --create --if-not-exists --topic {topic} {options}")
        self.wait_in_sync(topic)

    def delete(self, topic: str) -> float:
        """Deletes a topic, and returns the seconds until no broker listed it.

        It also waits until the topic's folders are gone, so that the next workload has the disk to itself.
        """
        began = time.monotonic()
        self.command(f"topics --delete --topic {topic}")
        wait(f"no broker lists {topic}", lambda: not any(broker.metadata(topic)[1] for broker in self.brokers))
        seconds = time.monotonic() - began
        folder = re.compile(rf"{topic}-\d+(\..*)?")
        wait(f"the folders of {topic} are gone", lambda: not any(
            folder.fullmatch(name) for broker in self.brokers for name in os.listdir(broker.data)))
        return seconds

    @contextmanager
    def topic(self, options: str = "--partitions 12") -> Iterator[str]:
        """A new topic, which is deleted at the end."""
        topic = new_topic_name()
        self.create(topic, options)
        try:
            yield topic
        except NothingDone:
            self.delete(topic)
            raise
        self.delete(topic)


def new_topic_name() -> str:
    return f"figures-topic{next(TOPIC_NUMBERS)}"


def wait(what: str, holds: Callable[[], object]) -> None:
    """Waits for a state, within the time that the workload has left.

    Many waits are timed, so a pause is a hundredth of the time so far: asking more often would load the brokers.
    """
    began = time.monotonic()
    while not holds():
        if time.time() > DEADLINE[0]:
            raise TimeoutError(f"not within --limit: {what}")
        time.sleep(max((time.monotonic() - began) / 100, 0.002))
