"""Ways to make a node hold state, each as an ordinary application would."""
import itertools, select
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import wire
from processes import until
from small_node import SmallNode
from wire import Wire

CONNECTIONS, AT_ONCE = 8, 64
COORDINATOR_LOAD_IN_PROGRESS = 14
# The partitions of the topic that groups, producers and fetches use.
TOPIC, PARTITIONS = "events", 50


def prepare(node: SmallNode) -> None:
    """Creates the topic, and waits until all shards of both coordinators answer."""
    node.create(TOPIC, PARTITIONS)
    client = Wire(node.port)
    for kind in b"\0", b"\1":
        client.call(wire.frame(10, 1, wire.text("first") + kind))
    commits = [wire.commit_request(f"first-{number}", TOPIC, 1, "") for number in range(300)]
    starts = [wire.init_producer_request(f"first-{number}") for number in range(300)]
    until("the group coordinator has loaded", lambda: not any(client.call_all(commits)), 120, 0.3)
    until("the transaction coordinator has loaded", lambda: not any(client.call_all(starts, wire.top_error)), 120, 0.3)
    client.socket.close()


def send_until_refused(node: SmallNode, requests: Iterator[bytes], error_of: wire.ErrorReader) -> int:
    """Returns how many the node took. Ends after a round in which the node has refused every request."""
    wires, taken = [Wire(node.port) for _ in range(CONNECTIONS)], 0
    # Kafka answers so while it gets the next block of producer ids.
    again: list[bytes] = []
    while True:
        batch = again + list(itertools.islice(requests, CONNECTIONS * AT_ONCE - len(again)))
        rounds = [(client, batch[number::CONNECTIONS]) for number, client in enumerate(wires)]
        for client, some in rounds:
            client.socket.sendall(b"".join(some))
        errors = [(request, error_of(client.receive())) for client, some in rounds for request in some]
        again = [request for request, error in errors if error == COORDINATOR_LOAD_IN_PROGRESS]
        accepted = sum(not error for _, error in errors)
        if not accepted and not again:
            break
        taken += accepted
    for client in wires:
        client.socket.close()
    return taken


def transactional_ids(node: SmallNode, most: int) -> int:
    """Flink's sink takes a new id for each subtask and checkpoint."""
    names = (f"orders-sink-{number % 4}-{number // 4}" for number in range(most))
    return send_until_refused(node, map(wire.init_producer_request, names), wire.top_error)


def groups(partitions: int) -> Callable[[SmallNode, int], int]:
    """A service takes a random group id at each start."""
    def commit(node: SmallNode, most: int) -> int:
        one = wire.commit_request("#" * 36, TOPIC, partitions, "")
        requests = (one.replace(b"#" * 36, b"%06d%030d" % (partitions, number)) for number in range(most))
        return send_until_refused(node, requests, wire.first_error)

    return commit


def members(node: SmallNode, most: int) -> int:
    """Each instance of a service is the only member of its group."""
    requests = (wire.join_request(f"cache-{number:030}", TOPIC) for number in range(most))
    return send_until_refused(node, requests, wire.flexible_error)


def producers(node: SmallNode, most: int) -> int:
    """Short-lived producers each write once to all partitions."""
    batches = (wire.batch(wire.record(0, b"x"), 1, producer=(1 << 40) + number) for number in range(most))
    return send_until_refused(node, (wire.produce_request(TOPIC, range(PARTITIONS), one, timeout_ms=30_000) for one in batches), wire.first_error)


@contextmanager
def connections(node: SmallNode, count: int, request: bytes = b"") -> Iterator[list[Wire]]:
    """Connections that have been answered once, and have then sent `request`."""
    opened: list[Wire] = []
    try:
        while len(opened) < count:
            # Kafka's listener has a backlog of 50.
            some = [Wire(node.port) for _ in range(min(40, count - len(opened)))]
            opened += some
            for client in some:
                client.socket.sendall(wire.frame(18, 0, b""))
            for client in some:
                client.receive()
                client.socket.sendall(request)
        yield opened
    finally:
        for client in opened:
            client.socket.close()


def count_answered(clients: list[Wire]) -> int:
    """How many have an answer to read, or have been closed."""
    watched = select.poll()
    for client in clients:
        watched.register(client.socket, select.POLLIN)
    return len(watched.poll(0))
