"""The Helm chart and deploy/compose/tiers.yml give a broker a store that works. Needs no Docker engine.

    tests/run stores-configured [helm] [compose]

Each part starts one broker in the image's file tree and SeaweedFS beside it, in a network of their own. It needs root, `helm`,
`docker-compose`, and the SeaweedFS that `tests/run stores` installs. MILLRACE_BIN names the binary.
"""
import base64, json, os, subprocess, sys, tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from image_tree import TOP, Container, Tree
from packages import Json, parse_yaml, render
from processes import output_of as run, until
from single_broker import BINARY
from stores import CACHE

# Small segments, which are uploaded and deleted at once.
QUICK = {"remote.log.manager.task.interval.ms": 100, "log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0}
TOPIC = "--config remote.storage.enable=true --config local.retention.ms=1 --config segment.bytes=1048576"
RECORDS = "".join(f"a known value {number:01000}\n" for number in range(2500))


def compose_services() -> Json:
    files: list[str | Path] = ["--file", TOP / "docker-compose.yml", "--file", TOP / "deploy/compose/tiers.yml"]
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
    [spec] = pod["containers"]
    variables = {variable["name"]: variable.get("value") for variable in spec["env"]} | {"POD_NAME": "kafka-0", "NODE_SECRET": "s" * 48}
    with tree.container(variables) as container, store_beside(container, "kafka-0.kafka-nodes.shop.svc.cluster.local") as store:
        places = {mount["name"]: mount["mountPath"] for mount in spec["volumeMounts"]}
        for volume in pod["volumes"]:
            source = volume["secret"]["secretName"] if "secret" in volume else volume["configMap"]["name"]
            for name, text in entries[source].items():
                container.write(f"{places[volume['name']]}/{name}", text)
        container.start(spec["command"][1:], spec["command"][:1])
        records_come_back_from_the_store(container)
        assert not has_plain_records(store) and not has_plain_records(container.root / "data")


def main() -> None:
    parts = {part.__name__: part for part in (helm, compose)}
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
