"""Heavy but ordinary use of a small node: more retained messages than its cache holds, large ones, many filters, and a quick farewell."""
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Producer

from processes import free_port, until
from single_broker import Broker


class Wire:
    """A client of MQTT 3.1.1 that sends exactly the packets of a case."""

    def __init__(self, port: int, client_id: str = "", will: str = "") -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), 90)
        self.input = self.socket.makefile("rb")
        flags, rest = (b"\6", text(will) + text("gone")) if will else (b"\2", b"")
        self.socket.sendall(packet(0x10, b"\0\4MQTT\4" + flags + b"\0\0" + text(client_id) + rest))
        assert self.next() == (0x20, b"\0\0")

    def next(self) -> tuple[int, bytes]:
        first, size, shift = self.input.read(1)[0], 0, 0
        while (digit := self.input.read(1)[0]) > 127:
            size, shift = size | (digit & 127) << shift, shift + 7
        return first, self.input.read(size | digit << shift)

    def subscribe(self, *filters: str) -> "Wire":
        self.socket.sendall(subscribe(*filters))
        assert self.next() == (0x90, b"\0\1" + bytes(len(filters)))
        return self

    def retain(self, name: str, value: bytes) -> None:
        self.socket.sendall(packet(0x33, text(name) + b"\0\1" + value))
        assert self.next()[0] == 0x40

    def message(self) -> tuple[str, bytes]:
        first, body = self.next()
        assert first >> 4 == 3
        end = 2 + int.from_bytes(body[:2], "big")
        return body[2:end].decode(), body[end:]

    def close(self) -> None:
        self.input.close()
        self.socket.close()


def text(value: str) -> bytes:
    return len(value).to_bytes(2, "big") + value.encode()


def packet(first: int, body: bytes) -> bytes:
    size, head = len(body), bytes([first])
    while size > 127:
        size, head = size >> 7, head + bytes([size & 127 | 128])
    return head + bytes([size]) + body


def subscribe(*filters: str) -> bytes:
    return packet(0x82, b"\0\1" + b"".join(text(wanted) + b"\0" for wanted in filters))


@pytest.fixture(scope="module")
def port() -> int:
    return free_port()


@pytest.fixture(scope="module", autouse=True)
def broker(port: int, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """A node with 512 MiB, whose gateway caches 7 MiB of a topic."""
    topics = ("many", "large", "plain", "cold", "warm")
    broker = Broker("millrace", f"{tmp_path_factory.mktemp('limits')}/1", {
        "millrace.memory.bytes": 512 << 20, "message.max.bytes": 8 << 20, "millrace.gateway.mqtt.max.packet.bytes": 5_000_000,
        "millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{port}", "millrace.gateway.mqtt.retained.topics": "many,large,cold,warm",
        "millrace.gateway.mqtt.routes": ",".join(f"{topic}/#:{topic}" for topic in topics)})
    broker.start()
    broker.wait_serving()
    until("the gateway listens", lambda: "the MQTT gateway is at" in Path(broker.folder, "output").read_text())
    for topic in topics:
        broker.create(topic, 3 if topic in ("many", "large") else 1)
    yield broker
    broker.end()


def test_a_large_retained_message_replaces_the_older_one(port: int) -> None:
    writer, large = Wire(port), b"x" * 4_000_000
    writer.retain("large/map", b"old")
    early = Wire(port).subscribe("large/#")
    assert early.message() == ("large/map", b"old")
    writer.retain("large/map", large)
    assert early.message() == ("large/map", large)
    late = Wire(port).subscribe("large/#")
    assert late.message() == ("large/map", large)
    for device in (writer, early, late):
        device.close()


@pytest.mark.parametrize("topic", ["cold", "warm"])
def test_a_record_that_is_too_large_to_send_leaves_no_older_message(broker: Broker, port: int, topic: str) -> None:
    """A scan reads the records of `cold`, and the feed those of `warm`."""
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{broker.port}", "message.max.bytes": 30_000_000, "compression.type": "zstd"})
    early = Wire(port).subscribe(f"{topic}/end") if topic == "warm" else None
    fits = b"x" * 4_000_000
    records = [("unpackable", b"old"), ("unpackable", b"x" * 20_000_000), ("above", b"old"), ("above", b"x" * 6_000_000),
               ("below", b"old"), ("below", fits), ("end", b"1")]
    for name, value in records:
        producer.produce(topic, value, f"{topic}/{name}", headers=[("mqtt.retain", b"true")])
        assert producer.flush(60) == 0
    assert early is None or early.message() == (f"{topic}/end", b"1")
    reader = Wire(port).subscribe(f"{topic}/#")
    assert [reader.message(), reader.message()] == [(f"{topic}/below", fits), (f"{topic}/end", b"1")]
    assert reader.subscribe(f"{topic}/unpackable", f"{topic}/above").subscribe(f"{topic}/end").message() == (f"{topic}/end", b"1")
    for device in filter(None, (early, reader)):
        device.close()


def test_a_subscriber_gets_more_retained_messages_than_the_cache_holds(port: int) -> None:
    writer, states = Wire(port), [(f"many/{number:03}", bytes([number % 256]) * 40_000) for number in range(400)]
    for name, value in reversed(states):
        writer.retain(name, value)
    reader = Wire(port).subscribe("many/#")
    assert [reader.message() for _ in states] == states
    writer.retain("many/399", b"new")
    assert reader.message() == ("many/399", b"new")
    assert reader.subscribe("many/399").message() == ("many/399", b"new")
    writer.close()
    reader.close()


def test_many_filters_come_in_one_packet_or_in_one_packet_each(port: int) -> None:
    names = [f"plain/meter/{number}" for number in range(2000)]
    together, apart = Wire(port).subscribe(*names), Wire(port)
    apart.socket.sendall(b"".join(map(subscribe, names)) + b"\xc0\0")
    assert [apart.next()[0] for _ in range(2001)] == [0x90] * 2000 + [0xD0]
    apart.socket.sendall(packet(0x30, text(names[-1]) + b"230"))
    for device in (together, apart):
        assert device.message() == (names[-1], b"230")
        device.close()


@pytest.mark.parametrize("says_farewell", [True, False])
def test_the_packets_of_a_device_that_has_left_are_handled(port: int, says_farewell: bool) -> None:
    site = f"plain/{says_farewell}"
    witness, sensor = Wire(port).subscribe(f"{site}/#"), Wire(port, site, will=f"{site}/will")
    # Each ping ends a run of SUBSCRIBEs, so a later SUBACK meets the closed socket.
    sensor.socket.sendall((subscribe("plain/set") + b"\xc0\0") * 5 + packet(0x30, text(f"{site}/reading") + b"21") + b"\xe0\0" * says_farewell)
    sensor.close()
    # A successor writes only after the will.
    successor = Wire(port, site)
    successor.retain(f"{site}/back", b"1")
    expected = ["reading", "back"] if says_farewell else ["reading", "will", "back"]
    assert [witness.message()[0] for _ in expected] == [f"{site}/{name}" for name in expected]
    witness.close()
    successor.close()
