"""The crowd, and one producer that behaves."""
import base64, socket, struct, threading, time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

import wire
from capped import DEVICES, Cluster, Node
from wire import Wire

WIDE_PARTITIONS, MANY_PARTITIONS = 2000, 50
# A crowd of size 1. It uses up each budget.
GROUPS, PRODUCERS, IDLE = 9000, 5000, 350
AT_ONCE = 100


def open_tail(connection: socket.socket, user: str) -> bool:
    login = base64.b64encode(f"{user}:{wire.PASSWORD}".encode())
    connection.sendall(b"GET /v1/topics/dense/records?from=earliest HTTP/1.1\r\nHost: localhost\r\n"
                       b"Accept: text/event-stream\r\nAuthorization: Basic " + login + b"\r\n\r\n")
    head = b""
    while b"data: " not in head:
        head += wire.read_exactly(connection, 1)
    return b"event: cursor" in head


class Crowd:
    """Clients that take all they get from one node, and never give it back. `served` counts those that saw no refusal."""

    def __init__(self, cluster: Cluster, target: Node, is_first: bool) -> None:
        self.is_first = is_first
        self.cluster, self.target = cluster, target
        self.committer, self.producer = Wire(target.port, "crowd"), Wire(target.port, "crowd")
        self.sockets = [self.committer.socket, self.producer.socket]
        self.groups: list[str] = []
        self.came: Counter[str] = Counter()
        self.served: Counter[str] = Counter()
        self.wide_fetch = wire.fetch_request("wide", range(WIDE_PARTITIONS), 0)
        self.waiting_fetch = wire.fetch_request("wide", range(WIDE_PARTITIONS), 600_000)

    def come(self, size: int) -> None:
        kinds: list[tuple[int, Callable[[], object]]] = [
            (1, self.ask_for_much), (24, self.tail), (40, self.device), (16, self.fetch_session), (20, self.wait), (6, self.share_session),
            (8, self.unread_answer), (8, self.half_request)]
        for _ in range(size):
            self.commit_groups()
            self.make_producers()
            for count, kind in kinds:
                for _ in range(count):
                    self.attempt(kind)
        for node in self.cluster.nodes.values():
            for _ in range(size * IDLE):
                self.attempt(lambda: self.idle(node), "idle")

    def attempt(self, kind: Callable[[], object], name: str = "") -> None:
        name = name or kind.__name__
        self.came[name] += 1
        with suppress(OSError):
            self.served[name] += kind() is not False

    def patience(self, name: str) -> float:
        """The seconds after which a client that waits counts as refused. The very first of a kind must be served."""
        return 30 if self.is_first and self.came[name] == 1 else 0.3

    def leave(self) -> None:
        while self.sockets:
            self.sockets.pop().close()

    def keep(self, connection: socket.socket) -> socket.socket:
        self.sockets.append(connection)
        return connection

    def send(self, request: bytes) -> Wire:
        client = Wire(self.target.port, "crowd")
        self.keep(client.socket).sendall(request)
        return client

    def idle(self, node: Node) -> None:
        self.keep(wire.connect(node.port))

    def tail(self) -> bool:
        connection = self.keep(wire.connect(self.target.http))
        # Without memory for its first records, a tail waits.
        connection.settimeout(self.patience("tail"))
        return open_tail(connection, "crowd")

    def device(self) -> bool:
        connection = self.keep(wire.connect(self.target.mqtt))
        # Without a connection to a broker, a message waits.
        connection.settimeout(self.patience("device"))
        return wire.publish(connection, f"device{self.came['device'] % DEVICES}")

    def fetch_session(self) -> bool:
        answer = self.send(self.wide_fetch).receive()
        answer.take("i"), answer.take("h")
        return answer.take("i") != 0

    def wait(self) -> None:
        self.send(self.waiting_fetch)

    def share_session(self) -> None:
        self.send(wire.share_fetch_request(f"member{self.came['share_session']}", 4000))

    def unread_answer(self) -> None:
        self.send(wire.fetch_request("large", [0], 0) * 4)

    def half_request(self) -> None:
        connection = self.send(b"").socket
        connection.settimeout(self.patience("half_request"))
        connection.sendall(struct.pack(">i", 9 << 20) + bytes(8 << 20))

    def ask_for_much(self) -> None:
        """Small requests that name something large again and again."""
        offsets = wire.array([wire.text("many") + wire.array([bytes(4)] * 100_000)])
        settings = wire.array([b"\4" + wire.text(str(self.target.number)) + struct.pack(">i", -1)] * 8000)
        for request in wire.frame(9, 1, wire.text(self.groups[0]) + offsets), wire.frame(32, 1, settings + b"\1"):
            self.send(request).receive()

    def commit_groups(self) -> None:
        for _ in range(GROUPS // AT_ONCE):
            names = [f"group{self.came['group'] + number}" for number in range(AT_ONCE)]
            errors = self.committer.call_all([wire.commit_request(name, "many", 8, "m" * 1000) for name in names])
            self.groups += [name for name, error in zip(names, errors) if not error]
            self.count("group", errors)

    def make_producers(self) -> None:
        for _ in range(PRODUCERS // AT_ONCE):
            first = (1 << 40) + time.time_ns() // 1000 * AT_ONCE
            batches = (wire.batch(wire.record(0, b"x"), 1, producer=first + number) for number in range(AT_ONCE))
            self.count("producer", self.producer.call_all([wire.produce_request("many", range(MANY_PARTITIONS), one) for one in batches]))

    def count(self, name: str, errors: list[int]) -> None:
        self.came[name] += len(errors)
        self.served[name] += errors.count(0)


class GoodProducer(threading.Thread):
    """Writes numbers to `orders` with acks=all, on connections that it had before the crowd came."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.wires = [Wire(node.port, "good") for node in cluster.nodes.values()]
        self.acknowledged: list[int] = []
        self.failures: list[str] = []
        self.must_end = threading.Event()

    def run(self) -> None:
        while not self.must_end.wait(0.02):
            number = len(self.acknowledged)
            request = wire.produce_request("orders", [0], wire.batch(wire.record(0, b"%d" % number), 1))
            began = time.monotonic()
            try:
                error: object = wire.first_error(self.wires[0].call(request))
            except OSError as failure:
                error = failure
            if not error:
                self.acknowledged.append(number)
                continue
            self.failures.append(f"order {number}: {error!r} after {time.monotonic() - began:.1f} s")
            self.wires.append(self.wires.pop(0))
