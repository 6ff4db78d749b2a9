"""The scenarios in which a budget of the only broker is used up when the applications start."""
import itertools, struct, time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

import histories, wire
from application import Application
from brokers import until
from processes import output_of
from single_broker import BINARY
from stage import Stage
from wire import Wire

CLIENTS = ["java", "librdkafka", "franz-go"]
# In this time each client is refused several times.
REFUSED_SECONDS = 3
FILLER, FILLER_PARTITIONS = "filler", 200


@contextmanager
def filler(stage: Stage) -> Iterator[Wire]:
    """Creates the applications' topics, and one for the client that takes the memory. Its state goes with that topic."""
    stage.cluster.create([f"{stage.name}-{client}" for client in CLIENTS])
    stage.cluster.command("topics", "--create", "--topic", FILLER, "--partitions", str(FILLER_PARTITIONS))
    stage.cluster.wait_for("the topic exists", lambda partitions: (FILLER, FILLER_PARTITIONS - 1) in partitions)
    client = Wire(stage.cluster.nodes[1].port)
    with client.socket:
        yield client
    stage.cluster.command("topics", "--delete", "--topic", FILLER)


def fill(client: Wire, request: Callable[[int], bytes], error_of: wire.ErrorReader) -> None:
    """Sends requests with new numbers until the broker, which has taken some, refuses them all."""
    numbers = itertools.count()

    def refuses_all() -> bool:
        return all(client.call_all([request(next(numbers)) for _ in range(50)], error_of))

    until("the broker takes requests", lambda: not refuses_all())
    until("the broker refuses", refuses_all, pause=0)


def start_refused(stage: Stage, option: str, is_served: Callable[[Application], object]) -> None:
    stage.start(option, clients=CLIENTS)
    stage.consume()
    stage.send()
    time.sleep(REFUSED_SECONDS)
    served = [application.report.client for application in stage.applications if is_served(application)]
    assert not served, f"the broker has not refused {served}"


def has_written(application: Application) -> bool:
    return any(sent.is_acknowledged for sent in list(application.report.sent))


def groups(stage: Stage) -> None:
    with filler(stage) as client:
        fill(client, lambda number: wire.commit_request(f"filler-{number}", FILLER, FILLER_PARTITIONS, ""), wire.first_error)
        start_refused(stage, "defaults", lambda application: application.report.joins)


def ids(stage: Stage) -> None:
    """The operator lets the old ids expire, as doctor advises."""
    brokers = ["configs", "--alter", "--entity-type", "brokers", "--entity-default"]
    with filler(stage) as client:
        client.call(wire.frame(10, 1, wire.text("first") + b"\1"))
        fill(client, lambda number: wire.init_producer_request(f"filler-{number:02000}"), wire.top_error)
        start_refused(stage, "transactional", has_written)
        stage.cluster.command(*brokers, "--add-config", f"transactional.id.expiration.ms={REFUSED_SECONDS * 1000}")
        until("the old ids have expired", lambda: "filler-" not in output_of(BINARY, "transactions", "--bootstrap-server", stage.cluster.bootstrap, "list"))
        stage.cluster.command(*brokers, "--delete-config", "transactional.id.expiration.ms")


def producers(stage: Stage) -> None:
    """Each producer has its own connection, since the broker refuses the further producers of one connection earlier."""
    numbers = itertools.count(1 << 40)

    def is_refused() -> bool:
        client = Wire(stage.cluster.nodes[1].port)
        with client.socket:
            one = wire.batch(wire.record(0, b"x"), 1, producer=next(numbers))
            return any(client.call_all([wire.produce_request(FILLER, range(FILLER_PARTITIONS), one, timeout_ms=30_000)]))

    with filler(stage):
        until("the broker takes producers", lambda: not is_refused())
        until("the broker refuses", is_refused, pause=0)
        start_refused(stage, "idempotent", has_written)


def connections(stage: Stage) -> None:
    with filler(stage) as client, ExitStack() as opened:
        try:
            while True:
                client = Wire(stage.cluster.nodes[1].port)
                opened.enter_context(client.socket)
                client.call(wire.frame(18, 0, b""))
        except ConnectionError:
            start_refused(stage, "defaults", has_written)
        opened.close()
        until("the broker has room", lambda: stage.cluster.partitions())


def fetches(stage: Stage) -> None:
    """The applications read while the shortage lasts."""
    port, wide = stage.cluster.nodes[1].port, range(2000)
    with filler(stage), ExitStack() as opened:
        history = histories.backlog(stage.cluster, FILLER)
        stage.cluster.command("topics", "--create", "--topic", "idle", "--partitions", str(len(wide)))

        def has_no_session(partitions: range) -> bool:
            client = Wire(port)
            opened.enter_context(client.socket)
            answer = client.call(wire.fetch_request("idle", partitions, 0))
            client.socket.sendall(wire.fetch_request("idle", partitions, 600_000, opens_session=False))
            return struct.unpack(">ihi", answer.rest.read(10))[2] == 0

        for partitions in wide, wide[:100]:
            until("the broker refuses sessions", lambda: all(has_no_session(partitions) for _ in range(10)), pause=0)
        stage.start(topic=FILLER, clients=CLIENTS)
        stage.consume(history)
        stage.catch_up()
        for application in stage.applications:
            application.end()


SCENARIOS = {f"no-room-{play.__name__}": play for play in (groups, ids, producers, connections, fetches)}
