"""A secured cluster whose brokers take MQTT, and devices made of Paho and `mosquitto_pub`."""
import socket, subprocess
from pathlib import Path

from paho.mqtt.client import Client, MQTTMessage, MQTTv5
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.properties import Properties

from certificates import make_certificate
from processes import free_port, output_of, until
from single_broker import BINARY, Broker

PASSWORD = "sesame"
# `meter` and `other` may write to all topics but `secret`; `panel` may read `state`, and `viewer` `lamps`; `nobody` may do nothing.
USERS = ("admin", "meter", "other", "panel", "viewer", "nobody")
TOPICS = ("readings", "state", "secret", "small", "faults", "kept", "lamps")
# These have routes, and single cases create them.
MISSING_TOPICS = ("bulk", "later", "missing", "lone", "tardy")
# No case creates the topic `never`.
OTHER_ROUTES = ",noise/#:!drop,never/#:never,never/diverted:small"
BAD_LOGIN, NOT_AUTHORIZED, TAKEN_OVER, NO_ROUTE, REJECTED = 0x86, 0x87, 0x8E, 0x90, 0x83
ORIGIN = "https://panel.test"
# The broker whose gateway has TLS.
TLS_NODE = 3


def connect_packet(client_id: str, user: str) -> bytes:
    """A CONNECT of version 3.1.1."""
    body = b"\0\4MQTT\4\xc2\0\0" + b"".join(len(text).to_bytes(2, "big") + text.encode() for text in (client_id, user, PASSWORD))
    return bytes([0x10, len(body)]) + body


class MqttCluster:
    """Three brokers with PLAIN and ACLs. The MQTT topics TOPIC/# go to TOPIC."""

    def __init__(self, folder: Path) -> None:
        self.certificate, key = make_certificate(folder, "gateway", "/CN=gateway")
        devices = {user: make_certificate(folder, user, f"/OU={user}/CN=7") for user in ("meter", "admin")}
        self.device_keys = {user: files[1] for user, files in devices.items()}
        (folder / "devices.pem").write_text("".join(files[0].read_text() for files in devices.values()))
        clients, controllers, self.ports = ({node: free_port() for node in (1, 2, 3)} for _ in range(3))
        module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
        users = " ".join(f'user_{user}="{PASSWORD}"' for user in USERS)
        self.brokers, self.client_ports = {}, clients
        for node, port in self.ports.items():
            listener = f"CLIENT://127.0.0.1:{clients[node]}"
            settings = {
                "node.id": node, "listeners": f"{listener},CONTROLLER://127.0.0.1:{controllers[node]}", "advertised.listeners": listener,
                "listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name": "CLIENT",
                "controller.quorum.voters": ",".join(f"{voter}@127.0.0.1:{at}" for voter, at in controllers.items()),
                "sasl.enabled.mechanisms": "PLAIN", "listener.name.client.plain.sasl.jaas.config": f"{module} {users};",
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin",
                "millrace.node.secret": "5" * 64, "millrace.durability": "fsync", "default.replication.factor": 3, "min.insync.replicas": 2,
                "millrace.gateway.mqtt.listener": f"{'mqtts' if node == TLS_NODE else 'mqtt'}://127.0.0.1:{port}",
                "millrace.gateway.mqtt.routes": ",".join(f"{topic}/#:{topic}" for topic in TOPICS + MISSING_TOPICS) + OTHER_ROUTES,
                "millrace.gateway.mqtt.retained.topics": "kept", "millrace.gateway.mqtt.allowed.origins": ORIGIN,
            }
            if node == TLS_NODE:
                settings |= {"millrace.gateway.ssl.keystore.type": "PEM", "millrace.gateway.ssl.keystore.location": key,
                             "millrace.gateway.mqtt.ssl.client.auth": "requested", "millrace.gateway.mqtt.ssl.truststore.type": "PEM",
                             "millrace.gateway.mqtt.ssl.truststore.location": folder / "devices.pem",
                             "millrace.gateway.mqtt.ssl.principal.mapping.rules": "RULE:^.*OU=([a-z]+).*$/$1/",
                             "millrace.gateway.mqtt.certificate.logins": f"meter:{PASSWORD}"}
            self.brokers[node] = Broker("millrace", f"{folder}/{node}", settings)
        self.properties = folder / "admin.properties"
        self.properties.write_text(f"bootstrap.servers={','.join(f'127.0.0.1:{port}' for port in clients.values())}\n"
                                   "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
                                   f'sasl.jaas.config={module} username="admin" password="{PASSWORD}";\n')

    def start(self) -> None:
        for broker in self.brokers.values():
            broker.start()
        for node in self.brokers:
            until(f"broker {node} serves", lambda: "Kafka Server started" in self.log(node))
        allowed = " ".join(f"--topic {topic}" for topic in TOPICS if topic != "secret")
        self.command(f"acls --add --allow-principal User:meter --allow-principal User:other --operation Write {allowed}")
        self.command("acls --add --allow-principal User:panel --operation Read --topic state")
        self.command("acls --add --allow-principal User:viewer --operation Read --topic lamps")
        options = {"small": "--config max.message.bytes=2000", "kept": "--config cleanup.policy=compact"}
        for topic in TOPICS:
            self.command(f"topics --create --topic {topic} --partitions {3 if topic in ('faults', 'kept', 'lamps') else 1} {options.get(topic, '')}")
        # Each broker has applied the ACLs once it takes a message.
        for node in self.brokers:
            until(f"gateway {node} takes a message", lambda: self.mosquitto(node, "-t", "faults/first", "-m", "0").returncode == 0)

    def stop(self) -> None:
        for broker in self.brokers.values():
            if hasattr(broker, "process"):
                broker.process.kill()
                broker.process.wait()

    def log(self, node: int) -> str:
        return Path(self.brokers[node].folder, "output").read_text()

    def command(self, words: str, stdin: str = "") -> str:
        verb, *options = words.split()
        return output_of(BINARY, verb, "--command-config", self.properties, *options, stdin=stdin, seconds=60)

    def produce(self, topic: str, *records: str) -> None:
        """Writes each KEY=VALUE as a Kafka producer."""
        self.command(f"produce --topic {topic} --property parse.key=true --property key.separator==", "\n".join(records) + "\n")

    def wait_for_acl(self, rule: str) -> None:
        """Waits until each broker lists an ACL that has these words."""
        for port in self.client_ports.values():
            until("the broker has the ACL", lambda: rule in self.command(f"acls --bootstrap-server 127.0.0.1:{port} --list"))

    def read(self, topic: str, prefix: str = "", erased: int = 0) -> list[list[str]]:
        """Headers, key and value of each record whose key begins with `prefix`. The topic has lost `erased` records."""
        total = sum(int(line.split(":")[2]) for line in self.command(f"get-offsets --topic {topic}").split()) - erased
        if not total:
            return []
        printed = self.command(f"consume --topic {topic} --from-beginning --max-messages {total} "
                               "--property print.key=true --property print.headers=true")
        records = [line.split("\t") for line in printed.splitlines()]
        return [record for record in records if record[1].startswith(prefix)]

    def values(self, key: str) -> list[str]:
        return [value for _, _, value in self.read(key.split("/")[0], key)]

    def mosquitto(self, node: int, *options: str, user: str = "meter", lines: str = "") -> subprocess.CompletedProcess[str]:
        """Publishes with QoS 1, unless the options name another."""
        tls = ["--cafile", str(self.certificate)] if node == TLS_NODE else []
        login = ["-u", user, "-P", PASSWORD] if user else []
        command = ["mosquitto_pub", "-h", "127.0.0.1", "-p", str(self.ports[node]), *login, "-q", "1", *tls, *options]
        return subprocess.run(command, input=lines, capture_output=True, text=True, timeout=60)


class Device:
    """A Paho client that notes the gateway's answers."""

    def __init__(self, cluster: MqttCluster, client_id: str, version: MQTTProtocolVersion = MQTTv5, node: int = 1,
                 user: str = "meter", password: str = PASSWORD, reconnects: bool = False) -> None:
        self.port = cluster.ports[node]
        self.client = client = Client(CallbackAPIVersion.VERSION2, client_id, protocol=version, reconnect_on_failure=reconnects)
        client.username_pw_set(user, password)
        client.reconnect_delay_set(1, 1)
        if node == TLS_NODE:
            client.tls_set(str(cluster.certificate))
        self.greetings: list[tuple[int, bool]] = []
        self.answers: dict[int, int] = {}
        self.farewells: list[int] = []
        self.messages: list[MQTTMessage] = []
        client.on_message = lambda _client, _data, message: self.messages.append(message)
        client.on_connect = lambda _client, _data, flags, code, _properties: self.greetings.append((code.value, flags.session_present))
        client.on_publish = lambda _client, _data, packet, code, _properties: self.answers.update({packet: code.value})
        client.on_subscribe = lambda _client, _data, packet, codes, _properties: self.answers.update({packet: codes[0].value})
        client.on_disconnect = lambda _client, _data, _flags, code, _properties: self.farewells.append(code.value)

    @staticmethod
    def subscribed(cluster: MqttCluster, *filters: str, version: MQTTProtocolVersion = MQTTv5, node: int = 1, user: str = "admin") -> "Device":
        device = Device(cluster, "", version, node, user)
        assert device.connect() == 0
        assert [device.subscribe(wanted) for wanted in filters] == [1] * len(filters)
        return device

    def connect(self, properties: Properties | None = None, clean_start: bool = True) -> int:
        """Returns the code of CONNACK, in the numbers of version 5."""
        if self.client.protocol == MQTTv5:
            self.client.connect("127.0.0.1", self.port, clean_start=clean_start, properties=properties)
        else:
            self.client.connect("127.0.0.1", self.port)
        self.client.loop_start()
        code, has_session = until("CONNACK", lambda: self.greetings, pause=0.005)[0]
        assert not has_session
        return code

    def answer(self, packet: int | None) -> int | None:
        """The code of the answer to a packet, or None if the connection ends without one."""
        until("an answer or the end", lambda: packet in self.answers or self.farewells, pause=0.005)
        return self.answers.get(packet or 0)

    def publish(self, topic: str, value: str, qos: int = 1, retain: bool = False) -> int | None:
        return self.answer(self.client.publish(topic, value, qos, retain).mid)

    def subscribe(self, wanted: str) -> int | None:
        return self.answer(self.client.subscribe(wanted, 1)[1])

    def hear(self, value: str) -> list[str]:
        """Waits for a message with this payload, and returns all payloads."""
        until(f"the message {value}", lambda: any(message.payload == value.encode() for message in self.messages), pause=0.005)
        return [message.payload.decode() for message in self.messages]

    def vanish(self) -> None:
        """Ends the connection without DISCONNECT."""
        connection = self.client.socket()
        assert isinstance(connection, socket.socket)
        connection.shutdown(socket.SHUT_RDWR)
        self.client.loop_stop()

    def leave(self) -> None:
        self.client.disconnect()
        self.client.loop_stop()
