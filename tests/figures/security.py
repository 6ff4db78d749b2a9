"""What security costs, in Millrace and in stock Kafka of the same run, one broker each:

    tests/run figures security [FIGURE ...]     all of them by default

    throughput   MB/s and broker CPU of producing and consuming: TLS with client certificates, and plaintext
    handshakes   full handshakes with one request each: a second, and for each second of broker CPU
    acls         produce latency over TLS with 10,000 ACLs and with none, in alternating rounds

    --systems kafka,millrace   --gb 2 (written for each protocol, after half as much to warm up)
    --seconds 4 (of a timed phase; half for a round of acls)   --rounds 6   --acls 10000
    --limit SECONDS   of one system (240)

Both brokers have StandardAuthorizer, RSA keys of 2,048 bits and TLS 1.3 with AES-256-GCM, and acknowledge
from the page cache. MILLRACE_BIN (default target/dist/millrace) also makes the load, for both; Python makes
the handshakes. Clients share the machine with the broker, so on few cores CPU says more than a rate. Kafka is
the kit of tests/compat/kit. Each figure is one line of JSON. The run needs 3 GB of disk in TMPDIR.
"""
import argparse, json, os, signal, socket, ssl, struct, subprocess, tempfile, time
from concurrent.futures import ThreadPoolExecutor
from statistics import median
from typing import Any

from processes import DEADLINE, Late, end_all, free_port, left, run
from single_broker import BINARY, Broker, exchange

RECORD_BYTES = 1000
CONNECTING_THREADS = 4
# The client is the first user, so a tenth of the rules are its own.
USERS = ["User:CN=client", *(f"User:CN=other-{number}" for number in range(9))]
API_VERSIONS, DELETE_TOPICS, DESCRIBE_ACLS, CREATE_ACLS, DELETE_ACLS = 18, 20, 29, 30, 31
ANY, TOPIC, LITERAL, PREFIXED, WRITE, ALLOW = 1, 2, 3, 4, 4, 3


def make_keys(folder: str) -> None:
    """Writes ca.pem, and node.pem and client.pem with their keys."""
    request = "openssl req -x509 -newkey rsa:2048 -nodes -days 2"
    signed = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    commands = [f"{request} -subj /CN=ca -keyout ca.key -out ca.pem"]
    commands += [f"{request} {signed} -subj /CN={name} -keyout {name}.pem -out {name}.pem" for name in ("node", "client")]
    for command in commands:
        run(command.split(), cwd=folder, stderr=subprocess.DEVNULL)


class Secured(Broker):
    """A broker with an SSL listener beside its PLAINTEXT one, where the script is a super user."""

    def __init__(self, system: str, keys: str) -> None:
        self.keys, self.tls_port = keys, free_port()
        plain, controller = free_port(), free_port()
        listeners = f"PLAINTEXT://127.0.0.1:{plain},SSL://127.0.0.1:{self.tls_port}"
        super().__init__(system, f"{keys}/{system}", {
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}", "advertised.listeners": listeners,
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS", "allow.everyone.if.no.acl.found": "true",
            "socket.send.buffer.bytes": -1, "socket.receive.buffer.bytes": -1,
            "log.segment.delete.delay.ms": 100, "log.initial.task.delay.ms": 100,
            "ssl.client.auth": "required", **self.stores("node"),
        })
        self.port = plain
        with open(f"{keys}/client.properties", "w") as out:
            out.write("security.protocol=SSL\n")
            out.writelines(f"{key}={value}\n" for key, value in self.stores("client").items())

    def stores(self, name: str) -> dict[str, str]:
        return {"ssl.keystore.type": "PEM", "ssl.keystore.location": f"{self.keys}/{name}.pem",
                "ssl.truststore.type": "PEM", "ssl.truststore.location": f"{self.keys}/ca.pem",
                "ssl.cipher.suites": "TLS_AES_256_GCM_SHA384"}

    def bench(self, protocol: str, words: str) -> Any:
        way = [f"127.0.0.1:{self.tls_port}", "--command-config", f"{self.keys}/client.properties"]
        way = way if protocol == "SSL" else [f"127.0.0.1:{self.port}"]
        return json.loads(run([BINARY, "bench", *words.split(), "-o", "json", "--quiet", "--bootstrap-server", *way]))

    def delete(self, topic: str) -> None:
        exchange(self.port, DELETE_TOPICS, 1, False, array([text(topic)]) + struct.pack(">i", 30_000))
        while left() and any(name.startswith(topic) for name in os.listdir(self.data)):
            time.sleep(0.05)

    def tell(self, figure: str, **values: object) -> None:
        shown = {key: round(v, 3) if isinstance(v, float) else v for key, v in values.items()}
        print(json.dumps({"figure": figure, "system": self.system, **shown}), flush=True)


def text(value: str | None) -> bytes:
    return struct.pack(">h", -1) if value is None else struct.pack(">h", len(value)) + value.encode()


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def throughput(broker: Secured, args: argparse.Namespace) -> None:
    records = int(args.gb * 1e9 / RECORD_BYTES)
    produce = f"produce --record-size {RECORD_BYTES} --batch-size 262144 --linger-ms 5 --records"
    loads = [(produce, records // 2, records), ("consume --duration", args.seconds, args.seconds)]
    for protocol in ("PLAINTEXT", "SSL"):
        topic = f"figures-{protocol}"
        broker.create(topic, 4)
        broker.wait_serving(4)
        for load, warm_up, amount in loads:
            broker.bench(protocol, f"{load} {warm_up} --topic {topic} --warm-up 0")
            before = broker.cpu()
            result = broker.bench(protocol, f"{load} {amount} --topic {topic} --warm-up 0")
            gb = result["records"] * RECORD_BYTES / 1e9
            if not gb:
                raise SystemExit(f"{broker.system} delivered no record in time: raise --seconds")
            broker.tell(load.split()[0], protocol=protocol, mb_per_s=gb * 1000 / result["seconds"],
                        broker_cpu_s_per_gb=(broker.cpu() - before) / gb)
        broker.delete(topic)


def connect_until(broker: Secured, end: float) -> int:
    """Counts connections that get an answer. No session is resumed."""
    context = ssl.create_default_context(cafile=f"{broker.keys}/ca.pem")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(f"{broker.keys}/client.pem")
    count = 0
    while time.monotonic() < end:
        plain = socket.create_connection(("127.0.0.1", broker.tls_port), left())
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with context.wrap_socket(plain, server_hostname="127.0.0.1") as secure:
            secure.sendall(struct.pack(">ihhi", 10, API_VERSIONS, 0, 1) + text(None))
            if not secure.recv(1 << 16):
                raise SystemExit(f"{broker.system} closed a connection without an answer")
        count += 1
    return count


def handshakes(broker: Secured, args: argparse.Namespace) -> None:
    # The first pass warms the JVM up.
    for seconds in (args.seconds * 3, args.seconds):
        before, began = broker.cpu(), time.monotonic()
        with ThreadPoolExecutor(CONNECTING_THREADS) as pool:
            count = sum(pool.map(lambda _: connect_until(broker, began + seconds), range(CONNECTING_THREADS)))
    broker.tell("handshakes", per_s=count / (time.monotonic() - began), per_broker_cpu_s=count / (broker.cpu() - before))


def set_acls(broker: Secured, count: int) -> None:
    """Leaves so many rules, each for a name of its own. The first lets the client write to figures-acl-0."""
    def rules_of(user: str | None) -> bytes:
        return bytes([ANY]) + text(None) + bytes([ANY]) + text(user) + text(None) + bytes([ANY, ANY])

    def listed() -> int:
        return exchange(broker.port, DESCRIBE_ACLS, 1, False, rules_of(None)).count(b"User:")

    if listed() == count:
        return
    for first, user in enumerate(USERS):
        exchange(broker.port, DELETE_ACLS, 1, False, array([rules_of(user)]))
        rules = [bytes([TOPIC]) + text(f"figures-acl-{number}") + bytes([PREFIXED if number % 3 else LITERAL])
                 + text(user) + text("*") + bytes([WRITE, ALLOW]) for number in range(first, count, len(USERS))]
        if rules:
            exchange(broker.port, CREATE_ACLS, 1, False, array(rules))
    while left() and listed() != count:
        time.sleep(0.05)


def acls(broker: Secured, args: argparse.Namespace) -> None:
    broker.create("figures-acl-0", 1)
    broker.wait_serving(1)
    paced = f"produce --topic figures-acl-0 --record-size 100 --throughput 5000 --duration {args.seconds / 2} --warm-up"
    broker.bench("SSL", f"{paced} {args.seconds * 2}")
    latencies: dict[int, list[dict[str, float]]] = {0: [], args.acls: []}
    for number in range(args.rounds):
        for count in sorted(latencies, reverse=number % 2 == 1):
            set_acls(broker, count)
            latencies[count].append(broker.bench("SSL", f"{paced} {args.seconds / 8}")["latency_ms"])
    for rank in ("p50", "p99"):
        none, many = ([one[rank] for one in rounds] for rounds in latencies.values())
        broker.tell("acls", latency=rank, ratio_of_medians=median(many) / median(none), without_ms=none, with_ms=many)


FIGURES = {"throughput": throughput, "handshakes": handshakes, "acls": acls}


def measure(system: str, args: argparse.Namespace) -> None:
    DEADLINE[0] = time.time() + args.limit
    with tempfile.TemporaryDirectory(prefix="millrace-figures-") as folder:
        try:
            make_keys(folder)
            broker = Secured(system, folder)
            broker.start()
            broker.wait_serving()
            for name in args.figures or FIGURES:
                FIGURES[name](broker, args)
        except Late:
            raise SystemExit(f"{system} took more than {args.limit} s: raise --limit") from None
        finally:
            end_all()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figures", nargs="*", metavar="FIGURE", choices=[[], *FIGURES])
    parser.add_argument("--systems", default="kafka,millrace")
    parser.add_argument("--gb", type=float, default=2)
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--acls", type=int, default=10_000)
    parser.add_argument("--limit", type=int, default=240)
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for system in args.systems.split(","):
        measure(system, args)


if __name__ == "__main__":
    main()
