"""The node of a case: Millrace with 512 MiB, or stock Kafka with the heap that such a container leaves it."""
import os, re, signal, struct, urllib.request
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import wire
from processes import free_port, output_of, until
from single_broker import BINARY, Answer, Broker, exchange

IS_STOCK = os.environ.get("MILLRACE_TEST_SYSTEM") == "stock"
MEMORY_MIB = 512

# A case gets an empty folder. It returns what its users saw, and raises an exception if one was refused.
Case = Callable[[Path], str]


class NoCounterpart(Exception):
    """Neither Kafka nor Mosquitto has the feature of this case."""


class SmallNode(Broker):
    """One broker. Kafka's heap is half of the memory, as under Strimzi."""

    def __init__(self, folder: Path, settings: Mapping[str, object] = {}, memory_mib: int = MEMORY_MIB, is_stock: bool = IS_STOCK) -> None:
        self.jvm = {"KAFKA_HEAP_OPTS": f"-Xmx{memory_mib // 2}m", "KAFKA_JVM_PERFORMANCE_OPTS": "-XX:+UseG1GC"}
        self.memory_mib, self.metrics_port = memory_mib, free_port()
        own = {"millrace.memory.bytes": memory_mib << 20, "millrace.http.listener": f"127.0.0.1:{self.metrics_port}"}
        common = {"transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1,
                  "share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1,
                  "group.initial.rebalance.delay.ms": 0}
        super().__init__("kafka" if is_stock else "millrace", f"{folder}/node", {**common, **({} if is_stock else own), **settings})

    def create(self, topic: str, partitions: int, **configs: object) -> None:
        """Returns when all partitions answer."""
        super().create(topic, partitions, **configs)
        wanted = wire.array(struct.pack(">iq", index, -1) for index in range(partitions))

        def all_answer() -> bool:
            answer = Answer(exchange(self.port, 2, 1, False, struct.pack(">i", -1) + wire.array([wire.text(topic) + wanted])))
            answer.items(), answer.text()
            return not any(struct.unpack(">ihqq", answer.rest.read(22))[1] for _ in answer.items())

        until(f"the partitions of {topic} answer", all_answer)

    def tool(self, words: str, stdin: str = "") -> str:
        """Runs a command of `millrace`, on Kafka too."""
        verb, *options = words.split()
        return output_of(BINARY, verb, "--bootstrap-server", f"127.0.0.1:{self.port}", *options, stdin=stdin)

    def metric(self, series: str) -> float:
        """A series of Millrace, without the prefix `millrace_`."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics_port}/metrics", timeout=30) as page:
            found = re.search(rf"^millrace_{re.escape(series)} (\S+)", page.read().decode(), re.M)
        assert found, f"there is no metric {series}"
        return float(found[1])


@contextmanager
def running(node: SmallNode) -> Iterator[SmallNode]:
    """Starts a node. Millrace must stay within its memory."""
    node.start()
    try:
        node.wait_serving()
        yield node
        assert node.process.poll() is None, node.describe_end()
        peak = node.memory()[1]
        assert node.system == "kafka" or peak < node.memory_mib, f"the node took {peak:.0f} MiB"
    finally:
        node.end(signal.SIGKILL)
