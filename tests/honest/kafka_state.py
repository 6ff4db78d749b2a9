"""Users who make a node hold much state. After each of them, another application must be able to start."""
import base64, resource, struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import holdings, wire
from holdings import PARTITIONS, TOPIC
from processes import free_port, until
from small_node import IS_STOCK, Case, NoCounterpart, SmallNode, running
from wire import Wire

# The cases that run at once share this process's files.
MOST_CONNECTIONS = min(6000, resource.getrlimit(resource.RLIMIT_NOFILE)[1] // 3)
ONE_RECORD = wire.batch(wire.record(0, b"x"), 1)


@contextmanager
def prepared(node: SmallNode) -> Iterator[SmallNode]:
    with running(node):
        holdings.prepare(node)
        yield node
        serves_a_newcomer(node)


def serves_a_newcomer(node: SmallNode) -> None:
    """A new group, a new idempotent producer, and a new transactional id."""
    client = Wire(node.port)
    write = wire.produce_request(TOPIC, [0], wire.batch(wire.record(0, b"x"), 1, producer=1 << 50), timeout_ms=30_000)
    assert client.call_all([wire.commit_request("newcomer", TOPIC, PARTITIONS, ""), write]) == [0, 0]
    assert holdings.send_until_refused(node, iter([wire.init_producer_request("newcomer")]), wire.top_error) == 1
    client.socket.close()


def holds(folder: Path, fill: Callable[[SmallNode, int], int], count: int, what: str) -> str:
    with prepared(SmallNode(folder)) as node:
        taken = fill(node, count)
        assert taken == count, f"the node took only {taken} of {count} {what}"
    return f"{count} {what}"


def a_week_of_checkpoints(folder: Path) -> str:
    return holds(folder, holdings.transactional_ids, 4 * 60 * 24 * 7, "transactional ids")


def an_operator_deletes_old_ids(folder: Path) -> str:
    if IS_STOCK:
        raise NoCounterpart
    with prepared(SmallNode(folder)) as node:
        assert holdings.transactional_ids(node, 5000) == 5000
        brokers = "configs --alter --entity-type brokers --entity-default"
        node.tool(f"{brokers} --add-config transactional.id.expiration.ms=3600000")
        assert node.tool("transactions list").count("orders-sink") == 5000
        node.tool(f"{brokers} --add-config transactional.id.expiration.ms=100")
        until("the ids have expired", lambda: node.metric('budget_used_bytes{budget="transactions"}') == 0)
        assert "orders-sink" not in node.tool("transactions list")
        node.tool(f"{brokers} --delete-config transactional.id.expiration.ms")
    return "5000 ids, without a restart"


def a_new_group_at_each_start(folder: Path) -> str:
    return holds(folder, holdings.groups(PARTITIONS), 8000, f"groups with {PARTITIONS} offsets")


def a_group_for_each_instance(folder: Path) -> str:
    return holds(folder, holdings.members, 3000, "groups with a member")


def a_new_producer_for_each_job(folder: Path) -> str:
    return holds(folder, holdings.producers, 4000, f"producers on {PARTITIONS} partitions")


def a_fleet_of_idle_clients(folder: Path) -> str:
    with ExitStack() as fleet, prepared(SmallNode(folder)) as node:
        clients = fleet.enter_context(holdings.connections(node, MOST_CONNECTIONS))
        assert holdings.count_answered(clients) == 0, "connections were closed"
    return f"{MOST_CONNECTIONS} connections"


def many_consumers_wait(folder: Path) -> str:
    count, fetch = MOST_CONNECTIONS // 2, wire.fetch_request(TOPIC, range(PARTITIONS), 600_000, opens_session=False)
    with prepared(SmallNode(folder)) as node, holdings.connections(node, count, fetch) as clients:
        writer = Wire(node.port)
        writer.call(wire.frame(18, 0, b""))
        assert holdings.count_answered(clients) == 0, "fetches did not wait"
        assert writer.call_all([wire.produce_request(TOPIC, [7], ONE_RECORD, timeout_ms=30_000)]) == [0]
        assert all(ONE_RECORD[16:] in client.receive().rest.read() for client in clients), "a fetch came back without the record"
    return f"{count} fetches of {PARTITIONS} partitions"


def wide_consumers_keep_their_sessions(folder: Path) -> str:
    with prepared(SmallNode(folder)) as node:
        node.create("wide", 1000)
        with holdings.connections(node, 200, wire.fetch_request("wide", range(1000), 0)) as clients:
            answers = [client.receive() for client in clients]
            assert all(wire.top_error(answer) == 0 and answer.take("i") for answer in answers), "a fetch got no session"
    return "200 sessions of 1000 partitions"


def workers_of_a_wide_queue(folder: Path) -> str:
    with prepared(SmallNode(folder)) as node, holdings.connections(node, 200) as clients:
        node.create("jobs", 500)
        topic_id = base64.urlsafe_b64decode(node.tool("topics --describe --topic jobs").split("TopicId:")[1].split()[0] + "==")
        errors = {wire.flexible_error(client.call(wire.share_fetch_request(f"{number:021}A", 500, 0, topic_id))) for number, client in enumerate(clients)}
        assert errors == {0}, errors
    return "200 share sessions of 500 partitions"


def a_fleet_logs_in_at_once(folder: Path) -> str:
    port, secured, controller = (free_port() for _ in range(3))
    listeners = f"PLAINTEXT://127.0.0.1:{port},FLEET://127.0.0.1:{secured}"
    account = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_fleet="{wire.PASSWORD}";'
    node = SmallNode(folder, {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}", "advertised.listeners": listeners,
        "controller.quorum.voters": f"1@127.0.0.1:{controller}", "sasl.enabled.mechanisms": "PLAIN",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,FLEET:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "listener.name.fleet.plain.sasl.jaas.config": account})
    node.port = port
    login, count = f"\0fleet\0{wire.PASSWORD}".encode(), MOST_CONNECTIONS // 6
    with prepared(node), ExitStack() as fleet:
        clients = []
        for _ in range(count):
            clients.append(client := Wire(secured))
            fleet.enter_context(client.socket)
            client.call(wire.frame(17, 1, wire.text("PLAIN")))
        for client in clients:
            client.socket.sendall(wire.frame(36, 0, struct.pack(">i", len(login)) + login))
        assert {client.receive().take("h") for client in clients} == {0}
    return f"{count} logins of one user"


def a_tool_reads_the_settings_of_all_topics(folder: Path) -> str:
    names = [wire.text(f"topic-{number}") for number in range(1000)]
    with prepared(SmallNode(folder)) as node:
        client = Wire(node.port)
        client.socket.settimeout(120)
        client.call(wire.frame(19, 2, wire.array(name + struct.pack(">ihii", 1, 1, 0, 0) for name in names) + struct.pack(">ib", 120_000, 0)))
        describe = wire.frame(32, 1, wire.array(b"\2" + name + struct.pack(">i", -1) for name in names) + b"\1")
        until("one answer has all topics", lambda: client.call(describe).rest.read().count(wire.text("unclean.leader.election.enable")) >= 2 * len(names), pause=0.5)
    return f"{len(names)} topics in one answer"


def charge_for_a_real_byte(folder: Path, budget: str, fill: Callable[[SmallNode, int], object], count: int) -> float:
    """The first items also fill buffers and caches, so only the later ones are compared."""
    with running(SmallNode(folder, {"millrace.tail.bytes": 1 << 20})) as node:
        holdings.prepare(node)
        uses = []
        for items in count // 3, count:
            fill(node, items)
            uses.append((node.metric(f'budget_used_bytes{{budget="{budget}"}}') / 2**20, node.memory()[0]))
        (charged, real), (charged_later, real_later) = uses
        return round((charged_later - charged) / (real_later - real), 2)


def charges_are_close_to_the_real_memory(folder: Path) -> str:
    """The memory of the process must grow by what the budgets count, within a factor of 1.5."""
    if IS_STOCK:
        raise NoCounterpart
    with ExitStack() as clients:
        def fetch(node: SmallNode, count: int, wait_ms: int) -> None:
            """A fetch that does not wait opens a session."""
            node.tool("topics --create --if-not-exists --topic idle --partitions 500")
            request = wire.fetch_request("idle", range(500), wait_ms, opens_session=not wait_ms)
            for _ in range(count // 10):
                waiting = node.metric('budget_used_bytes{budget="waiting"}')
                opened = clients.enter_context(holdings.connections(node, 10, request))
                until("the fetches have begun", lambda: holdings.count_answered(opened) == 10 or
                      wait_ms and node.metric('budget_used_bytes{budget="waiting"}') > waiting, pause=0.01)

        kinds: list[tuple[str, str, Callable[[SmallNode, int], object], int]] = [
            ("ids", "transactions", holdings.transactional_ids, 90_000),
            ("offsets", "coordinators", holdings.groups(PARTITIONS), 9000),
            ("groups", "coordinators", holdings.groups(1), 45_000),
            ("members", "coordinators", holdings.members, 6000),
            ("producers", "producers", holdings.producers, 6000),
            ("waiting fetches", "waiting", lambda node, count: fetch(node, count, 600_000), 300),
            ("sessions", "sessions", lambda node, count: fetch(node, count, 0), 300)]
        factors = {kind: charge_for_a_real_byte(folder / kind, budget, fill, count) for kind, budget, fill, count in kinds}
    assert all(1 / 1.5 <= factor <= 1.5 for factor in factors.values()), factors
    return f"charge for a real byte: {factors}"


CASES: list[Case] = [
    a_week_of_checkpoints, an_operator_deletes_old_ids,
    a_new_group_at_each_start, a_group_for_each_instance, a_new_producer_for_each_job, a_fleet_of_idle_clients,
    many_consumers_wait, wide_consumers_keep_their_sessions, workers_of_a_wide_queue, a_fleet_logs_in_at_once,
    a_tool_reads_the_settings_of_all_topics, charges_are_close_to_the_real_memory]
