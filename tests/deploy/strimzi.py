"""Four nodes as Strimzi runs them, through the scripts of deploy/strimzi; see docs/start/image.md.

The mounted files have the properties of the operator's KafkaBrokerConfigurationBuilder, with ports
and paths of this test. A mock stands in for the API server of Kubernetes, and
Operator.java for the operator. A stock producer pushes its metrics (KIP-714).
"""
import base64, http.client, http.server, json, os, re, shutil, socket, ssl, subprocess
import tempfile, threading
from collections.abc import Callable
from pathlib import Path

from processes import TOP, begin, end_all, free_port, until
from single_broker import BINARY, KIT

HOST = "127.0.0.1"
ROLES = ["controller", "broker,controller", "broker,controller", "broker"]
PROVIDER = "org.apache.kafka.common.config.provider."
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
PROTOCOLS = {"CONTROLPLANE-9090": "SSL", "REPLICATION-9091": "SSL", "PLAIN-9092": "PLAINTEXT",
             "TLS-9093": "SSL", "EXTERNAL-9094": "SASL_SSL"}
CONTROL, REPLICATION, PLAIN, TLS, EXTERNAL = PROTOCOLS
FOLDER = Path(tempfile.mkdtemp(prefix="millrace-strimzi-"))


def write(path: Path, content: str | dict[str, str]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(content if isinstance(content, str) else "".join(f"{k}={v}\n" for k, v in content.items()))


def certify(name: str, subject: str, issuer: str = "") -> None:
    """Writes NAME.key, NAME.crt, and both as NAME.pem."""
    # Strimzi has only RSA keys. The others are quicker to make.
    key = ["rsa:2048"] if name in ("cluster-ca", "node") else ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    digest = "-sha256" if issuer == "clients-ca" else "-sha512"
    command = ["openssl", "req", "-x509", "-newkey", *key, digest, "-nodes", "-subj", subject,
               "-keyout", f"{name}.key", "-out", f"{name}.crt"]
    if issuer:
        command += ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key", "-addext", "basicConstraints=CA:FALSE",
                    "-addext", f"subjectAltName=IP:{HOST}"]
    subprocess.run(command, cwd=FOLDER, check=True, capture_output=True)
    write(FOLDER / f"{name}.pem", "".join((FOLDER / f"{name}.{end}").read_text() for end in ("key", "crt")))


class ApiServer(http.server.BaseHTTPRequestHandler):
    """Serves the Secrets of the namespace `shop` to the bearer of the pods' token."""

    def do_GET(self) -> None:
        secrets = {"my-cluster-ca-cert": {"ca.crt": "cluster-ca.crt", "ca.password": "token"},
                   "my-clients-ca-cert": {"ca.crt": "clients-ca.crt"}}
        for pod in (f"my-pool-{number}" for number in range(len(ROLES))):
            secrets[pod] = {f"{pod}.crt": "node.crt", f"{pod}.key": "node.key"}
        files = secrets.get(self.path.removeprefix("/api/v1/namespaces/shop/secrets/"))
        if not files or self.headers["Authorization"] != "Bearer of-the-pod":
            return self.send_error(403)
        data = {key: base64.b64encode((FOLDER / file).read_bytes()).decode() for key, file in files.items()}
        body = json.dumps({"kind": "Secret", "data": data}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def start_api_server() -> int:
    server = http.server.ThreadingHTTPServer((HOST, 0), ApiServer)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(FOLDER / "node.pem")
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


class Pod:
    """A node, whose folder stands for /opt/kafka."""

    process: subprocess.Popen

    def __init__(self, number: int, api_port: int) -> None:
        self.number, self.name, self.home = number, f"my-pool-{number}", FOLDER / str(number)
        self.ports = {name: free_port() for name in [*PROTOCOLS, "agent", "probe", "metrics"]}
        self.environment = {
            "PATH": f"{FOLDER}/bin:{os.environ['PATH']}", "HOSTNAME": self.name,
            "KAFKA_CLUSTER_NAME": "my", "KAFKA_JMX_EXPORTER_ENABLED": "true",
            "KAFKA_METRICS_TOKEN": "of-prometheus", "KAFKA_NUM_PARTITIONS": "7",
            "MILLRACE_DEFAULT_LOG_DIRS": f"{self.home}/of-the-image",
            "KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(api_port),
            "KUBERNETES_CERTS_CA_FILE": f"{FOLDER}/cluster-ca.crt",
            "KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN": f"{FOLDER}/token",
            "MILLRACE_AGENT_LISTENER": self.at("agent"), "MILLRACE_METRICS_LISTENER": self.at("metrics"),
            "MILLRACE_PROBE_PORT": str(self.ports["probe"]),
        }

    def at(self, port: str) -> str:
        return f"{HOST}:{self.ports[port]}"

    def mount(self, voters: list["Pod"]) -> None:
        shutil.copytree(f"{TOP}/deploy/strimzi", self.home)
        write(self.home / "init/rack.id", f"zone-{self.number}")
        write(self.home / "init/external.address", {"nodeport.address": HOST})
        write(self.home / "custom-config/cluster.id", "-L6g3nShT-eMCtK--X86sw")
        write(self.home / "custom-config/metadata.version", "4.2-IV1")
        write(self.home / "custom-config/server.config", self.listeners() | self.settings(voters))
        if self.number % 2:
            write(self.home / "custom-config/agent.config", {
                "namespace": "shop", "sslKeyStoreSecretName": self.name,
                "sslTrustStoreSecretName": "my-cluster-ca-cert"})

    def listeners(self) -> dict[str, str]:
        roles = ROLES[self.number]
        known = list(PROTOCOLS) if "broker" in roles else [CONTROL]
        bound = ",".join(f"{name}://{self.at(name)}" for name in known if name != CONTROL or "controller" in roles)
        own = f"strimzisecrets:shop/{self.name}:{self.name}"
        key = {"ssl.keystore.certificate.chain": f"${{{own}.crt}}", "ssl.keystore.key": f"${{{own}.key}}",
               "ssl.keystore.type": "PEM"}

        def mutual(authority: str) -> dict[str, str]:
            return key | {"ssl.truststore.certificates": f"${{strimzisecrets:shop/my-{authority}-ca-cert:*.crt}}",
                          "ssl.truststore.type": "PEM", "ssl.client.auth": "required"}

        of = {CONTROL: mutual("cluster"), REPLICATION: mutual("cluster"), TLS: mutual("clients"),
              PLAIN: {"max.connections": "1", "max.connection.creation.rate": "100"},
              EXTERNAL: key | {"scram-sha-512.sasl.jaas.config": f"{SCRAM};", "sasl.enabled.mechanisms": "SCRAM-SHA-512"}}
        external = f"${{strimzifile:{self.home}/init/external.address:nodeport.address}}"
        return {f"listener.name.{name.lower()}.{k}": v for name in known for k, v in of[name].items()} | {
            "listener.security.protocol.map": ",".join(f"{name}:{PROTOCOLS[name]}" for name in known),
            "listeners": bound,
            "advertised.listeners": bound.replace(f"{EXTERNAL}://{HOST}", f"{EXTERNAL}://{external}"),
            "sasl.enabled.mechanisms": "", "ssl.endpoint.identification.algorithm": "HTTPS"}

    def settings(self, voters: list["Pod"]) -> dict[str, str]:
        volumes = [f"{self.home}/data-{volume}/kafka-log{self.number}" for volume in (0, 1)]
        users = ["my-kafka", "my-entity-topic-operator", "my-entity-user-operator", "cluster-operator"]
        common = {
            "node.id": str(self.number), "process.roles": ROLES[self.number], "controller.listener.names": CONTROL,
            "controller.quorum.voters": ",".join(f"{pod.number}@{pod.at(CONTROL)}" for pod in voters),
            "metadata.log.dir": volumes[0], "log.dirs": ",".join(volumes),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": ";".join(f"User:CN={user},O=io.strimzi" for user in users),
            "config.providers": "strimzienv,strimzisecrets",
            "config.providers.strimzienv.class": PROVIDER + "EnvVarConfigProvider",
            "config.providers.strimzienv.param.allowlist.pattern": ".*",
            "config.providers.strimzisecrets.class": "io.strimzi.kafka.KubernetesSecretConfigProvider",
            "metric.reporters": "org.apache.kafka.common.metrics.JmxReporter",
            # From spec.kafka.config.
            "min.insync.replicas": "2", "default.replication.factor": "3", "offsets.topic.replication.factor": "3",
            "transaction.state.log.min.isr": "2", "transaction.state.log.replication.factor": "3",
            "broker.session.timeout.ms": "9000", "millrace.http.token": "${strimzienv:KAFKA_METRICS_TOKEN}"}
        return common if "broker" not in ROLES[self.number] else common | {
            "inter.broker.listener.name": REPLICATION, "broker.rack": f"${{strimzidir:{self.home}/init:rack.id}}",
            "config.providers": "strimzienv,strimzisecrets,strimzifile,strimzidir",
            "config.providers.strimzifile.class": PROVIDER + "FileConfigProvider",
            "config.providers.strimzifile.param.allowed.paths": str(self.home),
            "config.providers.strimzidir.class": PROVIDER + "DirectoryConfigProvider",
            "config.providers.strimzidir.param.allowed.paths": str(self.home)}

    def start(self) -> None:
        with open(self.home / "log", "a") as log:
            self.process = begin([self.home / "kafka_run.sh"], env=self.environment, stdout=log, stderr=log)

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(60) == 0

    def script(self, name: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.home / f"kafka_{name}.sh"], env=self.environment, capture_output=True,
                              text=True, timeout=60)

    def wait_for(self, probe: str) -> None:
        until(f"{probe} of {self.name}", lambda: self.process.poll() is not None or not self.script(probe).returncode)
        assert self.process.poll() is None, (self.home / "log").read_text()

    def state(self, identity: str = "operator") -> str:
        """The agent's answer to a client with this certificate."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.load_verify_locations(FOLDER / "cluster-ca.crt")
        if identity:
            context.load_cert_chain(FOLDER / f"{identity}.pem")
        try:
            return get(http.client.HTTPSConnection(self.at("agent"), context=context, timeout=60), "/v1/broker-state/")
        except (ssl.SSLError, ConnectionResetError, BrokenPipeError):
            return "refused"


def get(connection: http.client.HTTPConnection, path: str, **headers: str) -> str:
    connection.request("GET", path, headers=headers)
    answer = connection.getresponse()
    return f"{answer.status} {answer.read().decode()}"


class Operator:
    """Runs the steps of Operator.java in one JVM."""

    def __init__(self, pods: list[Pod]) -> None:
        tls = {"security.protocol": "SSL", "ssl.truststore.type": "PEM",
               "ssl.truststore.location": f"{FOLDER}/cluster-ca.crt"}
        own = tls | {"ssl.keystore.type": "PEM", "ssl.keystore.location": f"{FOLDER}/operator.pem"}
        write(FOLDER / "brokers.properties", own | {"bootstrap.servers": pods[1].at(REPLICATION)})
        write(FOLDER / "controllers.properties", own | {"bootstrap.controllers": pods[0].at(CONTROL)})
        write(FOLDER / "alice.properties", tls | {
            "bootstrap.servers": pods[1].at(EXTERNAL), "client.id": 'shop "1"', "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": f'{SCRAM} username="alice" password="word";'})
        with open(FOLDER / "operator.log", "w") as log:
            self.process = begin([f"{KIT}/run-class", f"{TOP}/tests/deploy/Operator.java", FOLDER],
                                 stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, bufsize=1)

    def run(self, *steps: str) -> None:
        for step in steps:
            self.process.stdin.write(f"{step}\n")
            assert f"{step}\n" in self.process.stdout, (FOLDER / "operator.log").read_text()


def probes_follow_the_start(pods: list[Pod], _: Operator) -> None:
    controller, broker = pods[0], pods[3]
    controller.start()
    broker.start()
    controller.wait_for("readiness")
    broker.wait_for("liveness")
    until("a broker without a quorum is starting", lambda: broker.state() == '200 {"brokerState":1}')
    assert broker.script("readiness").returncode == 1 and controller.state() == "404 "
    for pod in pods[1:3]:
        pod.start()
    for pod in pods:
        pod.wait_for("readiness")
        assert not re.findall("The setting .*", log := (pod.home / "log").read_text()), log


def the_agent_answers_only_certificates_of_the_cluster(pods: list[Pod], _: Operator) -> None:
    for pod in pods[1:3]:
        with socket.create_connection((HOST, pod.ports["agent"])):
            assert [pod.state(name) for name in ("operator", "bob", "")] == ['200 {"brokerState":3}', "refused", "refused"]


def a_listener_has_its_own_limit_of_connections(pods: list[Pod], _: Operator) -> None:
    address = (HOST, pods[1].ports[PLAIN])
    with socket.create_connection(address, 60) as first, socket.create_connection(address, 60) as second:
        assert second.recv(1) == b""
        first.sendall(bytes.fromhex("0000000a 0012 0000 00000001 ffff"))  # ApiVersions
        assert first.recv(1)


def the_operator_manages_the_cluster(_: list[Pod], operator: Operator) -> None:
    operator.run("cluster", "settings", "topics", "users", "mayRoll")


def a_stock_producer_pushes_what_is_subscribed(pods: list[Pod], operator: Operator) -> None:
    def pushed(pattern: str) -> list[str]:
        connections = (http.client.HTTPConnection(pod.at("metrics"), timeout=60) for pod in pods[1:])
        pages = [get(connection, "/metrics", Authorization="Bearer of-prometheus") for connection in connections]
        return re.findall(f"^kafka_client_{pattern}", "".join(pages), re.MULTILINE)

    operator.run("subscribe")
    labels = r'client_instance_id="[\w-]{22}",principal="User:alice",client_id="shop \\"1\\"",topic="orders"'
    for total in (1, 2):
        operator.run("produce")
        until(f"a total of {total}", lambda: pushed(f"producer_topic_record_send_total{{{labels}}} {total}.0$"))
    assert not pushed("(?!producer_topic_).*")
    operator.run("subscribeToAll")
    until("the changed subscription", lambda: pushed("producer_connection_count"))


def a_command_takes_its_key_from_providers(pods: list[Pod], _: Operator) -> None:
    write(FOLDER / "types", {"store": "PEM"})
    lines = ["\ufeffconfig.providers : env,\\", "  file,dir", "security.protocol ${env:PROTOCOL}",
             f"ssl.keystore.type=${{file:{FOLDER}/types:store}}", f"ssl.keystore.key=${{dir:{FOLDER}:bob.key}}",
             f"ssl.keystore.certificate.chain=${{dir:{FOLDER}:bob.crt}}", "ssl.truststore.type=\\u0050EM",
             f"ssl.truststore.location={FOLDER}/cluster-ca.crt"]
    classes = {"env": "EnvVar", "file": "File", "dir": "Directory"}
    lines += [f"config.providers.{name}.class={PROVIDER}{kind}ConfigProvider" for name, kind in classes.items()]
    write(FOLDER / "bob.properties", "\r\n".join(lines))
    listed = subprocess.run([BINARY, "topics", "--list", "--bootstrap-server", pods[1].at(TLS), "--command-config",
                             FOLDER / "bob.properties"], env={"PROTOCOL": "SSL"}, capture_output=True, timeout=90)
    assert (listed.stdout, listed.stderr) == (b"orders\n", b""), listed


def nodes_are_rolled_and_one_is_removed(pods: list[Pod], operator: Operator) -> None:
    for pod in pods[:2]:
        pod.stop()
        assert pod.script("liveness").returncode and pod.script("readiness").returncode
        pod.start()
        pod.wait_for("readiness")
        operator.run("mayRoll", "produce")
    pods[3].stop()
    operator.run("unregister")


def a_broker_in_recovery_lives_but_is_not_ready(pods: list[Pod], _: Operator) -> None:
    pod = pods[3]
    guard = pod.home / "data-1/kafka-log3/.millrace-replicas"
    guard.unlink()
    os.mkfifo(guard)  # Recovery waits here as for a slow disk.
    pod.start()
    pod.wait_for("liveness")
    assert (pod.state(), pod.script("readiness").returncode) == ('200 {"brokerState":2}', 1)
    pod.process.kill()
    pod.process.wait()


def what_a_node_cannot_obey_ends_its_start(pods: list[Pod], _: Operator) -> None:
    pod = pods[3]
    for file, old, new, words in [
        ("agent.config", "namespace", "tokenIssuer=x\nnamespace", "tokens of service accounts"),
        ("agent.config", f"sslKeyStoreSecretName={pod.name}", "", "needs millrace.http.agent.ssl.keystore.key"),
        ("server.config", "my-clients-ca-cert", "other", "403 Forbidden; check that shop/other exists"),
        ("server.config", f"dir={pod.home}/data-0", f"dir={pod.home}/data-1", "give kraftMetadata back"),
        ("server.config", "node.id", "client.quota.callback.class=Static\nnode.id", "client.quota.callback.class"),
    ]:
        path = pod.home / "custom-config" / file
        write(path, (text := path.read_text()).replace(old, new))
        ended = pod.script("run")
        assert ended.returncode == 1 and words in ended.stderr, ended
        write(path, text)


def main() -> None:
    print(f"the logs of a failure stay in {FOLDER}")
    (FOLDER / "bin").mkdir()
    (FOLDER / "bin/millrace").symlink_to(os.path.abspath(BINARY))
    write(FOLDER / "token", "of-the-pod")
    for authority in ("cluster-ca", "clients-ca"):
        certify(authority, f"/O=io.strimzi/CN={authority} v0")
    certify("node", "/O=io.strimzi/CN=my-kafka", "cluster-ca")
    certify("operator", "/O=io.strimzi/CN=cluster-operator", "cluster-ca")
    certify("bob", "/CN=bob", "clients-ca")
    api_port = start_api_server()
    pods = [Pod(number, api_port) for number in range(len(ROLES))]
    for pod in pods:
        pod.mount(pods[:3])
    cases: list[Callable[[list[Pod], Operator], None]] = [
        probes_follow_the_start, the_agent_answers_only_certificates_of_the_cluster,
        a_listener_has_its_own_limit_of_connections, the_operator_manages_the_cluster,
        a_stock_producer_pushes_what_is_subscribed, a_command_takes_its_key_from_providers,
        nodes_are_rolled_and_one_is_removed, a_broker_in_recovery_lives_but_is_not_ready,
        what_a_node_cannot_obey_ends_its_start]
    try:
        operator = Operator(pods)
        for case in cases:
            case(pods, operator)
            print(f"test {case.__name__} ... ok", flush=True)
    finally:
        end_all()
    shutil.rmtree(FOLDER)
    print(f"test result: ok. {len(cases)} passed; 0 failed")


if __name__ == "__main__":
    main()
