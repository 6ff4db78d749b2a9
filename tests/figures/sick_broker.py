"""How long a librdkafka producer waits while one broker hangs, or has a slow disk or network. Needs root, FUSE and confluent-kafka.

    tests/run figures sick-broker [FAULT ...] [--system millrace|kafka] [--brokers 3] [--partitions 12] [--rate 500] [--seconds 30]

    hang, hang-controller    SIGSTOP for 10 s, to a broker that is not or that is the active controller
    disk-MS                  each request to the broker's emulated disk takes MS instead of 1 ms
    network-MS               a proxy adds MS to each round trip between the broker and the other nodes

Without a fault it runs both hangs, and 20, 50 and 400 ms of the others. The producer has default settings, and writes records
of 1 KiB to all partitions in turn. For a hang, it gives a request up after a second, as an application that must fail over would.
Each row has the longest wait, the p50 and the p99 in ms: for the partitions that the sick broker led, and for the others.
Then come the p99 of all partitions before the fault, and from ten seconds after its start on.
"""
import argparse, asyncio, math, multiprocessing, os, signal, tempfile, time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import Producer  # type: ignore[import-not-found]
from harness import slow_disks
from harness.cluster import SYSTEMS, Cluster, Listener, System, new_topic_name
from harness.runner import fetch_kafka
from processes import DEADLINE, Failed, end_all, free_port, output_of

FAULTS = ["hang", "hang-controller", *(f"{part}-{ms}" for part in ("disk", "network") for ms in (20, 50, 400))]
HANG_SECONDS = 10
HEALTHY_SECONDS = 5
SETTLING_SECONDS = 10
KAFKA_WARM_UP_SECONDS = 40
FORK = multiprocessing.get_context("fork")
# The broker whose links are delayed, its process id, and the delay of one direction in ms. The proxy reads them.
DELAYED = FORK.Array("i", 3, lock=False)


class Wait(NamedTuple):
    """A record that was written `at` seconds after the start, and its milliseconds until the acknowledgement."""

    at: float
    partition: int
    ms: float


def socket_of(port: int) -> str:
    """The name in /proc/PID/fd of the TCP socket with this local port."""
    rows = (line.split() for table in ("tcp", "tcp6") for line in Path("/proc/net", table).read_text().splitlines()[1:])
    return next((f"socket:[{row[9]}]" for row in rows if int(row[1].split(":")[1], 16) == port and row[9] != "0"), "")


def has_socket(pid: int, name: str) -> bool:
    for file in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(OSError):
            if os.readlink(file) == name:
                return True
    return False


class End(asyncio.Protocol):
    """One end of a connection through the proxy to `node`. It passes on what it receives."""

    def __init__(self, node: int, target: int, other: "End | None" = None) -> None:
        self.node, self.target, self.other = node, target, other
        self.caller: str = other.caller if other else ""
        self.is_from: dict[int, bool] = {}
        self.last_due, self.delayed_writes = 0.0, 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        if not self.other:
            self.caller = socket_of(transport.get_extra_info("peername")[1])
            transport.pause_reading()
            self.connecting = asyncio.ensure_future(self.connect())

    async def connect(self) -> None:
        try:
            _, self.other = await asyncio.get_running_loop().create_connection(
                lambda: End(self.node, self.target, self), "127.0.0.1", self.target)
            self.transport.resume_reading()
        except OSError:
            self.transport.close()

    def data_received(self, data: bytes) -> None:
        assert self.other
        node, pid, millis = DELAYED[:]
        if millis and pid not in self.is_from:
            self.is_from[pid] = has_socket(pid, self.caller)
        is_delayed = millis and (node == self.node) != self.is_from[pid]
        loop = asyncio.get_running_loop()
        if is_delayed or self.delayed_writes:
            # Later bytes never overtake earlier ones, also when the delay ends.
            self.last_due = max(loop.time() + (millis / 1000 if is_delayed else 0), self.last_due + 1e-6)
            self.delayed_writes += 1
            loop.call_at(self.last_due, self.write_late, data)
        else:
            self.other.transport.write(data)

    def write_late(self, data: bytes) -> None:
        assert self.other
        self.delayed_writes -= 1
        if not self.other.transport.is_closing():
            self.other.transport.write(data)

    def connection_lost(self, error: Exception | None) -> None:
        if self.other:
            self.other.transport.close()


async def serve_proxies(routes: list[tuple[int, int, int]]) -> None:
    for node, port, target in routes:
        await asyncio.get_running_loop().create_server(partial(End, node, target), "127.0.0.1", port)
    await asyncio.Event().wait()


class Proxied(Cluster):
    """Brokers that reach each other through a proxy. Clients reach them directly."""

    def __init__(self, system: System, folder: str, stack: ExitStack) -> None:
        nodes = range(1, self.size + 1)
        self.ports = {node: {name: (free_port(), free_port()) for name in ("PEERS", "CONTROLLER")} for node in nodes}
        routes = [(node, *pair) for node in nodes for pair in self.ports[node].values()]
        proxy = FORK.Process(target=lambda: asyncio.run(serve_proxies(routes)), daemon=True)
        proxy.start()
        stack.callback(proxy.kill)
        super().__init__(system, folder)

    def more_listeners(self) -> list[Listener]:
        proxy, own = self.ports[len(self.nodes) + 1]["PEERS"]
        return [Listener("PEERS", own, proxy)]

    def controller_ports(self, node: int) -> tuple[int, int]:
        return self.ports[node]["CONTROLLER"]

    def settings_of(self, node: int) -> dict[str, object]:
        return {"inter.broker.listener.name": "PEERS",
                "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT,CONTROLLER:PLAINTEXT"}


def write(producer: Producer, topic: str, seconds: float, sizes: argparse.Namespace, at_hang_end: Callable[[], None] = lambda: None) -> list[Wait]:
    """Writes at a steady rate. `at_hang_end` is called from HANG_SECONDS on."""
    waits: list[Wait] = []
    began = time.monotonic()

    def note(at: float, error: object, record: Any) -> None:
        waits.append(Wait(at, record.partition(), math.inf if error else record.latency() * 1000))

    for number in range(int(seconds * sizes.rate)):
        at = number / sizes.rate
        while (early := began + at - time.monotonic()) > 0:
            producer.poll(max(early, 0.001))
        if at >= HANG_SECONDS:
            at_hang_end()
        producer.produce(topic, bytes(1024), partition=number % sizes.partitions, on_delivery=partial(note, at))
    if producer.flush(120) or any(wait.ms == math.inf for wait in waits):
        raise Failed("a write has failed")
    return waits


def percentile(waits: Iterable[Wait], percent: int) -> str:
    times = sorted(wait.ms for wait in waits)
    return f"{times[(len(times) - 1) * percent // 100]:,.0f}" if times else "-"


def set_fault(cluster: Cluster, node: int, fault: str, is_on: bool) -> None:
    part, _, millis = fault.partition("-")
    process = cluster.nodes[node].process
    if part == "hang":
        process.send_signal(signal.SIGSTOP if is_on else signal.SIGCONT)
    elif part == "disk":
        output_of(slow_disks.TOOL, "set", slow_disks.MOUNTED[node % cluster.size], f"latency_us={1000 * int(millis) if is_on else 1000}")
    else:
        DELAYED[:] = [node, process.pid, int(millis) // 2 if is_on else 0]


def measure(cluster: Cluster, fault: str, sizes: argparse.Namespace, warm_up: float) -> str:
    topic = new_topic_name()
    cluster.create(topic, f"--partitions {sizes.partitions} --replication-factor 3")
    is_hang = fault.startswith("hang")
    patience = {"socket.timeout.ms": 1000, "topic.metadata.refresh.interval.ms": 1000} if is_hang else {}
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0, **patience})
    write(producer, topic, warm_up, sizes)
    healthy = write(producer, topic, HEALTHY_SECONDS, sizes)
    controller = cluster.controller()
    sick = controller if fault == "hang-controller" else next(node for node in cluster.nodes if node != controller)
    led = {index for (_, index), partition in cluster.brokers[0].metadata(topic)[1].items() if partition.leader == sick}
    end_fault = cache(partial(set_fault, cluster, sick, fault, False))
    set_fault(cluster, sick, fault, True)
    waits = write(producer, topic, sizes.seconds, sizes, end_fault if is_hang else lambda: None)
    end_fault()
    groups = [[wait for wait in waits if (wait.partition in led) == is_led] for is_led in (True, False)]
    cells = [" / ".join(percentile(group, percent) for percent in (100, 50, 99)) for group in groups]
    settled = percentile((wait for wait in waits if wait.at >= SETTLING_SECONDS), 99)
    return f"| {fault} | {' | '.join(cells)} | {percentile(healthy, 99)} | {settled} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("faults", nargs="*", default=FAULTS)
    parser.add_argument("--system", choices=SYSTEMS, default="millrace")
    for option, default in {"brokers": 3, "partitions": 12, "rate": 500, "seconds": 30}.items():
        parser.add_argument(f"--{option}", type=int, default=default)
    sizes = parser.parse_intermixed_args()
    system = SYSTEMS[sizes.system]
    is_kafka = system.product == "kafka"
    if is_kafka:
        fetch_kafka()
    Proxied.size = sizes.brokers
    print("| fault | led by the sick broker | other partitions | healthy p99 | p99 after 10 s |\n|---|---|---|---|---|")
    with slow_disks.mounted(["size_mib=2048"], sizes.brokers):
        # Kafka's cluster stays warm. Millrace would take each further fault for a relapse, and stay out for longer.
        for faults in [sizes.faults] if is_kafka else [[fault] for fault in sizes.faults]:
            with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
                stack.callback(end_all)
                for place, fault in enumerate(faults):
                    DEADLINE[0] = time.time() + 300 + sizes.seconds
                    if place == 0:
                        cluster = Proxied(system, folder, stack)
                    cluster.wait_in_sync()
                    print(measure(cluster, fault, sizes, KAFKA_WARM_UP_SECONDS if is_kafka and place == 0 else 2), flush=True)
                end_all()
                cluster.remove_data()


if __name__ == "__main__":
    main()
