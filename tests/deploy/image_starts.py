"""Starts the image's file tree as Testcontainers and compose files do, without Docker. Needs root.

An argument picks the cases whose names contain it. MILLRACE_BIN names the binary.

The cases of Testcontainers take the steps of each module's start script, with its variables.
`tests/run image modules` runs the modules themselves.
"""
import os, re, shutil, subprocess, sys, tempfile, traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from image_tree import Container, Tree
from single_broker import BINARY

RUNNING, STARTED = "Transitioning from RECOVERY to RUNNING", "Kafka Server started"
STARTED_WITH_ZOOKEEPER = r"\[KafkaServer id=\d+\] started"
APACHE, CONFLUENT = "/etc/kafka/docker", "/etc/confluent/docker"
CLUSTER = "4L6g3nShT-eMCtK--X86sw"
ZOOKEEPER = ["echo 'clientPort=2181' > zookeeper.properties", "zookeeper-server-start zookeeper.properties &"]
NO_CHECKS = f"echo '' > {CONFLUENT}/ensure"
LAUNCH = [f"{CONFLUENT}/configure", f"{CONFLUENT}/launch"]

Case = Callable[[Tree], None]
CASES: list[Case] = []


def case(function: Case) -> Case:
    CASES.append(function)
    return function


def named(prefix: str = "KAFKA_", **values: object) -> dict[str, str]:
    return {prefix + name.upper(): str(value) for name, value in values.items()}


def broker(client: int, internal: int, host: str = "0.0.0.0") -> dict[str, str]:
    """The variables of all modules."""
    return named(
        listeners=f"PLAINTEXT://{host}:{client},BROKER://{host}:{internal}", inter_broker_listener_name="BROKER",
        listener_security_protocol_map="BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT", broker_id=1,
        offsets_topic_replication_factor=1, offsets_topic_num_partitions=1,
        log_flush_interval_messages=2**63 - 1, group_initial_rebalance_delay_ms=0)


def kraft(client: int, internal: int, host: str = "0.0.0.0") -> dict[str, str]:
    variables = broker(client, internal, host) | {"CLUSTER_ID": CLUSTER}
    variables["KAFKA_LISTENERS"] += f",CONTROLLER://{host}:9094"
    variables["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] += ",CONTROLLER:PLAINTEXT"
    return variables | named(node_id=1, process_roles="broker,controller", controller_listener_names="CONTROLLER",
                             controller_quorum_voters="1@localhost:9094")


def advertise(client: int, others: str) -> str:
    return f"export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{client},BROKER://{others}"


def formatting(options: str) -> list[str]:
    command = f"kafka-storage format --ignore-formatted {options} -c /etc/kafka/kafka.properties"
    return [f"sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' {CONFLUENT}/configure", f"echo '{command}' >> {CONFLUENT}/configure"]


def waiting(path: str, runner: str) -> list[str]:
    return ["-c", f"while [ ! -f {path} ]; do sleep 0.1; done; {runner} {path}"]


def start_late(container: Container, path: str, lines: list[str], entrypoint: str = "", runner: str = "") -> None:
    """Starts a loop that waits for the script, and then copies the script in."""
    if entrypoint:
        container.start(waiting(path, runner), [entrypoint])
    else:
        container.start(["sh", *waiting(path, runner)])
    container.write(path, "\n".join(["#!/bin/bash", *lines]), 0o755)


def carry_record(container: Container, ready: str, port: int, *options: str) -> None:
    container.wait_for(ready)
    target = ["--bootstrap-server", f"localhost:{port}", "--topic", "t", *options]
    container.run(["/opt/kafka/bin/kafka-console-producer.sh", *target], "record\n")
    read = container.run(["kafka-console-consumer", *target, "--group", "g", "--from-beginning", "--max-messages", "1"])
    assert read == "record\n", read


def java(tree: Tree, scripts: str) -> None:
    variables = kraft(9092, 9093, host="")
    del variables["KAFKA_BROKER_ID"]
    variables["KAFKA_LISTENERS"] += ",TC-0://kafka:19092"
    variables["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] += ",TC-0:PLAINTEXT"
    with tree.container(variables) as container:
        lines = [advertise(9092, "kafka:9093,TC-0://kafka:19092"), f"{scripts}/run"]
        start_late(container, "/tmp/testcontainers_start.sh", lines)
        carry_record(container, RUNNING, 9092)


@case
def java_with_apache(tree: Tree) -> None:
    java(tree, APACHE)


@case
def java_with_confluent(tree: Tree) -> None:
    java(tree, CONFLUENT)


@case
def dotnet_with_apache(tree: Tree) -> None:
    with tree.container(kraft(9092, 9093, host="")) as container:
        start_late(container, "/testcontainers.sh", [advertise(9092, "127.0.0.2:9093,"), f"exec {APACHE}/run"], "/bin/sh")
        carry_record(container, RUNNING, 9092)


@case
def dotnet_with_zookeeper(tree: Tree) -> None:
    variables = kraft(9092, 9093, host="") | named(zookeeper_connect="localhost:2181")
    del variables["KAFKA_PROCESS_ROLES"], variables["KAFKA_CONTROLLER_LISTENER_NAMES"]
    with tree.container(variables) as container:
        lines = [NO_CHECKS, *ZOOKEEPER, advertise(9092, "127.0.0.2:9093,"), f"exec {CONFLUENT}/run"]
        start_late(container, "/testcontainers.sh", lines, "/bin/sh")
        carry_record(container, STARTED_WITH_ZOOKEEPER, 9092)


@case
def rust(tree: Tree) -> None:
    variables, path = kraft(9092, 9093), "/opt/kafka/testcontainers_start.sh"
    del variables["KAFKA_NODE_ID"]
    with tree.container(variables) as container:
        script = f"#!/usr/bin/env bash\n{advertise(9092, 'localhost:9093')}\n{APACHE}/run"
        container.run(["sh", "-c", f"echo '{script}' > {path}"])
        container.start(waiting(path, f"chmod 755 {path} &&"), ["bash"])
        carry_record(container, STARTED, 9092)


@case
def go(tree: Tree) -> None:
    with tree.container(kraft(9093, 9092) | named(rest_bootstrap_servers="PLAINTEXT://0.0.0.0:9093")) as container:
        lines = [f"source {CONFLUENT}/bash-config", advertise(9093, "kafka:9092"),
                 *formatting('-t "$(kafka-storage random-uuid)"'), NO_CHECKS, *LAUNCH]
        start_late(container, "/usr/sbin/testcontainers_start.sh", lines, "sh", "bash")
        carry_record(container, RUNNING, 9093)
        container.wait_for("KAFKA_REST_BOOTSTRAP_SERVERS is unknown")


@case
def node_with_a_user(tree: Tree) -> None:
    variables = kraft(9093, 9092) | named(confluent_support_metrics_enable="false", sasl_enabled_mechanisms="SCRAM-SHA-512")
    variables["KAFKA_LISTENERS"] += ",SECURE://0.0.0.0:9096"
    variables["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] += ",SECURE:SASL_PLAINTEXT"
    variables["KAFKA_LISTENER_NAME_SECURE_SCRAM-SHA-512_SASL_JAAS_CONFIG"] = (
        "org.apache.kafka.common.security.scram.ScramLoginModule required;")
    with tree.container(variables) as container:
        lines = [advertise(9093, "kafka:9092,SECURE://localhost:9096"),
                 *formatting(f'-t "{CLUSTER}" --add-scram "SCRAM-SHA-512=[name=app,password=secret]"'), f"{CONFLUENT}/run"]
        start_late(container, "/tmp/testcontainers_start.sh", lines, "sh")
        container.write("/client", "security.protocol=SASL_PLAINTEXT\n" + login("SCRAM-SHA-512", "app", "secret"))
        carry_record(container, STARTED, 9096, "--command-config", "/client")


def python(tree: Tree, variables: dict[str, str], first: list[str], ready: str) -> None:
    with tree.container(variables) as container:
        lines = [*first, advertise(9093, "$(hostname -i | cut -d' ' -f1):9092"), f". {CONFLUENT}/bash-config", *LAUNCH]
        start_late(container, "/tc-start.sh", lines, runner="sh")
        carry_record(container, ready, 9093)


@case
def python_with_kraft(tree: Tree) -> None:
    python(tree, kraft(9093, 9092), formatting(f"-t {CLUSTER}"), STARTED)


@case
def python_with_zookeeper(tree: Tree) -> None:
    python(tree, broker(9093, 9092), [*ZOOKEEPER, "export KAFKA_ZOOKEEPER_CONNECT=localhost:2181"], STARTED_WITH_ZOOKEEPER)


def assert_needs_login(container: Container, controller_port: int) -> None:
    container.write("/quick", "request.timeout.ms=1000\ndefault.api.timeout.ms=1000\n")
    change = f"millrace configs --bootstrap-controller localhost:{controller_port} --command-config /quick --alter --broker-defaults"
    said = container.run([*change.split(), "--add-config", "log.retention.ms=1000"], exit_code=1)
    assert "SASL" in said, said


@case
def health_checks_and_verbs(tree: Tree) -> None:
    without_tools = ["nc -z localhost 9092", "echo > /dev/tcp/localhost/9092", "millrace health"]
    with tree.container({}) as container:
        for check in without_tools:
            container.run(["sh", "-c", check], exit_code=1)
        container.start()
        container.wait_for(STARTED)
        assert "without a login" not in container.log()
        for check in [*without_tools, "cub kafka-ready -b localhost:9092 1 30",
                      "./opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092",
                      "/opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --list",
                      "/bin/kafka-cluster cluster-id --bootstrap-server kafka:9092 | grep 5L6g3nShT-eMCtK--X86sw",
                      "millrace entrypoint groups --bootstrap-server localhost:9092 --list",
                      "! nc -z kafka 9093 && nc -z kafka 9092", "test -z $(find /data -mindepth 1 -perm /7)",
                      "millrace entrypoint --version", "test -O /data/meta.properties -a $(id -u) = 10001"]:
            container.run(["sh", "-c", check])
        assert_needs_login(container, 9093)
        assert "cannot run strat" in container.run(["millrace", "entrypoint", "strat"], exit_code=127)
        assert container.stop() == 0


@case
def zookeepers_authorizer_is_obeyed(tree: Tree) -> None:
    variables = named(zookeeper_connect="zookeeper:2181", advertised_listeners="PLAINTEXT://kafka:29092",
                      authorizer_class_name="kafka.security.authorizer.AclAuthorizer")
    with tree.container(variables, volumes=["/var/lib/kafka/data"]) as container:
        container.start()
        container.wait_for(STARTED)
        said = container.run("kafka-topics --bootstrap-server kafka:29092 --create --topic t".split(), exit_code=1)
        assert "Authorization failed" in said, said
        assert (container.root / "var/lib/kafka/data/meta.properties").exists()


@case
def the_controller_in_place_of_zookeeper_needs_a_login(tree: Tree) -> None:
    variables = named(zookeeper_connect="zookeeper:2181", advertised_listeners="SASL_PLAINTEXT://localhost:9092",
                      security_inter_broker_protocol="SASL_PLAINTEXT", sasl_enabled_mechanisms="PLAIN",
                      sasl_mechanism_inter_broker_protocol="PLAIN", opts="-Djava.security.auth.login.config=/jaas",
                      offsets_topic_num_partitions=1, group_initial_rebalance_delay_ms=0)
    with tree.container(variables) as container:
        container.write("/jaas", "KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required "
                                 'username="a" password="b" user_a="b"; };')
        container.write("/client", "security.protocol=SASL_PLAINTEXT\n" + login("PLAIN", "a", "b"))
        container.start()
        carry_record(container, STARTED, 9092, "--command-config", "/client")
        assert_needs_login(container, 9645)


SAMPLE = "/opt/kafka/config/kraft/server.properties"


def write_own_file(container: Container, path: str, lines: str) -> None:
    """The sample file, with these lines in place of its log.dirs."""
    sample = (container.root / SAMPLE.lstrip("/")).read_text()
    container.write(path, re.sub(r"^log\.dirs=.*", lines, sample, flags=re.M))


@case
def a_named_file_wins_over_the_defaults_of_the_image(tree: Tree) -> None:
    with tree.container({"CLUSTER_ID": CLUSTER}) as container:
        write_own_file(container, "/own", "log.dir=/home/appuser/own\nmillrace.http.listener=localhost:9700")
        container.start(["kafka-server-start.sh", "/own"])
        container.wait_for(STARTED)
        container.run(["sh", "-c", "test -f /home/appuser/own/meta.properties -a -z \"$(ls /data)\""])
        container.run(["sh", "-c", "millrace health --http localhost:9700 && ! nc -z localhost 9644"])


@case
def the_sample_file_keeps_its_data_on_the_volume(tree: Tree) -> None:
    for volumes, folder in [([], "data"), (["/tmp/kraft-combined-logs"], "tmp/kraft-combined-logs")]:
        with tree.container({"CLUSTER_ID": CLUSTER}, volumes) as container:
            container.start(["sh", "-c", "cd /opt/kafka && exec bin/kafka-server-start.sh config/kraft/server.properties"])
            container.wait_for(STARTED)
            assert (container.root / folder / "meta.properties").exists()
            container.run(["sh", "-c", "nc -z kafka 9092 && nc -z kafka 9644 && ! nc -z kafka 9093"])


@case
def no_start_leaves_its_data_behind(tree: Tree) -> None:
    def has_topic(*command: str) -> None:
        container.start(command)
        container.wait_for(STARTED)
        assert container.run(["millrace", "topics", "list"]) == "kept\n"
        assert container.stop() == 0

    with tree.container({"CLUSTER_ID": CLUSTER}) as container:
        container.start(["start", SAMPLE])
        container.wait_for(STARTED)
        container.run(["millrace", "topics", "create", "kept"])
        assert container.stop() == 0
        write_own_file(container, "/own", "log.dirs=/home/appuser/own")
        for command in ["millrace start /own", f"millrace format --ignore-formatted -t {CLUSTER} -c /own", "millrace config check /own",
                        "KAFKA_LOG_DIRS=/home/appuser/own,/data millrace start", "KAFKA_METADATA_LOG_DIR=/home/appuser/own millrace start",
                        "KAFKA_METADATA_LOG_DIR=/data millrace start /own"]:
            said = container.run(["sh", "-c", command], exit_code=1)
            assert "/data has the data of node 1, but the settings name /home/appuser/own" in said, said
        assert not (container.root / "home/appuser/own").exists()
        # Another node may use the same container, and both ways that the message names keep the data.
        container.run("env KAFKA_NODE_ID=2 KAFKA_CONTROLLER_QUORUM_VOTERS=2@localhost:9093 millrace config check /own".split())
        has_topic("env", "KAFKA_LOG_DIRS=/data", "millrace", "start", "/own")
        container.run(["sh", "-c", "mkdir /home/appuser/own && mv /data/* /home/appuser/own"])
        has_topic("start", "/own")


@case
def two_nodes_share_a_network(tree: Tree) -> None:
    with tree.container(named(controller_listener_names="C", controller_quorum_voters="1@localhost:9093")) as container:
        for node, role, listener in [(1, "controller", "C://:9093"), (2, "broker", "PLAINTEXT://:9092")]:
            own = named(node_id=node, process_roles=role, listeners=listener, log_dirs=f"/data/{node}")
            container.start([f"{APACHE}/run", *map("=".join, own.items())])
            container.wait_for(f"nodeId={node}] {STARTED}")
        container.wait_for("serves no HTTP")


def login(mechanism: str, user: str, password: str) -> str:
    module = "plain.Plain" if mechanism == "PLAIN" else "scram.Scram"
    return (f"sasl.mechanism={mechanism}\nsasl.jaas.config=org.apache.kafka.common.security.{module}LoginModule "
            f'required username="{user}" password="{password}";\n')


@case
def bitnami_with_users_and_certificates(tree: Tree) -> None:
    variables = named(
        "KAFKA_CFG_", process_roles="controller,broker", controller_quorum_voters="7@kafka:9093",
        listeners="SASL_SSL://:9092,CONTROLLER://:9093", advertised_listeners="SASL_SSL://localhost:9092",
        listener_security_protocol_map="CONTROLLER:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
        controller_listener_names="CONTROLLER", inter_broker_listener_name="SASL_SSL",
        sasl_mechanism_controller_protocol="PLAIN", sasl_mechanism_inter_broker_protocol="SCRAM-SHA-256",
        offsets_topic_num_partitions=1, group_initial_rebalance_delay_ms=0,
    ) | named(node_id_command="echo $((3 + 4))", client_users="ann,bob", client_passwords_file="/run/secrets/passwords",
              controller_password="three", inter_broker_password="four", tls_type="PEM", client_listener_name="SASL_SSL")
    with tree.container(variables, volumes=["/bitnami"]) as container:
        config = "/opt/bitnami/kafka/config"
        subprocess.run(
            "openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost -keyout kafka.keystore.key "
            "-out kafka.keystore.pem && cp kafka.keystore.pem kafka.truststore.pem && chown 1001 *",
            shell=True, check=True, capture_output=True, cwd=f"{container.root}{config}/certs")
        container.write("/run/secrets/passwords", "one,two\n")
        container.user = "1001:0"
        container.start(["/opt/bitnami/scripts/kafka/run.sh"], ["/entrypoint.sh"])
        carry_record(container, STARTED, 9092, "--command-config", f"{config}/producer.properties")
        client = container.run(["cat", f"{config}/consumer.properties"])
        for user, password, exit_code in [("bob", "two", 0), ("bob", "one", 1), ("user", "bitnami", 1)]:
            container.write("/client", client + login("PLAIN", user, password))
            listing = "kafka-topics.sh --bootstrap-server localhost:9092 --list --command-config /client"
            container.run(listing.split(), exit_code=exit_code)
        assert (container.root / "bitnami/kafka/data/t-0").exists()


@case
def secrets_of_a_checkout_stay_out(tree: Tree) -> None:
    deploy, root = tree.folder / "used-deploy", tree.folder / "used-image"
    shutil.copytree(Path(__file__).parents[2] / "deploy", deploy, symlinks=True)
    for folder in ["config", "config/kraft", "strimzi", "image/root/etc/kafka"]:
        for name in ["ca.key", "admin.properties", "login.sh"]:
            (deploy / folder / name).write_text("hunter2")
    (root / "usr/bin").mkdir(parents=True)
    script = [f"{deploy}/image/add-kafka-layout", str(root), BINARY]
    subprocess.run(script, check=True)
    files = [path for path in root.rglob("*") if not path.is_symlink() and path.is_file()]
    assert root / "opt/kafka/config/kraft/server.properties" in files, files
    assert not [path for path in files if b"hunter2" in path.read_bytes()]
    with open(deploy / "config/server.properties", "a") as properties:
        properties.write("millrace.node.secret=hunter2\n")
    refused = subprocess.run(script, capture_output=True, text=True)
    assert refused.returncode == 1 and "sets a password" in refused.stderr, refused
    assert "hunter2" not in refused.stderr + (root / "opt/kafka/config/server.properties").read_text()


def passes(function: Case, tree: Tree) -> bool:
    try:
        function(tree)
    except Exception:
        print(f"test {function.__name__} ... FAILED\n{traceback.format_exc()}", flush=True)
        return False
    print(f"test {function.__name__} ... ok", flush=True)
    return True


def main() -> None:
    os.umask(0o022)
    cases = [function for function in CASES if "".join(sys.argv[1:]) in function.__name__]
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(3) as threads:
        tree = Tree(folder, BINARY)
        passed = sum(threads.map(lambda function: passes(function, tree), cases))
    failed = len(cases) - passed
    print(f"test result: {'FAILED' if failed else 'ok'}. {passed} passed; {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
