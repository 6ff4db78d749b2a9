"""Devices that come near the limits of docs/reference/mqtt.md. The stock system is Mosquitto."""
import socket, subprocess, threading, time
from collections import Counter
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from mqtt_wire import PING, PONG, PUBACK, PUBCOMP, PUBREC, PUBREL, SUBACK, Device, packet, publish, subscribe
from processes import begin, free_port, until
from small_node import IS_STOCK, Case, SmallNode, running
from wire import text, varint

# The minimum rate of the manual, in bytes a second.
RATE = 4096


@contextmanager
def broker(folder: Path, settings: Mapping[str, object] = {}, may_drop: bool = False) -> Iterator[int]:
    """The port of a broker that retains all MQTT topics. Unless it `may_drop` messages, Mosquitto has no limits."""
    port = free_port()
    if IS_STOCK:
        unlimited = "" if may_drop else "max_queued_messages 0\nmax_inflight_messages 0\n"
        (folder / "mosquitto.conf").write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\nlog_dest none\n{unlimited}")
        mosquitto = begin(["/usr/sbin/mosquitto", "-c", folder / "mosquitto.conf"], stderr=subprocess.DEVNULL)
        try:
            until("Mosquitto listens", lambda: is_listening(port))
            yield port
        finally:
            mosquitto.kill()
            mosquitto.wait()
        return
    gateway = {"listener": f"mqtt://127.0.0.1:{port}", "routes": "#:mqtt"}
    with running(SmallNode(folder, {**{f"millrace.gateway.mqtt.{name}": value for name, value in gateway.items()}, **settings})) as node:
        node.create("mqtt", 3)
        until("the gateway listens", lambda: "the MQTT gateway is at" in Path(node.folder, "output").read_text())
        yield port
        dropped = node.metric('gateway_dropped_messages_total{protocol="mqtt"}')
        assert may_drop or not dropped, f"the gateway has dropped {dropped} messages"


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def properties(*parts: bytes) -> bytes:
    """The properties of a packet of version 5."""
    return varint(sum(map(len, parts))) + b"".join(parts)


def mqtt_devices_on_slow_links_get_their_firmware(folder: Path) -> str:
    """The sockets fill, and the rest of the firmware makes the gateway's memory short. A camera sends a picture as slowly."""
    seconds, parts = 40, [bytes([number]) * 900_000 for number in range(7)]
    with broker(folder) as port:
        devices = {name: Device(port, keep_alive=10).subscribe(name) for name in ("firmware/a", "firmware/b")}
        Device(port).publish([(name, part) for name in devices for part in parts])
        camera, picture, beginnings = Device(port, keep_alive=10), publish("picture", bytes(RATE * seconds), 1), dict.fromkeys(devices, b"")
        began = time.monotonic()
        for second in range(seconds + 1):
            time.sleep(max(0, began + second - time.monotonic()))
            camera.send(picture[second * RATE:(second + 1) * RATE])
            for name, device in devices.items():
                beginnings[name] += device.read(RATE)
                device.send(PING)
        assert camera.next()[0] == PUBACK
        for name, device in devices.items():
            first = publish(name, parts[0])
            assert beginnings[name] + device.read(len(first) - len(beginnings[name])) == first
            assert [device.message()[1] for _ in parts[1:]] == parts[1:]
    return f"two devices read and one wrote at 4 KiB/s for {seconds} s; all messages came"


def mqtt_subscriber_slower_than_its_stream_stays_connected(folder: Path) -> str:
    """It has QoS 0. Both brokers drop messages for it: Mosquitto the newest, and Millrace the oldest."""
    count, has_ended = 3000, threading.Event()
    with broker(folder, may_drop=True) as port, ThreadPoolExecutor(1) as thread:
        panel, sensor, numbers = Device(port).subscribe("stream"), Device(port), []

        def send_stream() -> None:
            sensor.publish([("stream", b"%4000d" % number) for number in range(count)])

        def send_ends() -> None:
            while not has_ended.wait(0.1):
                sensor.publish([("stream", b"end")])

        sending = thread.submit(send_stream)
        # The last seconds outlast the time for which Millrace pauses a topic for a subscriber.
        for _ in range(20):
            numbers.append(int(panel.message()[1]))
            time.sleep(0.25)
        sending.result()
        thread.submit(send_ends)
        try:
            while (value := panel.message()[1]) != b"end":
                numbers.append(int(value))
        finally:
            has_ended.set()
        assert numbers == sorted(set(numbers))
    return f"it stayed connected, and got {len(numbers)} of {count} messages in order"


def mqtt_bridge_sends_its_backlog(folder: Path) -> str:
    """The bridge waits for no acknowledgement, and the subscriber is busy until the bridge has finished."""
    readings, orders = [("site/readings", b"%d" % number) for number in range(3000)], range(1, 1001)
    with broker(folder) as port:
        archive, bridge = Device(port).subscribe("site/readings", qos=1), Device(port)
        bridge.publish(readings)
        assert [archive.message() for _ in readings] == readings
        bridge.send(b"".join(publish("site/orders", b"1", 2, number) for number in orders))
        assert all(bridge.next()[0] == PUBREC for _ in orders)
        bridge.send(b"".join(packet(PUBREL, number.to_bytes(2, "big")) for number in orders))
        assert all(bridge.next()[0] == PUBCOMP for _ in orders)
    return f"{len(readings)} messages of QoS 1 came in order; {len(orders)} of QoS 2 were released afterwards"


def mqtt_cameras_send_large_pictures_at_once(folder: Path) -> str:
    count, picture = 60, bytes(990_000)
    with broker(folder) as port, ThreadPoolExecutor(count) as threads:
        cameras = {f"camera/{number}": Device(port) for number in range(count)}
        list(threads.map(lambda name: cameras[name].retain(name, picture), cameras))
        assert Device(port).subscribe("camera/7").message() == ("camera/7", picture)
    return f"{count} pictures of 990 kB were acknowledged"


def mqtt_device_has_a_long_will_many_properties_and_a_long_filter(folder: Path) -> str:
    name, labels = "plant/" + "x" * 1018, [b"\x26" + text(f"label-{number}") + text("value") for number in range(64)]
    with broker(folder) as port:
        will = properties() + text("plant/death") + text("x" * 7000)
        device = Device(port, connect=packet(0x10, b"\0\4MQTT\5\6\0\0" + properties() + text("plant") + will))
        device.send(packet(0x82, b"\0\1" + properties() + text(name) + b"\0"))
        assert device.next() == (SUBACK, b"\0\1\0\0")
        message = text(name) + properties(*labels) + b"21"
        device.send(packet(0x30, message))
        assert device.next() == (0x30, message)
    return "a CONNECT of 7 kB, a filter of 1,024 bytes and 64 user properties were taken"


def mqtt_hub_sends_a_subscribe_for_each_topic(folder: Path) -> str:
    """Home Assistant starts like this."""
    states = [(f"home/entity-{number}/state", b"on") for number in range(2000)]
    with broker(folder) as port:
        Device(port).publish(states, retain=True)
        hub, packets = Device(port), b"".join(subscribe(name) for name, _ in states) + PING
        began = time.monotonic()
        hub.send(packets)
        answers = [hub.next() for _ in range(2 * len(states) + 1)]
        seconds = time.monotonic() - began
        assert Counter(first for first, _ in answers) == {SUBACK: len(states), 0x31: len(states), PONG: 1}
        assert [body for first, body in answers if first == 0x31] == [text(name) + value for name, value in states]
        hub.send(publish(states[-1][0], b"off"))
        assert hub.message() == (states[-1][0], b"off")
    return f"{len(states)} SUBSCRIBEs, their retained messages and a ping took {seconds:.3f} s"


def mqtt_client_subscribes_again_in_one_packet(folder: Path) -> str:
    """MQTT.js does so after a reconnect."""
    names = [f"site/meter-{number}/power" for number in range(6000)]
    with broker(folder) as port:
        client = Device(port).subscribe(*names)
        client.send(publish(names[-1], b"230"))
        assert client.message() == (names[-1], b"230")
    return f"{len(names)} filters were granted"


def mqtt_fleet_gets_a_command_and_loses_its_link(folder: Path) -> str:
    """Each device has a will with a delay of one second."""
    names = [f"fleet/{number}" for number in range(1000)]
    session, delay = properties(b"\x11\0\0\0\x3c"), properties(b"\x18\0\0\0\1")
    with broker(folder) as port:
        office = Device(port).subscribe("fleet/#")
        fleet = [Device(port, connect=packet(0x10, b"\0\4MQTT\5\6\0\0" + session + text(name) + delay + text(name) + text("gone"))) for name in names]
        for device in fleet:
            device.send(packet(0x82, b"\0\1" + properties() + text("command") + b"\0"))
        assert all(device.next() == (SUBACK, b"\0\1\0\0") for device in fleet)
        office.send(publish("command", b"stop"))
        for device in fleet:
            assert device.message() == ("command", properties() + b"stop")
            device.close()
        assert sorted(office.message()[0] for _ in names) == sorted(names)
    return f"{len(names)} devices got the command, and each will came"


def mqtt_panels_get_more_retained_messages_than_the_cache_holds(folder: Path) -> str:
    states = [(f"many/{number:03}", bytes([number % 256]) * 40_000) for number in range(400)]
    with broker(folder) as port:
        writer = Device(port)
        writer.publish(states[::-1], retain=True)
        panels = [Device(port).subscribe("many/#") for _ in range(3)]
        for panel in panels:
            assert sorted(panel.message() for _ in states) == states
        writer.retain("many/399", b"new")
        assert panels[0].message() == ("many/399", b"new")
        assert panels[0].subscribe("many/399").message() == ("many/399", b"new")
    return f"{len(panels)} subscribers got all {len(states)} messages, 16 MB each"


def mqtt_large_retained_message_replaces_the_older_one(folder: Path) -> str:
    large = b"x" * 4_000_000
    with broker(folder, {"message.max.bytes": 8 << 20, "millrace.gateway.mqtt.max.packet.bytes": 5_000_000}) as port:
        writer = Device(port)
        writer.retain("large/map", b"old")
        early = Device(port).subscribe("large/#")
        assert early.message() == ("large/map", b"old")
        writer.retain("large/map", large)
        assert early.message() == ("large/map", large)
        assert Device(port).subscribe("large/#").message() == ("large/map", large)
    return "an earlier and a later subscriber got the message of 4 MB"


CASES: list[Case] = [
    mqtt_devices_on_slow_links_get_their_firmware, mqtt_subscriber_slower_than_its_stream_stays_connected, mqtt_bridge_sends_its_backlog,
    mqtt_cameras_send_large_pictures_at_once, mqtt_device_has_a_long_will_many_properties_and_a_long_filter,
    mqtt_hub_sends_a_subscribe_for_each_topic, mqtt_client_subscribes_again_in_one_packet, mqtt_fleet_gets_a_command_and_loses_its_link,
    mqtt_panels_get_more_retained_messages_than_the_cache_holds, mqtt_large_retained_message_replaces_the_older_one]
