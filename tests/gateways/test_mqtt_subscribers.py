"""Subscriptions and retained messages. A case shows that a message does not come by a later one that does."""
from contextlib import closing
from itertools import count

import pytest
from paho.mqtt.client import MQTTv5, MQTTv311
from paho.mqtt.enums import MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

import mqtt_wire
from mqtt_cluster import NOT_AUTHORIZED, Device, MqttCluster, connect_packet
from processes import until


def retained(mqtt: MqttCluster, wanted: str, node: int = 1) -> list[tuple[str, str]]:
    """What a new subscriber gets at once."""
    end = wanted.split("/")[0] + "/end"
    device = Device.subscribed(mqtt, wanted, end, node=node)
    assert device.publish(end, "end") == 0
    device.hear("end")
    device.leave()
    assert all(message.retain for message in device.messages[:-1])
    return [(message.topic, message.payload.decode()) for message in device.messages[:-1]]


def test_records_reach_the_subscribers_of_each_broker_once_and_in_order(mqtt: MqttCluster) -> None:
    mqtt.produce("kept", "kept/order/0=early")
    devices = [Device.subscribed(mqtt, "kept/order/+", "+/order/#", node=node, version=MQTTv311 if node == 2 else MQTTv5) for node in mqtt.brokers]
    strays = ["kept/other=x", "state/order/0=of another route", "kept/order/#=no name"]
    mqtt.produce("kept", *strays, *(f"kept/order/{number % 10}={number}" for number in range(500)))
    for device in devices:
        until("all messages", lambda: len(device.messages) >= 500)
        device.leave()
        assert [message.qos for message in device.messages] == [1] * 500
        for key in range(10):
            assert [int(message.payload) for message in device.messages if message.topic == f"kept/order/{key}"] == list(range(key, 500, 10))
    until("the strays are logged", lambda: "no route leads from its key" in mqtt.log(1))
    until("the bad key is logged", lambda: any("not a valid MQTT topic" in line and "kept/order/#" in line for line in mqtt.log(1).splitlines()))


def test_a_request_keeps_its_properties_and_a_subscription_can_end(mqtt: MqttCluster) -> None:
    device = Device.subscribed(mqtt, "state/ask", "state/last")
    sent = Properties(PacketTypes.PUBLISH)
    sent.ResponseTopic, sent.CorrelationData, sent.UserProperty = "state/answer", b"\xff\0", ("site", "lima")
    device.client.publish("state/ask", "first", 0, properties=sent)
    device.hear("first")
    assert (device.messages[0].qos, str(device.messages[0].properties)) == (0, str(sent))
    device.client.unsubscribe("state/ask")
    device.publish("state/ask", "second")
    device.publish("state/last", "last")
    assert device.hear("last") == ["first", "last"]
    device.leave()


@pytest.mark.parametrize("topic", ["kept", "lamps"])
def test_the_newest_retained_message_greets_a_subscriber_until_it_is_cleared(mqtt: MqttCluster, topic: str) -> None:
    """Only `kept` is in retained.topics."""
    device = Device.subscribed(mqtt, f"{topic}/lamp/#")
    for name, value in [("a", "old"), ("a", "new"), ("b", "on"), ("b", ""), ("c", "on")]:
        assert device.publish(f"{topic}/lamp/{name}", value, retain=True) == 0
    assert device.publish(f"{topic}/lamp/d", "passing") == 0
    for node in (1, 2):
        assert retained(mqtt, f"{topic}/lamp/+", node) == [(f"{topic}/lamp/a", "new"), (f"{topic}/lamp/c", "on")]
    device.hear("passing")
    assert not any(message.retain for message in device.messages)
    device.leave()


def test_an_erased_key_is_no_longer_retained(mqtt: MqttCluster) -> None:
    device = Device.subscribed(mqtt, "kept/pupil/#")
    for name in ("17", "18"):
        assert device.publish(f"kept/pupil/{name}", name, retain=True) == 0
        device.hear(name)
    assert len(retained(mqtt, "kept/pupil/#")) == 2
    behind, waiting = (Device(mqtt, name, user="admin") for name in ("behind", "waiting"))
    one_at_a_time = Properties(PacketTypes.CONNECT)
    one_at_a_time.ReceiveMaximum = 1
    for slow, second in [(behind, "kept/bell"), (waiting, "kept/pupil/17")]:
        slow.client.manual_ack_set(True)
        slow.connect(one_at_a_time)
        assert [slow.subscribe(wanted) for wanted in ("kept/pupil/18", second)] == [1, 1]
        slow.hear("18")
    assert device.publish("kept/bell", "ring") == 0
    mqtt.command("erase --topic kept --key kept/pupil/17 --yes")
    until("the subscriber that is behind is ended", lambda: behind.farewells and "may have been erased" in mqtt.log(1))
    assert behind.hear("18") == ["18"]
    until("the key is gone", lambda: retained(mqtt, "kept/pupil/#") == [("kept/pupil/18", "18")])
    waiting.client.ack(waiting.messages[0].mid, 1)
    device.publish("kept/pupil/18", "later")
    assert waiting.hear("later") == ["18", "later"]
    waiting.leave()
    assert device.hear("later") == ["17", "18", "later"]
    device.leave()


@pytest.mark.parametrize("version", [MQTTv311, MQTTv5])
def test_a_user_without_read_gets_nothing_by_any_filter(mqtt: MqttCluster, version: MQTTProtocolVersion) -> None:
    owner = Device.subscribed(mqtt, "kept/private")
    assert owner.publish("kept/private", "retained", retain=True) == 0
    filters = ["#", "+/#", "+/+", "+/private", "kept/#", "kept/+", "kept/private"]
    spies = {user: Device.subscribed(mqtt, version=version, user=user) for user in ("nobody", "meter", "panel")}
    for user, spy in spies.items():
        granted = 4 if user == "panel" else 0
        assert [spy.subscribe(wanted) for wanted in filters] == [1] * granted + [0x80] * (len(filters) - granted)
        assert spy.subscribe("$share/group/#") == (0x9E if version == MQTTv5 else 0x80)
    owner.publish("kept/private", "live")
    owner.hear("live")
    owner.publish("state/public", "public")
    assert spies["panel"].hear("public") == ["public"]
    for device in (owner, *spies.values()):
        assert device.subscribe("$SYS/#") == 1
        device.leave()
    assert spies["nobody"].messages == spies["meter"].messages == []


def test_a_revoked_right_ends_only_the_subscribers_of_that_user(mqtt: MqttCluster) -> None:
    rule = "--allow-principal User:other --operation Read --topic readings"
    mqtt.command(f"acls --add {rule}")
    mqtt.wait_for_acl("User:other, host=*, operation=READ")
    # Broker 1 reads with the login that loses its right, and broker 2 with another.
    order = [(1, "other"), (1, "admin"), (2, "admin"), (2, "other")]
    first, *keepers, last = (Device.subscribed(mqtt, "readings/revoked", node=node, user=user) for node, user in order)
    numbers = count()
    keepers[0].publish("readings/revoked", str(next(numbers)))
    assert first.hear("0") == last.hear("0") == ["0"]
    mqtt.command(f"acls --remove --force {rule}")
    until("both are ended", lambda: keepers[0].publish("readings/revoked", str(next(numbers))) == 0 and first.farewells and last.farewells)
    assert first.farewells[0] == last.farewells[0] == NOT_AUTHORIZED
    sent = [str(number) for number in range(next(numbers))]
    for keeper in keepers:
        assert keeper.hear(sent[-1]) == sent
        keeper.leave()


def test_a_subscriber_that_does_not_read_costs_only_itself(mqtt: MqttCluster) -> None:
    """With QoS 0 it loses messages. With QoS 1 it is disconnected, and has no gap before that."""
    lossy, ended = (mqtt_wire.Device(mqtt.ports[2], connect=connect_packet(f"slow-{qos}", "admin")).subscribe("bulk/#", qos=qos) for qos in (0, 1))
    with closing(lossy), closing(ended):
        mqtt.command("topics --create --topic bulk --replication-factor 1 --config min.insync.replicas=1")
        quick = Device.subscribed(mqtt, "bulk/#", node=2)
        for number in range(50):
            assert quick.publish("bulk/dump", f"{number:<900000}") == 0
            until("the message", lambda: len(quick.messages) > number, pause=0.005)
        until("the slow one loses messages", lambda: "does not keep up, so it loses" in mqtt.log(2))
        assert not quick.farewells
        quick.leave()
        while int(lossy.message()[1]) < 49:
            pass
        numbers = []
        with pytest.raises(ConnectionError):
            while True:
                numbers.append(int(ended.message()[1]))
        assert numbers == list(range(len(numbers))) and len(numbers) < 50


def test_a_subscription_follows_a_topic_that_is_created_widened_and_replaced(mqtt: MqttCluster) -> None:
    device = Device.subscribed(mqtt, "later/#")
    for step, changes in enumerate((["--create --partitions 1"], ["--alter --partitions 3"], ["--delete", "--create --partitions 1"])):
        for change in changes:
            mqtt.command(f"topics --topic later {change}")
        mqtt.produce("later", *(f"later/{number}={step}" for number in range(10)))
        until("all messages", lambda: len(device.messages) >= 10 * (step + 1))
    assert device.hear("2") == sorted("012" * 10)
    device.leave()


def test_a_topic_without_a_leader_holds_only_its_own_subscriptions_and_messages(mqtt: MqttCluster) -> None:
    mqtt.command("topics --create --topic lone --replica-assignment 3 --config min.insync.replicas=1")
    old = Device(mqtt, "valve", node=2, user="admin")
    old.client.will_set("lone/state", "gone")
    old.connect()
    assert old.publish("lone/state", "old") == 0
    mqtt.brokers[3].end()
    try:
        new = Device(mqtt, "valve", user="admin")
        new.connect()
        assert new.subscribe("readings/valve") == 1
        birth = new.client.publish("lone/state", "new", 1).mid
        pending = [new.client.subscribe(wanted, 1)[1] for wanted in ("lone/set", "state/valve")]
        assert new.publish("readings/valve", "21") == 0
        assert new.hear("21") == ["21"]
        assert not {birth, *pending} & set(new.answers)
    finally:
        mqtt.brokers[3].start()
    assert [new.answer(packet) for packet in (birth, *pending)] == [0, 1, 1]
    mqtt.produce("lone", "lone/set=open")
    assert new.hear("open") == ["21", "open"]
    new.leave()
    assert mqtt.values("lone/state") == ["old", "gone", "new"]
    until("all replicas are in sync", lambda: not mqtt.command("topics --describe --under-replicated-partitions").strip())
