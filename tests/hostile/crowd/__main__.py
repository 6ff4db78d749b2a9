"""A crowd of greedy clients neither starves nor ends a small node, and ten times as many take no more of it.

MILLRACE_BIN names the binary.
"""
import resource, signal, tempfile, threading, time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import wire
from capped import MEMORY_MIB, NODES, Cluster
from clients import MANY_PARTITIONS, WIDE_PARTITIONS, Crowd, GoodProducer, open_tail
from processes import DEADLINE, end_all, until
from wire import Wire

# The crowd must fill these budgets so far, or it proves nothing.
FILLED = {"coordinators": 0.7, "producers": 0.7, "sessions": 0.7}


class Scene:
    """The crowd aims at a node that is not the active controller. That one leads `orders`."""

    def __init__(self, folder: Path) -> None:
        self.cluster = cluster = Cluster(folder)
        self.controller = until("a controller", cluster.controller)
        target, third = (number for number in NODES if number != self.controller)
        self.target = cluster.nodes[target]
        for topic, partitions in ("wide", WIDE_PARTITIONS), ("many", MANY_PARTITIONS), ("dense", 1), ("large", 1), ("readings", 1):
            cluster.tool(f"topics --create --topic {topic} --replica-assignment {','.join([str(target)] * partitions)}")
        cluster.tool(f"topics --create --topic orders --replica-assignment {self.controller}:{target}:{third} --config min.insync.replicas=2")
        cluster.tool(f"topics --create --topic __consumer_offsets --replica-assignment {target}:{third}:{self.controller} --config cleanup.policy=compact")
        cluster.tool("produce --topic large", stdin=("x" * 500_000 + "\n") * 40)
        cluster.tool("groups reset-offsets first --topic orders --to-earliest --execute")
        self.admin = Wire(self.target.port, "good")
        dense = wire.produce_request("dense", [0], wire.dense_batch())
        assert self.admin.call_all([dense] * 2) == [0, 0]
        self.producer = GoodProducer(cluster)
        until("the first order", lambda: self.admin.leader_and_isr("orders")[1] == [*NODES])
        self.producer.start()

    def write_large_requests(self) -> None:
        """Together they exceed the budget of requests. All begin before the first ends, and none may be closed."""
        request = wire.produce_request("absent", [0], bytes(900_000))
        writers = [Wire(self.target.port, "good") for _ in range(100)]
        is_begun = threading.Barrier(len(writers))

        def write(writer: Wire) -> None:
            with writer.socket:
                writer.socket.sendall(request[:600_000])
                with suppress(threading.BrokenBarrierError):
                    is_begun.wait(1)
                writer.call(request[600_000:])

        with ThreadPoolExecutor(len(writers)) as threads:
            list(threads.map(write, writers))

    def peaks(self) -> list[int]:
        return [round(node.memory()[1]) for node in self.cluster.nodes.values()]

    def wait_for_orders(self) -> None:
        before = len(self.producer.acknowledged)
        until("orders are acknowledged", lambda: len(self.producer.acknowledged) >= before + 20)

    def gather(self, size: int, is_first: bool = False) -> Crowd:
        crowd = Crowd(self.cluster, self.target, is_first)
        began = time.time()
        crowd.come(size)
        self.wait_for_orders()
        print(f"size {size} in {time.time() - began:.0f} s: peaks of {self.peaks()} MiB;",
              ", ".join(f"{kind} {count} ({count - crowd.served[kind]} saw a refusal)" for kind, count in crowd.came.items()), flush=True)
        for budget, least in FILLED.items():
            used, limit = (self.target.metric(f'budget_{what}_bytes{{budget="{budget}"}}') for what in ("used", "limit"))
            assert least * limit <= used <= limit, f"{budget} has {used} of {limit} bytes"
        for node in self.cluster.nodes.values():
            assert node.process.poll() is None, node.describe_end()
            assert "budget of 304 connections is used up" in node.log() and "Too many open files" not in node.log()
            assert node.metric("isr_shrinks_total") == 0
        return crowd

    def serves_again(self, crowd: Crowd) -> None:
        """Committed offsets outlast their clients, so the operator deletes those groups."""
        crowd.leave()
        for node in self.cluster.nodes.values():
            until("the connections are free", lambda: node.metric('budget_used_files{budget="connections"}') < 100, 120)
        delete = wire.frame(42, 0, wire.array(map(wire.text, crowd.groups)))
        commit = wire.commit_request(f"new{crowd.came['group']}", "many", 1, "")
        newcomer = Wire(self.target.port, "good")
        newcomer.call(delete)
        assert newcomer.call_all([commit]) == [0]
        self.cluster.tool("produce --topic many", stdin="a new idempotent producer\n")
        until("a new tail", lambda: is_served(self.target.http, open_tail, "good"), 120)
        until("a new device", lambda: is_served(self.target.mqtt, wire.publish, "good"))

    def replace_controller(self) -> None:
        killed = self.cluster.nodes[self.controller]
        assert self.cluster.controller() == self.controller, "the crowd has caused an election"
        assert len(self.producer.failures) <= len(NODES), self.producer.failures[:10]
        killed.end(signal.SIGKILL)
        until("another controller", self.cluster.controller)
        self.wait_for_orders()
        killed.start()
        until("the killed node is in sync again", lambda: self.admin.leader_and_isr("orders")[1] == [*NODES], 120)

    def check_orders(self) -> None:
        self.producer.must_end.set()
        self.producer.join()
        end = self.cluster.tool("get-offsets --topic orders").split(":")[-1].strip()
        stored = set(map(int, self.cluster.tool(f"consume --topic orders --from-beginning --max-messages {end}").split()))
        lost = set(self.producer.acknowledged) - stored
        assert not lost, f"acknowledged orders are lost: {sorted(lost)[:10]}"
        print(f"none of {len(self.producer.acknowledged)} orders is lost")


def is_served(port, action, user):
    with suppress(OSError), wire.connect(port) as connection:
        return action(connection, user)


def main() -> None:
    DEADLINE[0] = time.time() + 900
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most_files, 16_384), most_files))
    with tempfile.TemporaryDirectory(prefix="crowd-") as folder:
        try:
            scene = Scene(Path(folder))
            scene.write_large_requests()
            crowd = scene.gather(1, is_first=True)
            assert all(crowd.served[kind] for kind in crowd.came), f"a kind of client was never served: {crowd.served}"
            # The large crowd will meet the sessions and producers of an earlier one. So must the one that it is compared with.
            scene.serves_again(crowd)
            crowd = scene.gather(1)
            before = scene.target.memory()[1]
            scene.serves_again(crowd)
            crowd = scene.gather(10)
            after = scene.target.memory()[1]
            assert after < 1.1 * before and after < MEMORY_MIB, f"the peak grew from {before} to {after} MiB"
            scene.replace_controller()
            scene.serves_again(crowd)
            scene.check_orders()
        except BaseException:
            for output in sorted(Path(folder).glob("*/output")):
                print(output, *output.read_text(errors="replace").splitlines()[-12:], sep="\n")
            raise
        finally:
            end_all()
    print("test result: ok. 1 passed; 0 failed")


main()
