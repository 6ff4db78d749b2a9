"""Two brokers of Millrace for the cases of tests/mirrors. The user `mirror` has no more permissions than docs/operate/mirrors.md names."""
import json, os, subprocess, sys, urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import Producer, TopicPartition  # type: ignore[import-not-found]

from certificates import make_certificate
from mirrors import Mirror, consumer_of, in_folder, millrace, read, say
from processes import free_port, left, output_of, until
from single_broker import BINARY, Broker

JAAS = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
QUIET = ("--quiet-ms", "200")


class Site(Broker):
    """A broker with a tier, a listener for the test, and two at which mirrors log in."""

    def __init__(self, folder: Path, cluster_id: str) -> None:
        self.cluster_id = cluster_id
        port, login, controller = (free_port() for _ in range(3))
        self.address = f"127.0.0.1:{port}"
        self.login = f"127.0.0.1:{login}"
        self.console = f"http://127.0.0.1:{free_port()}"
        self.secure = f"127.0.0.1:{free_port()}"
        self.certificate, key = make_certificate(folder.parent, folder.name, f"/CN={folder.name}")
        store = folder.with_suffix(".store")
        store.mkdir()
        listeners = f"PLAINTEXT://{self.address},LOGIN://{self.login},SECURE://{self.secure}"
        super().__init__("millrace", str(folder), {
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}", "advertised.listeners": listeners,
            "controller.quorum.voters": f"1@127.0.0.1:{controller}", "sasl.enabled.mechanisms": "PLAIN",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT,SECURE:SASL_SSL",
            "listener.name.secure.sasl.enabled.mechanisms": "SCRAM-SHA-256", "listener.name.secure.scram-sha-256.sasl.jaas.config": f"{SCRAM};",
            "ssl.keystore.type": "PEM", "ssl.keystore.location": key, "group.initial.rebalance.delay.ms": 0,
            "remote.log.storage.system.enable": "true", "millrace.remote.url": store.as_uri(), "remote.log.manager.task.interval.ms": 200,
            "log.retention.check.interval.ms": 200, "log.initial.task.delay.ms": 0,
            "listener.name.login.plain.sasl.jaas.config": f'{JAAS} user_mirror="secret" user_new="secret" user_admin="secret";',
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS;User:admin",
            "millrace.console.listener": self.console, "millrace.console.broker.listener.name": "PLAINTEXT",
            "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "transaction.state.log.min.isr": 1,
            "transaction.state.log.replication.factor": 1, "share.coordinator.state.topic.num.partitions": 1,
            "share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1, "log.cleaner.backoff.ms": 100})
        self.port = port
        self.start()

    def do(self, words: str) -> str:
        return millrace(self.address, words)

    @contextmanager
    def stopped(self) -> Iterator[None]:
        self.end()
        yield
        self.start()
        self.wait_serving()

    def grant(self, user: str, operations: str, resource: str) -> None:
        self.do(f"acls --add --allow-principal User:{user} {resource}" + "".join(f" --operation {one}" for one in operations.split()))

    def producer(self, topic: str, **settings: object) -> Producer:
        named = {name.replace("_", "."): value for name, value in settings.items()}
        producer = Producer({"bootstrap.servers": self.address, "enable.idempotence": True, "retry.backoff.max.ms": 100, **named})
        if "transactional_id" in settings:
            producer.init_transactions(left())
        producer.list_topics(topic, left())
        return producer

    def write(self, topic: str, words: str, partition: int = 0) -> None:
        """Writes one batch, with each word as key and value."""
        send(self.producer(topic, enable_idempotence=False, linger_ms=1000, compression_type="zstd"), topic, words, partition)

    def values(self, topic: str) -> dict[int, str]:
        return {offset: record[1].decode() for (index, offset), record in read(self.address, topic).items() if index == 0}

    def keys(self, topic: str) -> list[str]:
        return [record[0].decode() for record in read(self.address, topic).values()]

    def position(self, group: str, topic: str, commit: int | None = None) -> tuple[int, str | None]:
        consumer = consumer_of(self.address, group)
        found = consumer.committed([TopicPartition(topic, 0)], left())[0]
        if commit is not None:
            consumer.commit(offsets=[TopicPartition(topic, 0, commit, "text")], asynchronous=False)
        consumer.close()
        return found.offset, found.metadata

    def delete_before(self, topic: str, offset: int, partition: int = 0) -> None:
        plan = json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": partition, "offset": offset}]})
        output_of(BINARY, "records", "--offset-json-file", "/dev/stdin", "--bootstrap-server", self.address, stdin=plan)

    def doctor(self) -> str:
        return subprocess.run([BINARY, "doctor", "--bootstrap-server", self.address], capture_output=True, text=True, check=False).stdout

    def mirror_in_console(self, topic: str) -> Any:
        return json.loads(get(f"{self.console}/api/topic?topic={topic}", {"X-Millrace-Console": "1"}))["mirror"]


def send(producer: Producer, topic: str, words: str, partition: int = 0) -> None:
    errors: list[object] = []
    for word in words.split():
        producer.produce(topic, word, word, partition, headers=[("a", word)], on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(left()) == 0 and not any(errors), errors


def get(url: str, headers: dict[str, str]) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    return str(opener.open(urllib.request.Request(url, headers=headers), timeout=left()).read().decode())


def metrics(address: str) -> str:
    return get(f"http://{address}/metrics", {})


def mirror_of(old: Site, new: Site, name: str, *lines: str, user: str = "mirror") -> Mirror:
    """A mirror of the topics whose names begin with its own."""
    login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", f'sasl.jaas.config={JAAS} username="{user}" password="secret";']
    logins = [f"{side}.{line}" for side in ("source", "target") for line in login]
    return Mirror(Path(new.folder) / f"{name}.properties", old.login, new.login, f"topics={name}.*", "interval.ms=500", *logins, *lines)


def copied(old: Site, new: Site, name: str, words: str, *lines: str, **settings: object) -> Mirror:
    """A running mirror of one new topic."""
    old.create(name, 1, **settings)
    old.write(name, words)
    mirror = mirror_of(old, new, name, *lines)
    mirror.start()
    mirror.do("wait")
    return mirror


def warnings(mirror: Mirror, verb: str, *options: str) -> str:
    done = subprocess.run(mirror.line(verb, *options), capture_output=True, text=True, timeout=left(), check=False)
    assert done.returncode == 0, done.stderr
    return done.stderr


def pass_round(old: Site, new: Site, name: str) -> None:
    """Returns after a whole round of the manager. Each round creates the topics that it saw at its start."""
    for _ in range(2):
        topic = f"{name}-{os.urandom(4).hex()}"
        old.create(topic, 1)
        until("the topic is created", lambda: topic in new.do("topics list"))


def run_cases(cases: list[Callable[[Site, Site], None]]) -> None:
    """Runs the cases whose names contain an argument of the script, or all."""
    chosen = [case for case in cases if any(word in case.__name__ for word in sys.argv[1:] or [""])]
    in_folder(lambda folder: run_in(folder, chosen), 300)


def run_in(folder: Path, cases: list[Callable[[Site, Site], None]]) -> None:
    old = Site(folder / "old", "b2xkb2xkb2xkb2xkb2xkbw")
    new = Site(folder / "new", "bmV3bmV3bmV3bmV3bmV3bg")
    old.wait_serving()
    new.wait_serving()
    old.grant("mirror", "Read DescribeConfigs", "--topic *")
    old.grant("mirror", "Describe DescribeConfigs", "--group *")
    new.grant("mirror", "Alter", "--cluster")
    new.grant("mirror", "Create Read Write Delete Alter AlterConfigs", "--topic *")
    new.grant("mirror", "Read AlterConfigs", "--group *")
    for case in cases:
        case(old, new)
        say(case.__name__)
    print(f"test result: ok. {len(cases)} passed; 0 failed")
