"""librdkafka connects with each properties file, writes a record and reads it back; see ../programs.rs."""

import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from login_files import LIMIT_SECONDS, VALUE, Login, bearer_token, jaas, load

SAME_NAMES = ("bootstrap.servers", "security.protocol", "sasl.mechanism", "sasl.kerberos.service.name")


def settings_of(login: Login) -> dict[str, Any]:
    settings: dict[str, Any] = {"log_level": 0}
    for key, value in login.items():
        if key in SAME_NAMES or key.startswith("rdkafka."):
            settings[key.removeprefix("rdkafka.")] = value
    if "ssl.truststore.location" in login:
        settings["ssl.ca.location"] = login["ssl.truststore.location"]
    if login.get("ssl.keystore.type") == "PEM":
        settings["ssl.key.location"] = settings["ssl.certificate.location"] = login["ssl.keystore.location"]
    elif login.get("ssl.keystore.type") == "PKCS12":
        settings |= {key: login[key] for key in ("ssl.keystore.location", "ssl.keystore.password")}
    if login.get("sasl.mechanism") == "OAUTHBEARER":
        settings["oauth_cb"] = lambda _: (bearer_token(login), time.time() + 600)
    elif jaas(login, "username"):
        settings |= {"sasl.username": jaas(login, "username"), "sasl.password": jaas(login, "password")}
    return settings


class Writer:
    """Fails at the first error, also if the broker only drops a connection."""

    def __init__(self, login: Login) -> None:
        self.topic = login["topic"]
        self.errors: list[KafkaError] = []
        self.renewed = False
        watched = {"error_cb": self.errors.append, "stats_cb": self.count, "statistics.interval.ms": 200}
        self.producer = Producer(settings_of(login) | watched | {"retries": 0})

    def count(self, statistics: str) -> None:
        brokers = json.loads(statistics)["brokers"].values()
        self.renewed |= any(broker["req"]["SaslHandshake"] > broker["connects"] for broker in brokers)

    def write(self) -> int:
        delivered: list[Message] = []
        self.producer.produce(self.topic, VALUE, on_delivery=lambda _, message: delivered.append(message))
        while not delivered and not self.errors:
            self.producer.poll(0.02)
        if error := self.errors[0] if self.errors else delivered[0].error():
            raise KafkaException(error)
        return delivered[0].offset()


def write_and_read(login: Login) -> None:
    writer = Writer(login)
    if "session.ms" in login:
        writer.write()
        while not writer.renewed and not writer.errors:
            writer.producer.poll(0.1)
    offset = writer.write()
    consumer = Consumer(settings_of(login) | {"group.id": login["topic"], "enable.auto.commit": False})
    consumer.assign([TopicPartition(login["topic"], 0, offset)])
    message = consumer.poll(LIMIT_SECONDS)
    assert message and message.value() == VALUE, message and message.error()
    consumer.close()


def attempt(login: Login) -> str:
    try:
        write_and_read(login)
    except KafkaException as exception:
        error = exception.args[0]
        if error.code() == KafkaError._AUTHENTICATION or "SSL alert" in error.str():
            return f"refused: {error}"
        return f"denied: {error}" if error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED else f"failed: {error}"
    return "ok"


with ThreadPoolExecutor(6) as threads:
    for outcome in threads.map(attempt, map(load, sys.argv[1:])):
        print(outcome, flush=True)
