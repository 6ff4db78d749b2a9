"""The MQTT gateway with `mosquitto_pub` and Paho. Most cases share one cluster, and each has MQTT topics of its own."""
import os, signal, socket
from contextlib import ExitStack
from pathlib import Path

import pytest
from paho.mqtt.client import MQTTv5, MQTTv311
from paho.mqtt.enums import MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from mqtt_cluster import BAD_LOGIN, NO_ROUTE, NOT_AUTHORIZED, PASSWORD, REJECTED, TAKEN_OVER, TLS_NODE, Device, MqttCluster
from processes import begin, free_port, output_of, until
from single_broker import BINARY, Broker


@pytest.mark.parametrize("version, node", [("mqttv31", 1), ("mqttv311", 1), ("mqttv5", 2), ("mqttv311", TLS_NODE), ("mqttv5", TLS_NODE)])
def test_messages_of_each_qos_arrive_once_and_in_order(mqtt: MqttCluster, version: str, node: int) -> None:
    values = [str(number) for number in range(100)]
    for qos in "012":
        key = f"readings/{version}/{node}/{qos}"
        done = mqtt.mosquitto(node, "-V", version, "-q", qos, "-t", key, "-l", lines="\n".join(values) + "\n")
        assert (done.returncode, done.stderr) == (0, "")
        assert until("all messages", lambda: len(found := mqtt.values(key)) >= len(values) and found) == values


def test_a_record_names_its_device_and_keeps_the_properties(mqtt: MqttCluster) -> None:
    mqtt.mosquitto(1, "-V", "mqttv5", "-i", "meter-7", "-r", "-t", "readings/headers", "-m", "42",
                   "-D", "publish", "content-type", "text/plain", "-D", "publish", "user-property", "site", "lima").check_returncode()
    headers = "mqtt.client.id:meter-7,mqtt.qos:1,mqtt.retain:true,mqtt.content.type:text/plain,mqtt.origin:4e01bcfb,site:lima"
    assert mqtt.read("readings", "readings/headers") == [[headers, "readings/headers", "42"]]


@pytest.mark.parametrize("version", [MQTTv311, MQTTv5])
def test_a_user_without_rights_writes_and_reads_nothing(mqtt: MqttCluster, version: MQTTProtocolVersion) -> None:
    assert Device(mqtt, "guess", version, password="wrong").connect() == BAD_LOGIN
    assert Device(mqtt, "guess", version, password="").connect() == BAD_LOGIN
    for user, topic in [("nobody", "readings/nobody"), ("meter", "secret/x")]:
        device = Device(mqtt, "refused", version, user=user)
        assert device.connect() == 0
        assert device.answer(device.client.subscribe("#")[1]) == 0x80
        assert device.publish(topic, "x") == (NOT_AUTHORIZED if version == MQTTv5 else None)
        device.leave()
    assert mqtt.values("readings/nobody") == mqtt.values("secret/") == []


def test_refusals_do_not_flood_the_log(mqtt: MqttCluster) -> None:
    before = mqtt.log(2).count("no route matches")
    device = Device(mqtt, "lost", node=2)
    device.connect()
    packets = [device.client.publish(f"astray/{number}", "x", 1).mid for number in range(100)]
    assert {device.answer(packet) for packet in packets} == {NO_ROUTE}
    device.leave()
    until("the refusal is logged", lambda: "no route matches" in mqtt.log(2))
    assert mqtt.log(2).count("no route matches") <= before + 2


def test_a_message_that_is_too_large_takes_no_other_with_it(mqtt: MqttCluster) -> None:
    device = Device(mqtt, "mixed")
    device.connect()
    packets = [device.client.publish("small/mixed", value, 1).mid for value in ("before", "x" * 3000, "after")]
    assert [device.answer(packet) for packet in packets] == [0, REJECTED, 0]
    device.leave()
    assert mqtt.values("small/mixed") == ["before", "after"]


@pytest.mark.parametrize("version", [MQTTv311, MQTTv5])
def test_side_messages_end_no_connection(mqtt: MqttCluster, version: MQTTProtocolVersion) -> None:
    device, key = Device(mqtt, "plug", version), f"readings/plug/{version}"
    device.client.will_set("tele/plug/LWT", "Offline")
    assert device.connect() == 0
    for topic in ("tasmota/discovery", "secret/plug"):
        device.client.publish(topic, "x", 0)
    answers = [device.publish(topic, "x" * 3000) for topic in ("debug/boot", "small/dump", "noise/hum")]
    assert answers == ([NO_ROUTE, REJECTED, 0] if version == MQTTv5 else [0, 0, 0])
    assert device.publish(key, "x" * 1_100_000) == (REJECTED if version == MQTTv5 else 0)
    assert device.publish(key, "21") == 0
    device.leave()
    assert mqtt.values(key) == ["21"]
    until("the will is logged", lambda: any("client_id" in line and "tele/plug/LWT" in line for line in mqtt.log(1).splitlines()))


def test_a_missing_topic_blocks_no_other_route_and_loses_no_message_of_qos_1(mqtt: MqttCluster) -> None:
    device = Device.subscribed(mqtt, version=MQTTv311)
    waiting = device.client.publish("missing/state", "on", 1).mid
    # More than a window, and then more than Paho sends without an answer.
    for _ in range(300):
        device.client.publish("missing/noise", "x", 0)
    packets = [device.client.publish("readings/unblocked", str(number), 1).mid for number in range(50)]
    assert {device.answer(packet) for packet in packets} == {0}
    assert waiting not in device.answers
    mqtt.command("topics --create --topic missing")
    assert device.answer(waiting) == 0
    device.leave()
    assert (mqtt.values("missing/state"), len(mqtt.values("readings/unblocked"))) == (["on"], 50)


def test_a_message_for_a_topic_that_stays_missing_takes_a_later_route_or_is_refused(mqtt: MqttCluster) -> None:
    old, new = Device.subscribed(mqtt, version=MQTTv311), Device.subscribed(mqtt)
    assert old.publish("never/diverted", "kept") == 0
    assert new.publish("never/refused", "x") == NO_ROUTE
    old.leave()
    new.leave()
    assert [record[1:] for record in mqtt.read("small", "never/")] == [["never/diverted", "kept"]]
    until("the topic is logged", lambda: any("does not exist" in line and "never" in line for line in mqtt.log(1).splitlines()))


def test_a_packet_above_the_limit_is_refused_by_its_header(mqtt: MqttCluster) -> None:
    body = b"\0\4MQTT\5\xc2\0\0\0" + b"".join(len(text).to_bytes(2, "big") + text.encode() for text in ("large", "meter", PASSWORD))
    with socket.create_connection(("127.0.0.1", mqtt.ports[1]), 30) as connection:
        connection.sendall(bytes([0x10, len(body)]) + body + b"\x30\xff\xff\xff\x7f")
        assert connection.makefile("rb").read().endswith(b"\xe0\5\x95\3\x1f\0\0")


def test_connections_that_announce_large_packets_stop_no_other_device(mqtt: MqttCluster) -> None:
    body = b"\0\4MQTT\4\xc2\0\0" + b"".join(len(text).to_bytes(2, "big") + text.encode() for text in ("", "nobody", PASSWORD))
    with ExitStack() as stack:
        for _ in range(80):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", mqtt.ports[1]), 30))
            connection.sendall(bytes([0x10, len(body)]) + body + b"\x30\xbc\x84\x3d")
            assert connection.recv(4) == b"\x20\2\0\0"
        device = Device(mqtt, "bystander")
        device.connect()
        packets = [device.client.publish("readings/bystander", value, 1).mid for value in ("small", "x" * 100_000)]
        # Sooner than the gateway drops the incomplete packets.
        until("the answers", lambda: len(device.answers) == 2, seconds=30)
        assert [device.answers[packet] for packet in packets] == [0, 0]
        device.leave()


def test_a_silent_device_is_dropped_and_its_will_written(mqtt: MqttCluster) -> None:
    texts = ("silent", "state/silent", "gone", "meter", PASSWORD)
    body = b"\0\4MQTT\4\xc6\0\1" + b"".join(len(text).to_bytes(2, "big") + text.encode() for text in texts)
    with socket.create_connection(("127.0.0.1", mqtt.ports[1]), 30) as connection:
        connection.sendall(bytes([0x10, len(body)]) + body)
        assert connection.makefile("rb").read() == b"\x20\2\0\0"
    assert until("the will", lambda: mqtt.values("state/silent")) == ["gone"]


@pytest.mark.parametrize("node", [1, 2])
def test_only_the_same_user_takes_an_id_over_and_the_old_will_comes_first(mqtt: MqttCluster, node: int) -> None:
    old, stranger, new = Device(mqtt, "twin"), Device(mqtt, "twin", node=node, user="other"), Device(mqtt, "twin", node=node)
    key = f"state/twin/{node}"
    old.client.will_set(key, "gone")
    old.connect()
    stranger.connect()
    assert old.publish(key, "old") == 0
    new.connect()
    assert new.publish(key, "new") == 0
    assert until("the old connection ends", lambda: old.farewells)[0] == TAKEN_OVER
    assert stranger.publish("state/stranger", "here") == 0
    assert mqtt.values(key) == ["old", "gone", "new"]
    new.leave()
    stranger.leave()


def freeze(mqtt: MqttCluster, node: int) -> None:
    """Returns when all threads of the broker stand still."""
    process = mqtt.brokers[node].process
    process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, process.pid, os.WSTOPPED)


def test_a_broker_that_was_paused_writes_no_will_behind_the_new_birth(mqtt: MqttCluster) -> None:
    old, new = Device(mqtt, "mover", node=2), Device(mqtt, "mover")
    old.client.will_set("state/mover", "gone")
    old.connect()
    assert old.publish("state/mover", "old") == 0
    freeze(mqtt, 2)
    try:
        old.vanish()
        assert new.connect() == 0
        assert new.publish("state/mover", "new") == 0
    finally:
        mqtt.brokers[2].process.send_signal(signal.SIGCONT)
    until("the will is dropped", lambda: "dropped an MQTT will: another connection" in mqtt.log(2))
    until("all replicas are in sync", lambda: not mqtt.command("topics --describe --under-replicated-partitions").strip())
    assert mqtt.values("state/mover") == ["old", "new"]
    new.leave()


def test_a_will_that_a_pause_makes_late_ends_the_new_connection(mqtt: MqttCluster) -> None:
    old, new = Device(mqtt, "tardy", node=2, user="admin"), Device(mqtt, "tardy", user="admin")
    old.client.will_set("tardy/state", "gone")
    old.connect()
    old.vanish()
    until("the will waits for its topic", lambda: "route does not exist; create it topic=tardy" in mqtt.log(2))
    freeze(mqtt, 2)
    try:
        assert new.connect() == 0
        assert new.publish("state/tardy", "new") == 0
    finally:
        mqtt.brokers[2].process.send_signal(signal.SIGCONT)
    until("all replicas are in sync", lambda: not mqtt.command("topics --describe --under-replicated-partitions").strip())
    mqtt.command("topics --create --topic tardy")
    assert until("the new connection ends", lambda: new.farewells)[0] == TAKEN_OVER


def test_a_delayed_will_is_written_unless_the_device_returns(mqtt: MqttCluster) -> None:
    session = Properties(PacketTypes.CONNECT)
    session.SessionExpiryInterval = 3600
    for name, seconds in (("returns", 3600), ("stays-away", 1)):
        delay = Properties(PacketTypes.WILLMESSAGE)
        delay.WillDelayInterval = seconds
        device = Device(mqtt, name)
        device.client.will_set(f"state/{name}", "gone", properties=delay)
        device.connect(session)
        device.vanish()
    assert until("the will", lambda: mqtt.values("state/stays-away")) == ["gone"]
    device = Device(mqtt, "returns", node=2)
    device.connect(session, clean_start=False)
    assert device.publish("state/returns", "back") == 0
    device.leave()
    assert mqtt.values("state/returns") == ["back"]


def test_no_acknowledged_message_is_lost_while_each_broker_is_killed(mqtt: MqttCluster) -> None:
    devices = {node: Device(mqtt, f"fault-{node}", MQTTv311 if node == 2 else MQTTv5, node, reconnects=True) for node in mqtt.brokers}
    sent: dict[int, dict[int, tuple[str, str]]] = {node: {} for node in devices}

    def publish() -> None:
        for node, device in devices.items():
            for _ in range(300):
                key, value = f"faults/{node}/{len(sent[node]) % 10}", str(len(sent[node]))
                sent[node][device.client.publish(key, value, 1).mid] = key, value

    def wait_answered(nodes: list[int]) -> None:
        until(f"the devices at {nodes} have their answers", lambda: all(len(devices[node].answers) == len(sent[node]) for node in nodes))

    for device in devices.values():
        assert device.connect() == 0
    for victim, broker in mqtt.brokers.items():
        others = [node for node in devices if node != victim]
        farewells = [len(devices[node].farewells) for node in others]
        listener, before = Device.subscribed(mqtt, f"faults/{others[0]}/#", node=others[1]), len(sent[others[0]])
        publish()
        broker.process.kill()
        broker.process.wait()
        publish()
        wait_answered(others)
        assert [len(devices[node].farewells) for node in others] == farewells, "a device at another broker lost its connection"
        due = {str(number).encode() for number in range(before, len(sent[others[0]]))}
        until("a subscriber has all messages", lambda: due == {message.payload for message in listener.messages})
        listener.leave()
        broker.start()
        wait_answered([victim])
        until("all replicas are in sync", lambda: not mqtt.command("topics --describe --under-replicated-partitions").strip())
    written = [(key, value) for _, key, value in mqtt.read("faults")]
    for node, device in devices.items():
        device.leave()
        assert set(device.answers.values()) == {0}
        assert set(sent[node].values()) <= set(written)


def test_a_login_keeps_its_producer_id_from_one_session_to_the_next(tmp_path: Path) -> None:
    """With 1,024 files a gateway has sessions for fewer users than these."""
    users, module = [f"device{number}" for number in range(30)], "org.apache.kafka.common.security.plain.PlainLoginModule required"
    own, login, controller, port = (free_port() for _ in range(4))
    listeners = f"OPEN://127.0.0.1:{own},LOGIN://127.0.0.1:{login}"
    accounts = " ".join(f'user_{user}="{PASSWORD}"' for user in users)
    broker = Broker("millrace", f"{tmp_path}/1", {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}", "advertised.listeners": listeners,
        "controller.quorum.voters": f"1@127.0.0.1:{controller}", "inter.broker.listener.name": "OPEN",
        "listener.security.protocol.map": "OPEN:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN", "listener.name.login.plain.sasl.jaas.config": f"{module} {accounts};",
        "millrace.gateway.broker.listener.name": "LOGIN", "millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{port}",
        "millrace.gateway.mqtt.routes": "#:readings"})
    broker.port = own
    with open(f"{tmp_path}/1/output", "w") as out:
        broker.process = begin(["sh", "-c", 'ulimit -n 1024 && exec "$@"', "-", BINARY, "start", broker.properties], stdout=out, stderr=out)
    broker.wait_serving()
    broker.create("readings", 1)
    until("the gateway listens", lambda: "the MQTT gateway is at" in Path(broker.folder, "output").read_text())
    for user in users * 3:
        output_of("mosquitto_pub", "-h", "127.0.0.1", "-p", str(port), "-u", user, "-P", PASSWORD, "-q", "1", "-t", user, "-m", "1")
    producers = output_of(BINARY, "transactions", "--bootstrap-server", f"127.0.0.1:{own}", "describe-producers", "--topic", "readings", "--partition", "0")
    assert len(producers.strip().splitlines()) == 1 + len(users), producers
    broker.end()
