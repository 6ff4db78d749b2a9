"""Three nodes with 512 MiB and 1,024 files each. Nodes and clients share one listener."""
import re, urllib.request
from pathlib import Path

from processes import free_port, output_of, until
from single_broker import BINARY, Broker
from wire import PASSWORD

MEMORY_MIB, FILES, DEVICES = 512, 1024, 400
NODES = (1, 2, 3)
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


class Node(Broker):
    launcher = ("prlimit", f"--nofile={FILES}")

    def __init__(self, folder: Path, number: int, controllers: dict[int, int]) -> None:
        port, self.http, self.mqtt, self.metrics = (free_port() for _ in range(4))
        listener = f"CLIENT://127.0.0.1:{port}"
        users = ["good", "crowd", *(f"device{device}" for device in range(DEVICES))]
        accounts = " ".join(f'user_{user}="{PASSWORD}"' for user in users)
        super().__init__("millrace", f"{folder}/{number}", {
            "node.id": number, "listeners": f"{listener},CONTROLLER://127.0.0.1:{controllers[number]}", "advertised.listeners": listener,
            "listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name": "CLIENT",
            "controller.quorum.voters": ",".join(f"{voter}@127.0.0.1:{at}" for voter, at in controllers.items()),
            "sasl.enabled.mechanisms": "PLAIN", "listener.name.client.plain.sasl.jaas.config": f"{PLAIN} {accounts};",
            "millrace.node.secret": "5" * 64, "millrace.memory.bytes": MEMORY_MIB << 20, "millrace.http.listener": f"127.0.0.1:{self.metrics}",
            "default.replication.factor": 3, "offsets.topic.replication.factor": 3, "offsets.topic.num.partitions": 1,
            "millrace.gateway.http.listener": f"http://127.0.0.1:{self.http}",
            "millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{self.mqtt}", "millrace.gateway.mqtt.routes": "#:readings"})
        self.number, self.port = number, port

    def log(self) -> str:
        return Path(self.folder, "output").read_text(errors="replace")

    def metric(self, series: str) -> float:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics}/metrics", timeout=30) as page:
            found = re.search(rf"^millrace_{re.escape(series)} (\S+)", page.read().decode(), re.M)
        assert found, f"there is no metric {series}"
        return float(found[1])


class Cluster:
    def __init__(self, folder: Path) -> None:
        controllers = {number: free_port() for number in NODES}
        self.nodes = {number: Node(folder, number, controllers) for number in NODES}
        self.properties = folder / "good.properties"
        self.properties.write_text(f"bootstrap.servers={','.join(f'127.0.0.1:{node.port}' for node in self.nodes.values())}\n"
                                   "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
                                   f'sasl.jaas.config={PLAIN} username="good" password="{PASSWORD}";\n')
        for node in self.nodes.values():
            node.start()
        until("all brokers serve", lambda: all("Kafka Server started" in node.log() for node in self.nodes.values()))

    def tool(self, words: str, stdin: str = "") -> str:
        verb, *options = words.split()
        return output_of(BINARY, verb, "--command-config", self.properties, *options, stdin=stdin, seconds=120)

    def controller(self) -> int | None:
        running = (number for number, node in self.nodes.items() if node.process.poll() is None)
        return next((number for number in running if self.nodes[number].metric("active_controller")), None)
