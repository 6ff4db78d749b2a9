"""Subscribed MQTT devices: their memory, and the time from a Kafka producer's send to a device.

    tests/run figures mqtt-subscribers [--devices 10000] [--commands 2000]

Three brokers each plan with 2 GiB, and share the devices. Each device subscribes with QoS 1 to a filter of its own and to one for all.
The producer sends one command at a time, with acks=all, to a topic with three replicas.
It fails if a device is refused or misses a message, or if a broker has taken more than its memory."""
import argparse, random, re, resource, socket, statistics, struct, tempfile, time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

from harness import wire
from harness.cluster import SYSTEMS, Cluster
from harness.devices import connect, packet, receive, text
from processes import DEADLINE, end_all, free_port

MEMORY_MIB, PAYLOAD, TOPIC = 2048, b"x" * 100, "commands"
GATEWAY_PORTS, METRICS_PORTS = ({node: free_port() for node in (1, 2, 3)} for _ in range(2))


class WithGateways(Cluster):
    def settings_of(self, node: int) -> dict[str, object]:
        return {"millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{GATEWAY_PORTS[node]}", "millrace.gateway.mqtt.routes": f"#:{TOPIC}",
                "millrace.http.listener": f"127.0.0.1:{METRICS_PORTS[node]}", "millrace.memory.bytes": MEMORY_MIB << 20}


def subscribe(number: int) -> socket.socket:
    device = connect(GATEWAY_PORTS[1 + number % 3], f"device-{number}")
    device.sendall(packet(0x82, b"\0\1" + text(f"to/{number}/+") + b"\1" + text("all") + b"\1"))
    assert receive(device, 6) == b"\x90\4\0\1\1\1"
    return device


def produce_request(key: str) -> bytes:
    def with_length(value: bytes) -> bytes:
        high, low = divmod(2 * len(value), 128)
        return bytes([low | 128, high] if high else [low]) + value

    batch = wire.one_record(record=with_length(b"\0\0\0" + with_length(key.encode()) + with_length(PAYLOAD) + b"\0"))
    topics = wire.array([wire.text(TOPIC) + wire.array([struct.pack(">i", 0) + batch])])
    return wire.frame(wire.PRODUCE, 3, wire.text(None) + struct.pack(">hi", -1, 30_000) + topics)


def command_ms(producer: socket.socket, name: str, devices: list[socket.socket]) -> float:
    """The time until the last of the devices has the message."""
    request = produce_request(name)
    expected = packet(0x32, text(name) + b"id" + PAYLOAD)
    id_at = 2 + len(text(name))
    began = time.perf_counter()
    producer.sendall(request)
    messages = [receive(device, len(expected)) for device in devices]
    took = time.perf_counter() - began
    for device, message in zip(devices, messages):
        assert message[:id_at] + b"id" + message[id_at + 2:] == expected
        device.sendall(packet(0x40, message[id_at:id_at + 2]))
    receive(producer, int.from_bytes(receive(producer, 4), "big"))
    return took * 1000


def fullest_budget() -> tuple[float, str]:
    shares = []
    for port in METRICS_PORTS.values():
        with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60) as answer:
            page = answer.read().decode()
        used, limits = (dict(re.findall(rf"^millrace_budget_{kind}_(\S+) (\S+)", page, re.MULTILINE)) for kind in ("used", "limit"))
        shares += [(float(used[name]) / float(limit), name) for name, limit in limits.items() if float(limit)]
    return max(shares)


def measure(folder: str, count: int, commands: int) -> None:
    cluster = WithGateways(SYSTEMS["millrace"], folder)
    cluster.create(TOPIC, "--replica-assignment 1:2:3")
    before, began = cluster.resident_mib(), time.monotonic()
    with ThreadPoolExecutor(32) as pool:
        devices = list(pool.map(subscribe, range(count)))
    print(f"| {count:,} subscribed devices | |\n|---|---|\n| all connect and subscribe, s | {time.monotonic() - began:.1f} |")
    print(f"| KiB for a device | {(cluster.resident_mib() - before) * 1024 / count:.1f} |", flush=True)
    with socket.create_connection(("127.0.0.1", cluster.nodes[1].port), 60) as producer:
        producer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        times = [command_ms(producer, f"to/{number}/set", [devices[number]]) for number in random.choices(range(count), k=commands)]
        print(f"| from a producer to one device, median, ms | {statistics.median(times):.2f} |")
        print(f"| the same, 99th percentile, ms | {statistics.quantiles(times, n=100)[-1]:.2f} |")
        print(f"| from a producer to all devices, median of 5, ms | {statistics.median(command_ms(producer, 'all', devices) for _ in range(5)):.0f} |")
    (share, budget), peak = fullest_budget(), max(broker.memory()[1] for broker in cluster.brokers)
    print(f"| the fullest budget afterwards, `{budget}` | {share:.0%} |\n| the highest peak of a broker, MiB | {peak:.0f} |")
    assert share <= 1 and peak <= MEMORY_MIB


parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("--devices", type=int, default=10_000)
parser.add_argument("--commands", type=int, default=2000)
options = parser.parse_args()
DEADLINE[0] = time.time() + 900
_, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (min(most_files, options.devices + 1024), most_files))
with tempfile.TemporaryDirectory(prefix="millrace-mqtt-") as top:
    try:
        measure(top, options.devices, options.commands)
    finally:
        end_all()
