"""The Helm chart and deploy/compose give a broker a store and gateways that work. Needs no Docker engine.

    tests/run stores-configured [helm] [compose] [helm_gateways] [compose_gateways]

Each part starts one broker in the image's file tree in a network of its own, a store's part with SeaweedFS. It needs root, `helm`,
`docker-compose`, `curl`, `mosquitto_pub`, and the SeaweedFS that `tests/run stores` installs. MILLRACE_BIN names the binary.
"""
import base64, json, os, subprocess, sys, tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from image_tree import TOP, Container, Tree
from packages import Json, parse_yaml, render, tls_secret
from processes import output_of as run, until
from single_broker import BINARY
from stores import CACHE

# Small segments, which are uploaded and deleted at once.
QUICK = {"remote.log.manager.task.interval.ms": 100, "log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0}
TOPIC = "--config remote.storage.enable=true --config local.retention.ms=1 --config segment.bytes=1048576"
POD_HOST = "kafka-0.kafka-nodes.shop.svc.cluster.local"
RECORDS = "".join(f"a known value {number:01000}\n" for number in range(2500))


def compose_services(addition: str = "tiers") -> Json:
    files: list[str | Path] = ["--file", TOP / "docker-compose.yml", "--file", TOP / f"deploy/compose/{addition}.yml"]
    return json.loads(run("docker-compose", *files, "config", "--format", "json"))["services"]


@contextmanager
def store_beside(container: Container, names: str = "") -> Iterator[Path]:
    """Runs the compose file's store in the container's network, until its health check passes. Yields its folder."""
    service, folder = compose_services()["store"], Path(tempfile.mkdtemp(dir=Path.cwd()))
    container.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.0.2 kafka {names}\n127.0.0.3 store\n")
    inside = ["nsenter", f"--target={container.pid}", "--net"]
    variables = service["environment"] | {"PATH": f"{CACHE}/seaweedfs/bin:{os.environ['PATH']}", "HOME": str(folder)}
    command = [word.replace("=/data", f"={folder}") for word in service["entrypoint"] + service["command"]]
    with open("store.log", "w") as log:
        store = subprocess.Popen([*inside, *command, "-volume.minFreeSpace=0"], env=variables, stdout=log, stderr=log)
    try:
        check = [*inside, "timeout", "20", "sh", "-c", service["healthcheck"]["test"][1]]
        until("the store is healthy", lambda: subprocess.run(check, env=variables, capture_output=True).returncode == 0, 120, 1)
        yield folder
    finally:
        store.kill()
        store.wait()


def records_come_back_from_the_store(container: Container) -> None:
    def millrace(command: str, stdin: str = "") -> str:
        return container.run(["millrace", *command.split(), "--bootstrap-server", "localhost:9092"], stdin)

    container.wait_for("Kafka Server started")
    millrace(f"topics create events {TOPIC}")
    millrace("produce events", RECORDS)
    until("the first segment has left the disk",
          lambda: millrace("get-offsets --topic events --time earliest-local").strip() != "events:0:0", 90, 0.2)
    assert millrace("consume events --partition 0 --offset 0 --max-messages 2500") == RECORDS


def has_plain_records(folder: Path) -> bool:
    return any(b"a known value" in path.read_bytes() for path in folder.rglob("*") if path.is_file())


def compose(tree: Tree) -> None:
    services = compose_services()
    added = [{name: value for name, value in services[f"broker-{node}"]["environment"].items() if "_REMOTE_" in name}
             for node in (1, 2, 3)]
    assert added[0] == added[1] == added[2] and services["broker-3"]["environment"]["KAFKA_NODE_ID"] == "3"
    quick = {"KAFKA_" + name.upper().replace(".", "_"): str(value) for name, value in QUICK.items()}
    with tree.container(added[0] | quick) as container, store_beside(container) as store:
        container.start()
        records_come_back_from_the_store(container)
        assert has_plain_records(store)


def variables_of(pod: Json) -> dict[str, str]:
    [spec] = pod["containers"]
    return {variable["name"]: variable.get("value") for variable in spec["env"]} | {"POD_NAME": "kafka-0", "NODE_SECRET": "s" * 48}


def start_pod(container: Container, pod: Json, entries: dict[str, dict[str, str]]) -> None:
    """`entries` has the files of each ConfigMap and Secret."""
    [spec] = pod["containers"]
    places = {mount["name"]: mount["mountPath"] for mount in spec["volumeMounts"]}
    for volume in pod["volumes"]:
        if "emptyDir" in volume:
            continue
        source = volume["secret"]["secretName"] if "secret" in volume else volume["configMap"]["name"]
        for name, text in entries[source].items():
            container.write(f"{places[volume['name']]}/{name}", text)
    container.start(spec["command"][1:], spec["command"][:1])


def helm(tree: Tree) -> None:
    assert "tiers.url" in render({"tiers": {"secretName": "store"}}, status=1)
    assert "remote" not in render({}) and "encryption" not in render({})
    of_pod = render({"tiers": {"url": "s3://b", "credentials": "machine"}, "serviceAccountName": "brokers"})
    assert "millrace.remote.credentials=machine\n" in of_pod and 'serviceAccountName: "brokers"' in of_pod
    keys = compose_services()["store"]["environment"]
    tiers = {"url": "s3://millrace/tiers", "options": {"endpoint": "http://store:8333"}, "secretName": "store"}
    values = {"replicas": 1, "controllers": 1, "tiers": tiers, "encryption": {"secretName": "keys"}, "config": QUICK}
    objects = {found["kind"]: found for found in parse_yaml(render(values))}
    run("helm", "lint", "--strict", TOP / "deploy/helm/millrace", "--values", "values.json")
    entries = {
        "kafka": objects["ConfigMap"]["data"],
        "store": {"access_key_id": keys["AWS_ACCESS_KEY_ID"], "secret_access_key": keys["AWS_SECRET_ACCESS_KEY"]},
        "keys": {"keys": f"first={base64.b64encode(os.urandom(32)).decode()}\n"},
    }
    pod = objects["StatefulSet"]["spec"]["template"]["spec"]
    with tree.container(variables_of(pod)) as container, store_beside(container, POD_HOST) as store:
        start_pod(container, pod, entries)
        records_come_back_from_the_store(container)
        assert not has_plain_records(store) and not has_plain_records(container.root / "data")


def a_message_of_mqtt_is_read_by_http(container: Container, host: str, mqtt_port: int, authority: str = "") -> None:
    container.wait_for("Kafka Server started")
    container.wait_for("the MQTT gateway is at")
    inside = ["nsenter", f"--target={container.pid}", "--net"]
    # mosquitto_pub cannot connect to one address and check the name of another.
    trust = ["--cafile", authority, "--insecure"] if authority else []
    run(*inside, "mosquitto_pub", "-h", "127.0.0.2", "-p", str(mqtt_port), *trust, "-q", "1", "-t", "meters/1", "-m", "42", seconds=60)
    trust = ["--cacert", authority] if authority else []
    url = f"{'https' if authority else 'http'}://{host}:8082/v1/topics/mqtt/keys/meters/1"
    found = run(*inside, "curl", "-sSf", "--noproxy", "*", "--resolve", f"{host}:8082:127.0.0.2", *trust, "-H", "Origin: https://app.example", url)
    assert json.loads(found)["value"] == "42"


def compose_gateways(tree: Tree) -> None:
    os.environ["GATEWAY_ORIGINS"] = "https://app.example"
    services = compose_services("gateways")
    for node, service in enumerate(services[f"broker-{number}"] for number in (1, 2, 3)):
        ports = {(port["host_ip"], int(port["published"]), port["target"]) for port in service["ports"]}
        assert ports > {("127.0.0.1", 10000 + usual + 100 * node, usual) for usual in (8082, 8081, 1883)}
        # `millrace dev` has its brokers and gateways below 10000, and its controllers from 19192 on.
        assert all(10000 < published < 19192 for _, published, _ in ports), ports
        assert "KAFKA_MILLRACE_GATEWAY_HTTP_LISTENER" in service["environment"]
    alone = {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@broker-1:9093", "KAFKA_DEFAULT_REPLICATION_FACTOR": "1", "KAFKA_MIN_INSYNC_REPLICAS": "1",
             "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1"}
    with tree.container(services["broker-1"]["environment"] | alone) as container:
        container.write("/etc/hosts", "127.0.0.1 localhost\n127.0.0.2 kafka broker-1\n")
        container.start()
        a_message_of_mqtt_is_read_by_http(container, "broker-1", 1883)
        # A request to a published port arrives at the container's address, with the host's port in its Host header.
        curl = ["nsenter", f"--target={container.pid}", "--net", "curl", "-sSf", "--noproxy", "*"]
        curl += ["--connect-to", "localhost:18081:127.0.0.2:8081", "--connect-to", "localhost:18082:127.0.0.2:8082"]
        schema = ["-H", "Content-Type: application/json", "-d", json.dumps({"schema": '"string"'})]
        assert json.loads(run(*curl, *schema, "http://localhost:18081/subjects/orders-value/versions"))["id"] == 1
        assert json.loads(run(*curl, "http://localhost:18082/v1/topics/mqtt/keys/meters/1"))["value"] == "42"


def helm_gateways(tree: Tree) -> None:
    gateways = {"http": {"enabled": True, "allowedOrigins": ["https://app.example"]}, "mqtt": {"enabled": True}}
    assert "gateway" not in render({}) + render({"gateways": None})
    assert "client certificate" in render({"gateways": gateways, "tls": {"secretName": "tls", "clientAuth": "required"}}, status=1)
    secret = tls_secret()
    Path("authority").write_text(secret["ca.crt"])
    for tls in ({}, {"secretName": "tls"}, {"secretName": "tls", "combinedFile": "tls-combined.pem"}):
        rendered = parse_yaml(render({"replicas": 1, "controllers": 1, "gateways": gateways, "tls": tls}))
        run("helm", "lint", "--strict", TOP / "deploy/helm/millrace", "--values", "values.json")
        objects = {found["kind"]: found for found in rendered if found["metadata"]["name"] == "kafka"}
        ports = {port["name"]: port["port"] for port in objects["Service"]["spec"]["ports"]}
        assert ports == {"client": 9092, "http-gateway": 8082, "mqtt": 8883 if tls else 1883}
        pod = objects["StatefulSet"]["spec"]["template"]["spec"]
        with tree.container(variables_of(pod)) as container:
            container.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.0.2 kafka {POD_HOST}\n")
            start_pod(container, pod, {"kafka": objects["ConfigMap"]["data"], "tls": secret})
            a_message_of_mqtt_is_read_by_http(container, "kafka.shop.svc.cluster.local", ports["mqtt"], "authority" if tls else "")


def main() -> None:
    parts = {part.__name__: part for part in (helm, compose, helm_gateways, compose_gateways)}
    names = sys.argv[1:] or list(parts)
    if not set(names) <= set(parts):
        sys.exit(__doc__)
    os.umask(0o022)
    binary = Path(BINARY).resolve()
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        tree = Tree(folder, binary)
        for name in names:
            parts[name](tree)
            print(f"ok: {name}", flush=True)


if __name__ == "__main__":
    main()
