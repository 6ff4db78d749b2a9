"""The edges of a small node: records that are too large, devices that stop reading, and a quick farewell.

Heavy but ordinary use is in tests/honest."""
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Producer

from mqtt_wire import PING, Device, publish, subscribe
from processes import free_port, until
from single_broker import Broker


@pytest.fixture(scope="module")
def port() -> int:
    return free_port()


@pytest.fixture(scope="module", autouse=True)
def broker(port: int, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """A node with 512 MiB, whose gateway holds 9 MiB for subscribers."""
    topics = ("plain", "cold", "warm")
    broker = Broker("millrace", f"{tmp_path_factory.mktemp('limits')}/1", {
        "millrace.memory.bytes": 512 << 20, "message.max.bytes": 8 << 20, "millrace.gateway.mqtt.max.packet.bytes": 5_000_000,
        "millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{port}", "millrace.gateway.mqtt.retained.topics": "cold,warm",
        "millrace.gateway.mqtt.routes": ",".join(f"{topic}/#:{topic}" for topic in topics)})
    broker.start()
    broker.wait_serving()
    until("the gateway listens", lambda: "the MQTT gateway is at" in Path(broker.folder, "output").read_text())
    for topic in topics:
        broker.create(topic, 1)
    yield broker
    broker.end()


@pytest.mark.parametrize("topic", ["cold", "warm"])
def test_a_record_that_is_too_large_to_send_leaves_no_older_message(broker: Broker, port: int, topic: str) -> None:
    """A scan reads the records of `cold`, and the feed those of `warm`."""
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{broker.port}", "message.max.bytes": 30_000_000, "compression.type": "zstd"})
    early = Device(port).subscribe(f"{topic}/end") if topic == "warm" else None
    fits = b"x" * 4_000_000
    records = [("unpackable", b"old"), ("unpackable", b"x" * 20_000_000), ("above", b"old"), ("above", b"x" * 6_000_000),
               ("below", b"old"), ("below", fits), ("end", b"1")]
    for name, value in records:
        producer.produce(topic, value, f"{topic}/{name}", headers=[("mqtt.retain", b"true")])
        assert producer.flush(60) == 0
    assert early is None or early.message() == (f"{topic}/end", b"1")
    reader = Device(port).subscribe(f"{topic}/#")
    assert [reader.message(), reader.message()] == [(f"{topic}/below", fits), (f"{topic}/end", b"1")]
    assert reader.subscribe(f"{topic}/unpackable", f"{topic}/above").subscribe(f"{topic}/end").message() == (f"{topic}/end", b"1")
    for device in filter(None, (early, reader)):
        device.close()


# More than the sockets at both ends buffer.
BLOCKING = b"x" * 4_900_000


def test_a_device_is_heard_and_its_keep_alive_is_checked_while_a_write_to_it_blocks(port: int) -> None:
    witness = Device(port).subscribe("plain/blocked/#")
    witness.socket.settimeout(30)
    device = Device(port, will="plain/blocked/will", keep_alive=2).subscribe("plain/firmware")
    witness.send(publish("plain/firmware", BLOCKING))
    # This takes twice as long as the keep-alive allows for silence.
    for _ in range(12):
        device.send(PING + publish("plain/blocked/alive", b""))
        assert witness.message()[0] == "plain/blocked/alive"
        time.sleep(0.5)
    witness.socket.settimeout(15)
    assert witness.message()[0] == "plain/blocked/will"
    witness.close()
    device.close()


def test_devices_that_stop_within_large_messages_hold_up_no_other_subscriber(port: int) -> None:
    """Two such messages take all memory of the subscribers."""
    stalled = [Device(port).subscribe(f"plain/stalled/{number}") for number in range(3)]
    quick = Device(port).subscribe("plain/quick")
    quick.socket.settimeout(20)
    quick.publish([(f"plain/stalled/{number}", BLOCKING) for number in range(3)])
    quick.send(publish("plain/quick", b"1"))
    assert quick.message() == ("plain/quick", b"1")
    for device in (quick, *stalled):
        device.close()


@pytest.mark.parametrize("says_farewell", [True, False])
def test_the_packets_of_a_device_that_has_left_are_handled(port: int, says_farewell: bool) -> None:
    site = f"plain/{says_farewell}"
    witness, sensor = Device(port).subscribe(f"{site}/#"), Device(port, site, will=f"{site}/will")
    # Each ping ends a run of SUBSCRIBEs, so a later SUBACK meets the closed socket.
    sensor.send((subscribe("plain/set") + PING) * 5 + publish(f"{site}/reading", b"21") + b"\xe0\0" * says_farewell)
    sensor.close()
    # A successor writes only after the will.
    successor = Device(port, site)
    successor.retain(f"{site}/back", b"1")
    expected = ["reading", "back"] if says_farewell else ["reading", "will", "back"]
    assert [witness.message()[0] for _ in expected] == [f"{site}/{name}" for name in expected]
    witness.close()
    successor.close()
