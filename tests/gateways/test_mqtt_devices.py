"""Routes with %u and %c, in which a device can act only as itself, and routes that change while the gateway runs."""
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from paho.mqtt.client import MQTTv311

from mqtt_cluster import NO_ROUTE, NOT_AUTHORIZED, PASSWORD, REJECTED, TLS_NODE, Device, MqttCluster
from processes import free_port, output_of, until
from single_broker import BINARY, Broker

# `nobody` has no ACL. `meter` and `other` have none on `fleet`, which `panel` may read and `viewer` may write.
ROUTES = "fleet/%u/#:fleet,certified/%c/#:fleet,shared/#:fleet,plain/%u:plain,state/#:state"
ROUTES_CHANGED = 0x98


def set_routes(mqtt: MqttCluster, routes: str, new_topic: str) -> None:
    """Changes the routes, and waits until each gateway has logged its route to `new_topic`."""
    line = f'topic="{new_topic}"'
    before = {node: mqtt.log(node).count(line) for node in mqtt.brokers}
    mqtt.command(f"configs --alter --broker-defaults --add-config millrace.gateway.mqtt.routes=[{routes}]")
    for node, count in before.items():
        until(f"gateway {node} has the routes", lambda: mqtt.log(node).count(line) > count)


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MqttCluster]:
    mqtt = MqttCluster(tmp_path_factory.mktemp("fleet"))
    try:
        mqtt.start()
        mqtt.command("topics --create --topic fleet --partitions 3 --config max.message.bytes=2000")
        mqtt.command("acls --add --allow-principal User:viewer --operation Write --topic fleet")
        mqtt.command("acls --add --allow-principal User:panel --operation Read --operation DescribeConfigs --topic fleet")
        mqtt.wait_for_acl("DESCRIBE_CONFIGS")
        set_routes(mqtt, ROUTES, "fleet")
        yield mqtt
    finally:
        mqtt.stop()


def connected(mqtt: MqttCluster, user: str, client_id: str = "", node: int = 1) -> Device:
    device = Device(mqtt, client_id, user=user, node=node)
    assert device.connect() == 0
    return device


def test_a_device_publishes_only_below_its_own_name(fleet: MqttCluster, tmp_path: Path) -> None:
    device, backend = connected(fleet, "nobody"), connected(fleet, "viewer")
    names = ["fleet/nobody/power", "fleet/meter/power", "fleet/nobody2/power", "certified/7/power", "shared/power", "fleet/nobody"]
    assert [device.publish(name, "1") for name in names] == [0, *[NOT_AUTHORIZED] * 4, 0]
    assert [backend.publish(name, "2") for name in ("fleet/nobody/power", "shared/power")] == [0, 0]
    for size in (1, 3000, 1_100_000):
        old = Device(fleet, "", MQTTv311, user="nobody")
        old.connect()
        assert old.publish("fleet/nobody/large", "x" * size) == 0
        assert old.publish("fleet/meter/large", "x" * size) is None
    assert sorted((key, value) for _, key, value in fleet.read("fleet") if "power" in key) == [
        ("fleet/nobody/power", "1"), ("fleet/nobody/power", "2"), ("shared/power", "2")]
    assert [key for _, key, _ in fleet.read("millrace-mqtt-rejected")] == ["fleet/nobody/large"] * 2
    assert "User:nobody" in fleet.command("usage")

    (tmp_path / "nobody").write_text(fleet.properties.read_text().replace('"admin"', '"nobody"'))
    for words in ("produce fleet", "consume fleet --partition 0 --offset 0 --max-messages 1"):
        assert "authoriz" in output_of(BINARY, *words.split(), "--command-config", tmp_path / "nobody", stdin="x\n", status=1).lower()
    device.leave()
    backend.leave()


def test_subscriptions_wills_and_retained_messages_follow_the_same_rule(fleet: MqttCluster) -> None:
    backend = connected(fleet, "viewer")
    assert [backend.publish(f"fleet/{user}/order", user, retain=True) for user in ("meter", "other")] == [0, 0]
    meter, panel = Device.subscribed(fleet, "fleet/meter/#", user="meter", node=2), Device.subscribed(fleet, "fleet/+/status", user="panel")
    assert [meter.subscribe(wanted) for wanted in ("fleet/other/#", "fleet/+/order", "fleet/#", "shared/#", "#")] == [0x80] * 5
    assert meter.publish("fleet/other/order", "", retain=True) == NOT_AUTHORIZED
    assert [backend.publish(f"fleet/{user}/order", f"to {user}") for user in ("other", "meter")] == [0, 0]
    assert meter.hear("to meter") == ["meter", "to meter"]
    for name, payload in (("meter", "forged"), ("other", "gone")):
        dying = Device(fleet, "dying", user="other")
        dying.client.will_set(f"fleet/{name}/status", payload, 1)
        dying.connect()
        dying.vanish()
    assert panel.hear("gone") == ["gone"]

    fleet.command("erase --topic fleet --key fleet/meter/order --yes")
    assert meter.publish("fleet/meter/status", "kept", retain=True) == 0
    again = Device.subscribed(fleet, "fleet/meter/order", "fleet/meter/status", user="meter", node=2)
    assert again.hear("kept") == ["kept"]
    for device in (backend, meter, panel, again):
        device.leave()


def test_a_certificate_names_its_device_and_a_deny_acl_stops_a_device(fleet: MqttCluster) -> None:
    key = str(fleet.device_keys["meter"])
    def publish(name: str, *options: str, user: str = "") -> str:
        return fleet.mosquitto(TLS_NODE, "-V", "5", "-d", "-t", name, "-m", "1", *options, user=user).stdout

    assert "RC:0" in publish("certified/7/power", "--cert", key, "--key", key)
    assert f"RC:{NOT_AUTHORIZED}" in publish("certified/8/power", "--cert", key, "--key", key)
    assert f"RC:{NOT_AUTHORIZED}" in publish("certified/7/power", user="meter")
    deny = "--deny-principal User:other --operation All --topic fleet"
    fleet.command(f"acls --add {deny}")
    fleet.wait_for_acl("DENY")
    device = connected(fleet, "other")
    assert (device.publish("fleet/other/power", "1"), device.subscribe("fleet/other/#")) == (NOT_AUTHORIZED, 0x80)
    device.leave()
    fleet.command(f"acls --remove --force {deny}")


def test_plain_json_from_a_device_is_validated_and_decoded(fleet: MqttCluster, tmp_path: Path) -> None:
    schema = tmp_path / "reading.json"
    schema.write_text('{"type": "object", "properties": {"watts": {"type": "number"}}, "required": ["watts"]}')
    output_of(BINARY, "schemas", "register", "plain-value", schema, "--type", "json", "--command-config", fleet.properties)
    fleet.command("topics --create --topic plain --partitions 1 --config confluent.value.schema.validation=true "
                  "--config millrace.schema.value.plain.json=true")
    device = connected(fleet, "nobody")
    values = ['{"watts": 5}', '{"watts": "five"}', "five"]
    assert [device.publish("plain/nobody", value) for value in values] == [0, REJECTED, REJECTED]
    assert device.publish("plain/nobody", "", retain=True) == 0
    device.leave()
    fleet.command("produce plain --value-schema latest", '{"watts":6}\n')
    assert fleet.command("consume plain --from-beginning --max-messages 3") == '{"watts": 5}\n\n{"watts":6}\n'
    fleet.command("acls --add --allow-principal User:nobody --operation Read --topic plain")
    fleet.wait_for_acl("name=plain")
    (tmp_path / "reader").write_text(fleet.properties.read_text().replace('"admin"', '"nobody"'))
    read = "consume plain --partition 0 --offset 0 --max-messages 1 --decode -o json"
    assert '"value":{"watts":5}' in output_of(BINARY, *read.split(), "--command-config", tmp_path / "reader")


def test_a_change_of_routes_disconnects_only_the_subscribers_that_it_concerns(fleet: MqttCluster, tmp_path: Path) -> None:
    device = connected(fleet, "meter")
    spared, concerned = Device.subscribed(fleet, "fleet/meter/late", user="meter"), Device.subscribed(fleet, "state/#", user="panel")
    assert device.publish("new/1", "1") == NO_ROUTE
    set_routes(fleet, f"new/#:readings,state/moved:lamps,{ROUTES}", "lamps")
    assert until("the subscriber is disconnected", lambda: concerned.farewells) == [ROUTES_CHANGED]
    assert [device.publish(name, "late") for name in ("new/1", "fleet/meter/late")] == [0, 0]
    assert spared.hear("late") == ["late"] and not spared.farewells
    assert fleet.read("readings", "new/")[0][2] == "late"
    device.leave()
    spared.leave()

    change = [BINARY, "configs", "--alter", "--broker-defaults", "--add-config"]
    refusal = output_of(*change, "millrace.gateway.mqtt.routes=a/meter-%u:fleet", "--command-config", fleet.properties, status=1)
    assert "as a whole level" in refusal
    (tmp_path / "meter").write_text(fleet.properties.read_text().replace('"admin"', '"meter"'))
    assert "authoriz" in output_of(*change, "millrace.gateway.mqtt.routes=%u/#:secret", "--command-config", tmp_path / "meter", status=1).lower()


def test_a_queued_message_keeps_the_route_of_its_arrival(fleet: MqttCluster) -> None:
    set_routes(fleet, f"queued/%u:former,{ROUTES}", "former")
    device = connected(fleet, "nobody")
    device.client.publish("queued/nobody", "early", 0)
    until("the message waits for its topic", lambda: any("does not exist" in line and "former" in line for line in fleet.log(1).splitlines()))
    fleet.command("topics --create --topic latter")
    set_routes(fleet, f"queued/%u:latter,{ROUTES}", "latter")
    fleet.command("topics --create --topic former")
    until("the message is stored", lambda: "former:0:1" in fleet.command("get-offsets --topic former"))
    assert device.publish("queued/nobody", "late") == 0
    assert [value for _, _, value in fleet.read("latter")] == ["late"]
    device.leave()


def test_the_messages_of_other_devices_count_toward_no_quota_and_no_usage_of_a_subscriber(fleet: MqttCluster) -> None:
    def bytes_read() -> list[list[str]]:
        return [line.split()[-2:] for line in fleet.command("usage").splitlines() if "User:nobody" in line]

    before = bytes_read()
    fleet.command("configs --alter --user nobody --add-config consumer_byte_rate=1")
    listener, backend = Device.subscribed(fleet, "fleet/nobody/order", user="nobody", node=3), connected(fleet, "viewer")
    assert {backend.publish("fleet/other/bulk", "x" * 1000) for _ in range(30)} == {0}
    assert backend.publish("fleet/nobody/order", "on") == 0
    assert listener.hear("on") == ["on"]
    assert bytes_read() == before
    assert listener.publish("fleet/other/order", "off") == NOT_AUTHORIZED
    until("the log names the route", lambda: "do not give a device an ACL" in fleet.log(3))
    listener.leave()
    backend.leave()


def test_a_topic_that_is_open_to_all_users_does_not_open_the_subtrees(tmp_path: Path) -> None:
    port = free_port()
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    broker = Broker("millrace", f"{tmp_path}/1", {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config": f'{module} user_meter="{PASSWORD}";', "millrace.node.secret": "5" * 64,
        "auto.create.topics.enable": "true", "millrace.gateway.mqtt.listener": f"mqtt://127.0.0.1:{port}",
        "millrace.gateway.mqtt.routes": "fleet/%u/#:fleet,#:strays"})
    broker.start()
    try:
        def publish(name: str) -> str:
            command = ["mosquitto_pub", "-p", str(port), "-h", "127.0.0.1", "-u", "meter", "-P", PASSWORD, "-V", "5", "-q", "1", "-d", "-m", "1", "-t", name]
            return subprocess.run(command, capture_output=True, text=True, timeout=60).stdout

        until("the gateway takes the device's own message", lambda: "RC:0" in publish("fleet/meter/power"))
        assert f"RC:{NOT_AUTHORIZED}" in publish("fleet/other/power")
    finally:
        broker.process.kill()
        broker.process.wait()
    alone = [BINARY, "gateway", "--bootstrap-server", f"127.0.0.1:{broker.port}", "--mqtt", f"mqtt://127.0.0.1:{port}"]
    assert "inside a broker" in output_of(*alone, "--override", "millrace.gateway.mqtt.routes=fleet/%u/#:fleet", status=1)
