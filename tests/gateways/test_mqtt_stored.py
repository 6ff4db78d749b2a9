"""What the gateway acknowledges is stored: rejected messages, and the copies of retained ones."""
import shutil, signal, subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Producer
from paho.mqtt.client import MQTTv311

import mqtt_wire
from mqtt_cluster import NO_ROUTE, PASSWORD, Device, MqttCluster, connect_packet
from processes import begin, free_port, output_of, until
from single_broker import BINARY, Broker

REJECTED, COPIES = "millrace-mqtt-rejected", "__mqtt_retained-lamps"


def rejected(mqtt: MqttCluster, prefix: str) -> list[tuple[str, str, int]]:
    """The key, the reason and the size of each rejected message."""
    records = mqtt.read(REJECTED, prefix)
    return [(key, headers.split("mqtt.rejected.reason:")[1].split(",")[0], len(value)) for headers, key, value in records]


def test_version_3_stores_what_it_cannot_refuse(mqtt: MqttCluster) -> None:
    old, new = Device(mqtt, "old", MQTTv311, node=2), Device(mqtt, "new")
    assert [old.connect(), new.connect()] == [0, 0]
    assert new.publish("stored/five", "x") == NO_ROUTE
    old.client.publish("stored/zero", "x", 0)
    messages = [("stored/one", 1, 1), ("stored/two", 2, 2), ("small/stored", 3000, 1), ("readings/stored", 3_000_000, 1), ("noise/stored", 3_000_000, 1)]
    assert [old.publish(name, "x" * size, qos) for name, size, qos in messages] == [0] * len(messages)
    assert [record for record in rejected(mqtt, "") if "stored" in record[0]] == [
        ("stored/one", "no-route", 1), ("stored/two", "no-route", 2), ("small/stored", "too-large", 3000), ("readings/stored", "too-large", 3_000_000)]
    assert not old.farewells
    old.leave()
    new.leave()
    described = mqtt.command(f"topics --describe --topic {REJECTED}")
    assert "ReplicationFactor: 3" in described and "retention.bytes=268435456" in described


def test_a_missing_permission_is_not_rerouted(mqtt: MqttCluster) -> None:
    for size in (1, 1_100_000):
        device = Device(mqtt, "denied", MQTTv311)
        device.connect()
        assert device.publish("astray/denied", "x") == 0
        assert device.publish("secret/denied", "x" * size) is None
    assert rejected(mqtt, "secret/") == []


def test_the_built_in_topics_give_no_client_more_than_its_acls(mqtt: MqttCluster, tmp_path: Path) -> None:
    for name in ("lamps/guarded", "astray/guarded"):
        mqtt.mosquitto(1, "-V", "mqttv311", "-r", "-t", name, "-m", "on").check_returncode()
    viewer, panel = Device.subscribed(mqtt, "lamps/guarded", user="viewer", node=2), Device.subscribed(mqtt, user="panel", node=2)
    assert (viewer.hear("on"), viewer.messages[0].retain, panel.subscribe("lamps/guarded")) == (["on"], True, 0x80)
    viewer.leave()
    panel.leave()
    for user, topic in [("meter", REJECTED), ("viewer", COPIES)]:
        errors: list[KafkaError | None] = []
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{mqtt.client_ports[1]}", "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
                             "sasl.username": user, "sasl.password": PASSWORD, "client.id": "millrace-gateway-mqtt"})
        producer.produce(topic, b"forged", b"lamps/guarded", on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
        assert errors[0] is not None and errors[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    for user, topic in [("meter", REJECTED), ("meter", COPIES), ("panel", COPIES)]:
        (tmp_path / user).write_text(mqtt.properties.read_text().replace('"admin"', f'"{user}"'))
        command = [BINARY, "consume", topic, "--command-config", str(tmp_path / user), "--partition", "0", "--offset", "0", "--max-messages", "1"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        assert done.stdout == "" and "authoriz" in done.stderr.lower(), done.stderr


@contextmanager
def separate_gateway(mqtt: MqttCluster, folder: Path) -> Iterator[int]:
    port, log = free_port(), folder / "gateway.log"
    settings = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "millrace.gateway.mqtt.routes=lamps/#:lamps"]
    with log.open("w") as output:
        process = begin([BINARY, "gateway", "--bootstrap-server", f"127.0.0.1:{mqtt.client_ports[1]}", "--mqtt", f"mqtt://127.0.0.1:{port}",
                         *(word for setting in settings for word in ("--override", setting))], stdout=output, stderr=output)
    try:
        until("the gateway listens", lambda: "the MQTT gateway is at" in log.read_text())
        yield port
    finally:
        process.kill()
        process.wait()


def test_a_separate_gateway_retains_and_acknowledges_only_what_its_user_could_store(mqtt: MqttCluster, tmp_path: Path) -> None:
    with separate_gateway(mqtt, tmp_path) as port:
        with closing(mqtt_wire.Device(port, connect=connect_packet("apart", "meter"))) as device:
            device.retain("lamps/apart", b"on")
            with pytest.raises(ConnectionError):
                device.publish([("apart/denied", b"1")])
        with closing(mqtt_wire.Device(port, connect=connect_packet("apart", "viewer"))) as device:
            assert device.subscribe("lamps/apart").message() == ("lamps/apart", b"on")
        with closing(mqtt_wire.Device(port, connect=connect_packet("apart", "admin"))) as device:
            device.publish([("apart/allowed", b"1")])
    assert rejected(mqtt, "apart/") == [("apart/allowed", "no-route", 1)]


def test_an_erasure_reaches_rejected_messages_and_retained_copies(mqtt: MqttCluster) -> None:
    """It is the last case that reads the records of these topics, because `read` counts on their offsets."""
    device = Device.subscribed(mqtt, "lamps/pupil/#", version=MQTTv311)
    for name in ("17", "18"):
        assert [device.publish(f"lamps/pupil/{name}", value, retain=True) for value in (name, "x" * 1_100_000)] == [0, 0]
    mqtt.command("erase --topic lamps --key lamps/pupil/17 --yes")
    for topic in (REJECTED, COPIES):
        assert [key for _, key, _ in mqtt.read(topic, "lamps/pupil/", erased=1)] == ["lamps/pupil/18"]
    late = Device.subscribed(mqtt, "lamps/pupil/#")
    assert late.hear("18") == ["18"]
    late.leave()
    device.leave()


def test_the_built_in_topics_are_created_while_a_broker_is_stopped(mqtt: MqttCluster) -> None:
    copies = "__mqtt_retained-small"
    assert copies not in mqtt.command("topics --list")
    mqtt.command(f"topics --delete --if-exists --topic {REJECTED}")
    stopped = mqtt.brokers[2]
    stopped.end()
    try:
        for name in ("small/during", "astray/during"):
            mqtt.mosquitto(1, "-V", "mqttv311", "-r", "-t", name, "-m", "on").check_returncode()
        for topic in (REJECTED, copies):
            assert "ReplicationFactor: 3" in mqtt.command(f"topics --describe --topic {topic}")
    finally:
        starts = mqtt.log(2).count("the MQTT gateway is at")
        stopped.start()
        until("the gateway listens again", lambda: mqtt.log(2).count("the MQTT gateway is at") > starts)
    until("all replicas are in sync", lambda: not mqtt.command("topics --describe --under-replicated-partitions").strip())


@pytest.fixture(scope="module")
def port() -> int:
    return free_port()


def start(broker: Broker) -> None:
    log = Path(broker.folder, "output")
    log.write_text("")
    broker.start()
    broker.wait_serving()
    until("the gateway listens", lambda: "the MQTT gateway is at" in log.read_text())


@pytest.fixture(scope="module")
def broker(port: int, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """A node with a listener and routes, and no other setting of the gateway."""
    broker = Broker("millrace", f"{tmp_path_factory.mktemp('stored')}/1", {
        "millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{port}", "millrace.gateway.mqtt.routes": "home/#:home,checked/#:checked"})
    start(broker)
    yield broker
    broker.end()


def command(broker: Broker, words: str) -> str:
    return output_of(BINARY, *words.split(), "--bootstrap-server", f"127.0.0.1:{broker.port}")


def test_an_invalid_message_is_rejected_and_not_retained(broker: Broker, port: int) -> None:
    broker.create("checked", 1)
    with closing(mqtt_wire.Device(port)) as device:
        device.retain("checked/meter", b"old")
        broker.set("checked", "confluent.value.schema.validation", "true")
        device.retain("checked/meter", b"new")
        assert device.subscribe("checked/meter").message() == ("checked/meter", b"old")
    record = command(broker, f"consume {REJECTED} --from-beginning --max-messages 1 --property print.headers=true")
    assert "mqtt.rejected.reason:invalid" in record and record.endswith("__dlq.errors.topic:checked\tnew\n")


def test_a_message_that_cannot_be_stored_is_not_acknowledged(broker: Broker, port: int) -> None:
    with closing(mqtt_wire.Device(port)) as device:
        device.publish([("astray", b"first")])
        broker.set(REJECTED, "max.message.bytes", "100")
        device.send(mqtt_wire.publish("astray", b"second", 1))
        until("the failure is logged", lambda: "it is not acknowledged" in Path(broker.folder, "output").read_text())
        device.send(mqtt_wire.PING)
        assert device.next()[0] == mqtt_wire.PONG
        broker.set(REJECTED, "max.message.bytes", "25165824")
        assert device.next()[0] == mqtt_wire.PUBACK


def test_retained_messages_outlive_a_restart_and_their_records_but_not_their_topic(broker: Broker, port: int, tmp_path: Path) -> None:
    """The gateway cannot have read the topic's records, because they are deleted."""
    broker.create("home", 1)
    with closing(mqtt_wire.Device(port)) as device:
        device.publish([("home/a", b"old"), ("home/a", b"new"), ("home/b", b"on"), ("home/b", b""), ("home/c", b"on")], retain=True)
        device.publish([("home/a", b"passing")])
    (tmp_path / "all.json").write_text('{"version":1,"partitions":[{"topic":"home","partition":0,"offset":-1}]}')
    command(broker, f"delete-records --offset-json-file {tmp_path}/all.json")
    broker.end(signal.SIGKILL)
    start(broker)
    with closing(mqtt_wire.Device(port).subscribe("home/#")) as device:
        assert [device.message(), device.message()] == [("home/a", b"new"), ("home/c", b"on")]
    command(broker, "topics --delete --topic home")
    assert "home" not in command(broker, "topics --list")


def test_patterns_skip_the_copies_and_a_backup_has_them(broker: Broker, port: int, tmp_path: Path) -> None:
    broker.create("home", 1)
    with closing(mqtt_wire.Device(port)) as device:
        device.retain("home/once", b"on")
    assert command(broker, "consume --include .*home --from-beginning --timeout-ms 2000") == "on\n"
    assert "__mqtt_retained-home" not in command(broker, "topics --list --exclude-internal")
    command(broker, f"backup {tmp_path}/backup")
    command(broker, "topics --delete --topic home")
    command(broker, f"restore {tmp_path}/backup --topic .*home")
    with closing(mqtt_wire.Device(port).subscribe("home/#")) as device:
        assert device.message() == ("home/once", b"on")


def test_a_topic_that_is_created_again_gets_new_copies_at_the_first_attempt(broker: Broker, port: int) -> None:
    with closing(mqtt_wire.Device(port)) as device:
        for name in ("home/earlier", "home/later"):
            command(broker, "topics --delete --if-exists --topic home")
            broker.create("home", 1)
            device.retain(name, b"on")
        assert device.subscribe("home/#").message() == ("home/later", b"on")
    assert "cannot write the copy" not in Path(broker.folder, "output").read_text()


def test_a_message_that_an_older_broker_has_replaced_is_not_served_after_finalizing(tmp_path: Path) -> None:
    """A Kafka producer stands for the older broker, which writes no copy either."""
    port = free_port()
    broker = Broker("millrace", f"{tmp_path}/1", {"millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{port}", "millrace.gateway.mqtt.routes": "home/#:home"})
    shutil.rmtree(broker.data)
    output_of(BINARY, "format", "-t", broker.cluster_id, "-c", broker.properties, "--release-version", "4.0")
    start(broker)
    broker.create("home", 1)
    with closing(mqtt_wire.Device(port)) as device:
        device.retain("home/door", b"open")
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{broker.port}"})
        producer.produce("home", b"", b"home/door", headers={"mqtt.retain": b"true"})
        assert producer.flush(30) == 0
        command(broker, "features upgrade --feature millrace.records.version=11")
        until("the broker knows the level", lambda: "FinalizedVersionLevel: 11" in command(broker, "features describe"))
        device.retain("home/lamp", b"on")
    broker.end()
    start(broker)
    with closing(mqtt_wire.Device(port)) as device:
        assert device.subscribe("home/#").message() == ("home/lamp", b"on")
    broker.end()


def test_a_rejected_message_in_a_new_cluster_does_not_block_a_restore(tmp_path: Path) -> None:
    def cluster_with(payload: bytes, port: int) -> Broker:
        broker = Broker("millrace", str(tmp_path / payload.decode()), {
            "millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{port}", "millrace.gateway.mqtt.routes": "home/#:home"})
        start(broker)
        with closing(mqtt_wire.Device(port)) as device:
            device.publish([("astray", payload)])
        return broker

    port = free_port()
    lost, new = cluster_with(b"earlier", port), cluster_with(b"later", free_port())
    lost.create("home", 1)
    lost.set("home", "max.message.bytes", "2000")
    with closing(mqtt_wire.Device(port)) as device:
        device.publish([("home/large", b"x" * 3000)])
    command(lost, "configs --alter --entity-type brokers --entity-default --add-config log.retention.ms=900000000")
    command(lost, f"backup {tmp_path}/backup")
    lost.end()
    assert "Restored 2 topic(s)" in command(new, f"restore {tmp_path}/backup")
    assert "Restored 0 topic(s)" in command(new, f"restore {tmp_path}/backup")
    [saved] = [name for name in command(new, "topics --list").split() if name.startswith(f"{REJECTED}-")]
    command(new, "erase --topic home --key home/large --yes")
    assert [command(new, f"consume {name} --from-beginning --timeout-ms 2000") for name in (REJECTED, saved)] == ["later\n", "earlier\n"]
    new.end()
