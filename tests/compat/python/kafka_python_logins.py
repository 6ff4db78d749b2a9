"""kafka-python connects with each properties file, writes a record and reads it back; see ../programs.rs."""

import logging
import multiprocessing
import sys
import time
from typing import Any

from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import KafkaError, KafkaTimeoutError, TopicAuthorizationFailedError
from kafka.net.sasl.oauth import AbstractTokenProvider

from login_files import LIMIT_SECONDS, VALUE, Login, bearer_token, jaas, load


class Token(AbstractTokenProvider):
    def __init__(self, login: Login) -> None:
        self.login = login

    def token(self) -> str:
        return bearer_token(self.login)


class Log(logging.Handler):
    """Only the client's log tells of a refused login, and of a renewed one."""

    def __init__(self) -> None:
        super().__init__()
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(record.getMessage())

    def find(self, *parts: str) -> str | None:
        return next((line for line in self.lines if any(part in line for part in parts)), None)


def settings_of(login: Login) -> dict[str, Any]:
    return {
        "bootstrap_servers": login["bootstrap.servers"].split(","),
        "security_protocol": login["security.protocol"],
        "ssl_cafile": login.get("ssl.truststore.location"),
        "ssl_certfile": login.get("ssl.keystore.location"),
        "ssl_keyfile": login.get("ssl.keystore.location"),
        "sasl_mechanism": login.get("sasl.mechanism"),
        "sasl_plain_username": jaas(login, "username"),
        "sasl_plain_password": jaas(login, "password"),
        "sasl_oauth_token_provider": Token(login),
    }


def connect(login: Login, log: Log) -> KafkaProducer:
    """The client repeats a refused login until its time is up, so it gets little time at first."""
    for limit_ms in (300, 1000, 3000, 20000):
        try:
            return KafkaProducer(**settings_of(login), bootstrap_timeout_ms=limit_ms, retries=0, enable_idempotence=False)
        except KafkaTimeoutError:
            if refusal := log.find("SaslAuthenticationFailed", "UnsupportedSaslMechanism", "ALERT", "socket disconnected"):
                raise PermissionError(refusal) from None
    raise KafkaTimeoutError(log.find("failed"))


def write(login: Login, log: Log) -> int:
    producer = connect(login, log)
    try:
        if "session.ms" in login:
            producer.send(login["topic"], VALUE).get(LIMIT_SECONDS)
            while not log.find("Beginning SASL re-authentication"):
                time.sleep(0.05)
        offset: int = producer.send(login["topic"], VALUE).get(LIMIT_SECONDS).offset
        assert not log.find("re-authentication failed"), log.find("re-authentication failed")
        return offset
    finally:
        producer.close()


def attempt(login: Login) -> str:
    log = Log()
    logging.basicConfig(level=logging.DEBUG, handlers=[log], force=True)
    try:
        offset = write(login, log)
    except PermissionError as error:
        return f"refused: {error}"
    except KafkaError as error:
        return f"denied: {error}" if isinstance(error, TopicAuthorizationFailedError) else f"failed: {error}"
    consumer = KafkaConsumer(**settings_of(login), fetch_max_wait_ms=10, consumer_timeout_ms=LIMIT_SECONDS * 1000)
    partition = TopicPartition(login["topic"], 0)
    consumer.assign([partition])
    consumer.seek(partition, offset)
    assert next(consumer).value == VALUE
    consumer.close()
    return "ok"


# Each attempt is forked, so that it has the log to itself.
with multiprocessing.get_context("fork").Pool(4, maxtasksperchild=1) as pool:
    for outcome in pool.imap(attempt, map(load, sys.argv[1:])):
        print(outcome, flush=True)
