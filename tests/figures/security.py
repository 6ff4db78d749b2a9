"""What security costs, on one broker of Millrace and of stock Kafka:

    tests/run figures security [NAME ...]     all by default; `tests/run figures all --help` has the options

    throughput   MB/s and broker CPU of producing and consuming --gb: TLS with client certificates, and plaintext
    handshakes   full handshakes with one request each
    acls         300 records/s over TLS with --acls and with none, in alternating order

Both brokers have StandardAuthorizer, RSA keys of 2,048 bits and TLS 1.3 with AES-256-GCM. `millrace bench` makes the
load, and Python the handshakes. Clients share the machine with the broker, so on few cores CPU says more than a rate.
"""
import os, socket, ssl, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.cluster import Cluster, Listener, Node, System, wait
from harness.loads import Bench, latency_figures, timed_bench
from harness.runner import WITH_PAGE_CACHE, Run, Workload, by_name, main
from harness.wire import API_VERSIONS, CREATE_ACLS, DELETE_ACLS, DESCRIBE_ACLS, array, frame, text
from processes import Failed, free_port, left, output_of
from single_broker import exchange

RECORD_BYTES = 1000
CONNECTING_THREADS = 4
# The client is the first user, so a tenth of the rules are its own.
USERS = ["User:CN=client", *(f"User:CN=other-{number}" for number in range(9))]
ANY, TOPIC, LITERAL, PREFIXED, WRITE, ALLOW = 1, 2, 3, 4, 4, 3


def make_keys(folder: str) -> None:
    """Writes ca.pem, and node.pem and client.pem with their keys."""
    request = "openssl req -x509 -newkey rsa:2048 -nodes -days 2"
    signed = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    commands = [f"{request} -subj /CN=ca -keyout ca.key -out ca.pem"]
    commands += [f"{request} {signed} -subj /CN={name} -keyout {name}.pem -out {name}.pem" for name in ("node", "client")]
    for command in commands:
        output_of("env", "-C", folder, *command.split())


def stores(folder: str, name: str) -> dict[str, str]:
    return {"ssl.keystore.type": "PEM", "ssl.keystore.location": f"{folder}/{name}.pem",
            "ssl.truststore.type": "PEM", "ssl.truststore.location": f"{folder}/ca.pem",
            "ssl.cipher.suites": "TLS_AES_256_GCM_SHA384"}


class Secured(Cluster):
    """A broker with an SSL listener beside its PLAINTEXT one, where the script is a super user."""

    size = 1

    def __init__(self, system: System, folder: str) -> None:
        os.makedirs(folder)
        make_keys(folder)
        client = {"security.protocol": "SSL", **stores(folder, "client")}
        Path(folder, "client.properties").write_text("".join(f"{key}={value}\n" for key, value in client.items()))
        self.tls_port = free_port()
        self.settings = {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS", "allow.everyone.if.no.acl.found": "true",
            "socket.send.buffer.bytes": -1, "socket.receive.buffer.bytes": -1,
            "ssl.client.auth": "required", **stores(folder, "node")}
        super().__init__(system, folder)

    def more_listeners(self) -> list[Listener]:
        return [Listener("SSL", self.tls_port, self.tls_port)]


def tls_port(cluster: Cluster) -> int:
    assert isinstance(cluster, Secured)
    return cluster.tls_port


def over_tls(cluster: Cluster) -> str:
    """Options of `millrace bench`."""
    return f"--bootstrap-server 127.0.0.1:{tls_port(cluster)} --command-config {cluster.folder}/client.properties"


def throughput(run: Run, share: float = 1) -> None:
    records = max(int(run.sizes.gb * share * 1e9 / RECORD_BYTES), 1)
    produce = f"produce --record-size {RECORD_BYTES} --batch-size 262144 --linger-ms 5 --warm-up 0 --records {records}"
    for protocol, options in (("plaintext", ""), ("TLS", over_tls(run.cluster))):
        with run.cluster.topic("--partitions 4") as topic:
            run.flush()
            meter = run.meter()
            result, cost = Bench(run.cluster, f"{produce} --topic {topic} {options}").result(), meter.read()
            run.note(f"producing, {protocol}", {"MB/s": result["megabytes_per_second"],
                                                "broker CPU a GB, s": cost.brokers * 1e9 / result["bytes"]}, cost)
            result, cost = timed_bench(run, f"consume --topic {topic} {options}", run.seconds / 2)
            rate = result["megabytes_per_second"]
            run.note(f"consuming, {protocol}", {"MB/s": rate, "broker CPU a GB, s": cost.cores * 1000 / rate}, cost)


def connect_until(cluster: Cluster, end: float) -> int:
    """Counts connections that get an answer. No session is resumed."""
    context = ssl.create_default_context(cafile=f"{cluster.folder}/ca.pem")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(f"{cluster.folder}/client.pem")
    count = 0
    while not count or time.monotonic() < end:
        plain = socket.create_connection(("127.0.0.1", tls_port(cluster)), left())
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with context.wrap_socket(plain, server_hostname="127.0.0.1") as secure:
            secure.sendall(frame(API_VERSIONS, 0))
            if not secure.recv(1 << 16):
                raise Failed("the broker closed a connection without an answer")
        count += 1
    return count


def handshakes(run: Run) -> None:
    meter, end = run.meter(), time.monotonic() + run.seconds
    with ThreadPoolExecutor(CONNECTING_THREADS) as pool:
        count = sum(pool.map(lambda _: connect_until(run.cluster, end), range(CONNECTING_THREADS)))
    cost = meter.read()
    run.note("full handshakes", {"handshakes/s": count / cost.seconds, "broker CPU a handshake, ms": cost.brokers * 1000 / count}, cost)


def set_acls(broker: Node, count: int) -> None:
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
    wait(f"the broker lists {count} ACLs", lambda: listed() == count)


def produce_with_acls(run: Run, count: int, rate: int) -> None:
    run.cluster.create("figures-acl-0", "--partitions 1")
    set_acls(run.cluster.brokers[0], count)
    words = f"produce --topic figures-acl-0 --record-size 100 --throughput {rate} {over_tls(run.cluster)}"
    result, cost = timed_bench(run, words, run.seconds / 2)
    run.note(f"{rate} records/s with {count:,} ACLs", latency_figures(result, cost), cost)


def acls(run: Run) -> None:
    for count in (run.sizes.acls, 0, 0, run.sizes.acls):
        produce_with_acls(run, count, 300)


def rehearse(run: Run) -> None:
    throughput(run, share=0.2)
    handshakes(run)
    produce_with_acls(run, 0, 300)
    produce_with_acls(run, run.sizes.acls, 5000)


TABLE = "TLS and ACLs"
WORKLOADS = [
    Workload("acls", TABLE, acls, rehearse, WITH_PAGE_CACHE, Secured),
    Workload("handshakes", TABLE, handshakes, rehearse, cluster=Secured),
    Workload("throughput", TABLE, throughput, rehearse, WITH_PAGE_CACHE, Secured),
]

if __name__ == "__main__":
    main(__doc__, by_name(WORKLOADS))
