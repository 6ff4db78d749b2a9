"""Three brokers with logins and ACLs. Stock librdkafka fills them, and checks what the pages did."""
import json, logging, secrets, struct, time
from functools import partial
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

import processes, registry
from processes import free_port, run
from single_broker import BINARY, Broker, exchange

PASSWORD = secrets.token_hex(12)
PATIENCE_S = 30
# Order N has this time plus N seconds, and offset N // 3 in partition N % 3.
FIRST_ORDER_MS = (int(time.time()) // 60 - 60) * 60_000
ORDERS = 600
MARKUP = """<img src=x onerror="alert(1)"></td><script>alert('&amp;')</script>"""
ODD_GROUPS = [MARKUP, "..", "a/b?c=%2F&d#e +ü", "__proto__"]
QUIET = logging.Logger("librdkafka", logging.CRITICAL)
until = partial(processes.until, seconds=PATIENCE_S)


class Cluster:
    """The console of broker 1 has logins and allows changes. That of broker 2 is open and read-only.

    Both decode by another registry. The console of broker 3 is like that of broker 1, but uses the brokers' own registry.
    """

    def __init__(self, folder: str) -> None:
        self.folder = folder
        ports = {node: [free_port() for _ in range(4)] for node in (1, 2, 3)}
        common = {
            "controller.quorum.voters": ",".join(f"{n}@127.0.0.1:{p[2]}" for n, p in ports.items()),
            "listener.security.protocol.map": "OPEN:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "OPEN", "sasl.enabled.mechanisms": "SCRAM-SHA-512,SCRAM-SHA-256",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:ANONYMOUS", "millrace.node.secret": secrets.token_hex(32),
            "default.replication.factor": 3, "offsets.topic.replication.factor": 3,
            "offsets.topic.num.partitions": 3, "group.initial.rebalance.delay.ms": 0,
            "transaction.state.log.num.partitions": 3, "share.coordinator.state.topic.num.partitions": 1,
            "broker.session.timeout.ms": 6000}
        other_registry = {"millrace.console.schema.registry.url": registry.start()}
        self.brokers = []
        for node, (plain, login, controller, console) in ports.items():
            listeners = f"OPEN://127.0.0.1:{plain},LOGIN://127.0.0.1:{login}"
            self.brokers.append(Broker("millrace", f"{folder}/{node}", common | ({} if node == 3 else other_registry) | {
                "node.id": node, "broker.rack": f"zone-{node}", "advertised.listeners": listeners,
                "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}",
                "millrace.console.listener": f"http://127.0.0.1:{console}",
                "millrace.console.broker.listener.name": "OPEN" if node == 2 else "LOGIN",
                "millrace.console.allow.changes": str(node != 2).lower()}))
            self.brokers[-1].port = plain
        self.url, self.open_url, self.schemas_url = (f"http://127.0.0.1:{ports[node][3]}/" for node in (1, 2, 3))
        self.address = f"127.0.0.1:{ports[1][0]}"
        for broker in self.brokers:
            broker.start()
        for broker in self.brokers:
            broker.wait_serving()
        self.settings: dict[str, Any] = {"bootstrap.servers": self.address, "logger": QUIET}
        self.producer = Producer(self.settings | {"enable.idempotence": True})
        until("three brokers serve", lambda: len(self.producer.list_topics(timeout=PATIENCE_S).brokers) == 3)
        self.fill()

    def tool(self, verb: str, *args: str) -> str:
        return str(run([BINARY, verb, "--bootstrap-server", self.address, *args]))

    def prints(self, command: list[str], *texts: str, without: str = "") -> None:
        """Waits until the output of a command has all texts."""
        def agrees() -> bool:
            output = self.tool(*command)
            return all(text in output for text in texts) and not (without and without in output)
        until(f"{command} prints {texts} without '{without}'", agrees)

    def create(self, topic: str, partitions: int = 1, assignment: str = "") -> None:
        """Creates a topic, and waits until each broker answers Metadata 1 for it without an error."""
        layout = ["--replica-assignment", assignment] if assignment else ["--partitions", str(partitions)]
        self.tool("topics", "--create", "--topic", topic, *layout)
        name = struct.pack(">h", len(topic)) + topic.encode()
        for broker in self.brokers:
            until(f"{topic} exists", lambda: b"\0\0" + name in exchange(broker.port, 3, 1, False, b"\0\0\0\1" + name))

    def write(self, topic: str, value: bytes | str | None, **more: Any) -> None:
        self.producer.produce(topic, value, **more)
        assert self.producer.flush(PATIENCE_S) == 0

    def consumer(self, group: str, client_id: str = "test") -> Consumer:
        return Consumer(self.settings | {"group.id": group, "client.id": client_id,
                                         "enable.auto.commit": False, "fetch.wait.max.ms": 50})

    def commit(self, group: str, *offsets: int, topic: str = "orders") -> None:
        """Commits offsets of the partitions of a topic."""
        consumer = self.consumer(group)

        def accepted() -> bool:
            try:
                consumer.commit(offsets=[TopicPartition(topic, *at) for at in enumerate(offsets)], asynchronous=False)
            except KafkaException:
                return False
            return True
        until(f"{group} has committed", accepted)
        consumer.close()

    def committed(self, group: str) -> list[int]:
        consumer = self.consumer(group)
        found = consumer.committed([TopicPartition("orders", n) for n in range(3)], PATIENCE_S)
        consumer.close()
        return [partition.offset for partition in found]

    def fill(self) -> None:
        for user in ("admin", "reader"):
            self.tool("configs", "--alter", "--user", user, "--add-config", f"SCRAM-SHA-256=[password={PASSWORD}]")
        for operation, topic in (("Read", "orders"), ("Describe", "payments")):
            self.tool("acls", "--add", "--allow-principal", "User:reader", "--operation", operation, "--topic", topic)
        for topic, partitions in (("orders", 3), ("payments", 1), ("shipments", 1), ("returns", 6)):
            self.create(topic, partitions)
        for n in range(ORDERS):
            order = {"order": n, "city": "Reykjavík" if n == 77 else ("Lisbon", "Osaka", "Nairobi", "Lima")[n % 4],
                     "paid": n % 5 > 0, "items": [{"sku": f"A-{n * 37 % 900}", "price": n % 90 + 0.5}]}
            self.producer.produce("orders", json.dumps(order, ensure_ascii=False), f"customer-{n % 100}", partition=n % 3,
                                  timestamp=FIRST_ORDER_MS + n * 1000, headers=[("trace", f"t-{n:04}")])
        self.producer.produce("payments", registry.avro_transfer(2**53 + 1, b"Ada"))
        self.producer.produce("payments", registry.header(99) + b"\xff")
        self.write("shipments", registry.protobuf_shipment(300, b"Oslo"))
        self.commit("billing", 150, 20, 200)
        self.commit("analytics", 200, 195, 200)
