"""Copies MQTT messages to a topic, at least once. The MQTT topic becomes the record's key.

    python mqtt_bridge.py MQTT_HOST MQTT_PORT FILTER BOOTSTRAP TOPIC
"""
import sys

from confluent_kafka import KafkaError, Message, Producer
from paho.mqtt.client import CallbackAPIVersion, Client, MQTTMessage

host, port, topic_filter, bootstrap, topic = sys.argv[1:]
producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})


def forward(mqtt: Client, _: object, message: MQTTMessage) -> None:
    """Acknowledges a message only once the cluster has acknowledged its record."""

    def delivered(error: KafkaError | None, _: Message) -> None:
        if error is not None:
            sys.exit(f"cannot write to {topic}: {error.str()}")
        mqtt.ack(message.mid, message.qos)

    producer.produce(topic, key=message.topic, value=message.payload, on_delivery=delivered)
    producer.flush()


# The session outlives the bridge, so the MQTT broker keeps messages while the bridge is down.
client = Client(CallbackAPIVersion.VERSION2, f"bridge-{topic}", clean_session=False, manual_ack=True)
client.on_connect = lambda *_: client.subscribe(topic_filter, qos=1)
client.on_subscribe = lambda *_: print("subscribed", flush=True)
client.on_message = forward
client.connect(host, int(port))
client.loop_forever()
