"""The MQTT gateway beside Mosquitto with the bridge of tests/compat/ecosystem: messages a second with QoS 1, and the memory of idle devices.

Needs Debian's mosquitto, and in MILLRACE_TEST_PYTHON a Python with tests/compat/ecosystem/requirements.txt.
A message counts when the cluster has it, since Mosquitto acknowledges before that."""
import os, resource, shutil, subprocess, sys, tempfile, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.cluster import SYSTEMS, Cluster
from harness.devices import connect, packet, receive, text
from processes import DEADLINE, TOP, begin, end_all, free_port, until

DEVICES, WINDOW, PAYLOAD = 8, 100, b"x" * 100
# Both runs last some seconds.
GATEWAY_MESSAGES, BRIDGE_MESSAGES = 800_000, 8_000
# A broker with 20,000 open files takes so many.
IDLE_DEVICES = 7_000
GATEWAY_PORT = free_port()


class WithGateway(Cluster):
    def settings_of(self, node: int) -> dict[str, object]:
        gateway: dict[str, object] = {"millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{GATEWAY_PORT}",
                                      "millrace.gateway.mqtt.routes": "#:direct"}
        return gateway if node == 1 else {}


def publish(port: int, device: int, messages: int) -> None:
    """Sends a window of messages at a time, and checks their acknowledgements."""
    ids = [number.to_bytes(2, "big") for number in range(1, WINDOW + 1)]
    window = b"".join(packet(0x32, text(f"meters/{device}") + number + PAYLOAD) for number in ids)
    answers = b"".join(packet(0x40, number) for number in ids)
    with connect(port, f"busy-{device}") as connection:
        for _ in range(messages // WINDOW):
            connection.sendall(window)
            assert receive(connection, len(answers)) == answers


def rate(cluster: Cluster, port: int, topic: str, messages: int) -> float:
    def written() -> int:
        return sum(int(line.split(":")[2]) for line in cluster.command(f"get-offsets --topic {topic}").split())

    before, began = written(), time.monotonic()
    with ThreadPoolExecutor(DEVICES) as pool:
        list(pool.map(lambda device: publish(port, device, messages // DEVICES), range(DEVICES)))
    until("the cluster has all messages", lambda: written() >= before + messages, seconds=300, pause=0.1)
    return messages / (time.monotonic() - began)


def idle_kib(port: int, process: int) -> float:
    """Resident memory for each idle device, without the kernel's for its socket."""
    def resident() -> int:
        return int(Path(f"/proc/{process}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    before = resident()
    connections = [connect(port, f"idle-{device}") for device in range(IDLE_DEVICES)]
    grown = resident() - before
    for connection in connections:
        connection.close()
    return grown / IDLE_DEVICES / 1024


def measure(folder: str) -> None:
    cluster, port = WithGateway(SYSTEMS["millrace"], folder), free_port()
    Path(folder, "mosquitto.conf").write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\nmax_queued_messages 0\nset_tcp_nodelay true\n")
    log = Path(folder, "mosquitto.log")
    with log.open("w") as output:
        mosquitto = begin([shutil.which("mosquitto") or "/usr/sbin/mosquitto", "-c", f"{folder}/mosquitto.conf"], stderr=output)
    until("Mosquitto runs", lambda: "running" in log.read_text())
    for topic in ("direct", "bridged"):
        cluster.create(topic, "--partitions 12")
    bridge = begin([os.environ.get("MILLRACE_TEST_PYTHON", sys.executable), f"{TOP}/tests/compat/ecosystem/mqtt_bridge.py",
                    "127.0.0.1", str(port), "#", cluster.bootstrap, "bridged"], stdout=subprocess.PIPE)
    if not bridge.stdout.readline():
        sys.exit("the bridge did not start; see --help for what it needs")
    print("| way | messages/s with QoS 1 | KiB for an idle device |\n|---|---|---|")
    for way, at, process, topic, messages in [("Mosquitto and the bridge", port, mosquitto.pid, "bridged", BRIDGE_MESSAGES),
                                              ("Millrace", GATEWAY_PORT, cluster.nodes[1].process.pid, "direct", GATEWAY_MESSAGES)]:
        # Before the load, whose freed memory the devices would use again.
        memory = idle_kib(at, process)
        rate(cluster, at, topic, DEVICES * WINDOW)
        print(f"| {way} | {rate(cluster, at, topic, messages):,.0f} | {memory:.1f} |", flush=True)


DEADLINE[0] = time.time() + 900
_, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (min(most_files, 2 * IDLE_DEVICES), most_files))
with tempfile.TemporaryDirectory(prefix="millrace-mqtt-") as top:
    try:
        measure(top)
    finally:
        end_all()
