"""Tests of the image that need a Docker engine. They pull no image.

    tests/run image build IMAGE BINARY            builds the image around this binary, stripped
    tests/run image figures IMAGE                 ready within a second, below 60 MB, not root
    tests/run image modules IMAGE [LANGUAGE...]   the modules of Testcontainers start it and carry a record
    tests/run image compose IMAGE FILE...         compose files start with it in place of Kafka's image

`modules` needs kcat, Maven, Python, Go, Node 26 and Rust. `compose` runs its client in another
container, with the properties of the file CLIENT_CONFIG if that variable is set.
"""
import json, os, re, shutil, statistics, subprocess, sys, tempfile, time
from datetime import datetime
from pathlib import Path
from typing import Any

import processes
from processes import output_of, until

TOP = Path(processes.TOP)
CACHE = Path(os.environ.get("MILLRACE_TEST_CACHE", Path.home() / ".cache/millrace-tests"))
REPLACED = re.compile(r"(apache/kafka(-native)?|confluentinc/cp-kafka|bitnami(legacy)?/kafka)([:@]|$)")

# For each folder of tests/deploy/testcontainers: how its program is built, and how it is run.
MODULES = {
    "java": ("mvn -q org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath -Dmdep.outputFile=classpath",
             'java -XX:TieredStopAtLevel=1 -cp "$(cat classpath)" Start.java'),
    "python": ("python3 -m venv venv && venv/bin/pip install -q -r requirements.txt", "venv/bin/python start.py"),
    "go": ("CGO_ENABLED=0 go build -mod=mod -o start", "./start"),
    "node": ("npm install --silent --ignore-scripts", "node start.mjs"),
    "rust": ("cargo build --quiet --target-dir target", "target/debug/start"),
}


def docker(*arguments: str | Path, stdin: str = "") -> str:
    return output_of("docker", *arguments, stdin=stdin, seconds=600).strip()


def state(container: str) -> dict[str, Any]:
    return json.loads(docker("inspect", container))[0]["State"]


def wait_until_ready(container: str) -> datetime:
    """Waits for the log line and the health check. Returns the time of the line."""
    def ready_line() -> re.Match[str] | None:
        now = state(container)
        line = re.search(r"^(\S+) .*Kafka Server started", docker("logs", "--timestamps", container), re.MULTILINE)
        if line and ("Health" not in now or now["Health"]["Status"] == "healthy"):
            return line
        assert now["Running"], f"the container has ended: {now}"
        return None

    try:
        line = until("the container is ready", ready_line, seconds=120, pause=0.3)
    except (AssertionError, TimeoutError):
        subprocess.run(["docker", "logs", "--tail", "30", container])
        raise
    return datetime.fromisoformat(line[1])


def build(image: str, binary: str) -> None:
    with tempfile.TemporaryDirectory() as context:
        shutil.copytree(TOP / "deploy", f"{context}/deploy", symlinks=True)
        os.makedirs(f"{context}/dist/data")
        subprocess.run(["strip", "-o", f"{context}/dist/millrace", binary], check=True)
        subprocess.run([TOP / "deploy/collect-licenses", binary, f"{context}/dist/licenses"], check=True)
        docker("build", "--build-arg", "BIN=prebuilt", "--tag", image, "--file", TOP / "Dockerfile", context)


def figures(image: str) -> None:
    seconds = []
    for _ in range(5):
        container = docker("create", "--pull", "never", image)
        try:
            began = time.time()
            docker("start", container)
            seconds.append(wait_until_ready(container).timestamp() - began)
            docker("exec", container, "millrace", "health")
            user = int(docker("exec", container, "stat", "-c", "%u", "/proc/1"))
        finally:
            docker("rm", "--force", "--volumes", container)
    megabytes = int(docker("image", "inspect", "--format", "{{.Size}}", image)) / 1e6
    median = statistics.median(seconds)
    checks = {f"ready {median:.2f} s after `docker start` (median of 5, slowest {max(seconds):.2f} s)": median < 1,
              f"{megabytes:.1f} MB": megabytes < 60, f"user {user}": user != 0}
    for figure, is_good in checks.items():
        print("ok" if is_good else "FAILED", figure)
    sys.exit(not all(checks.values()))


def modules(image: str, *languages: str) -> None:
    # Some modules choose between ZooKeeper and KRaft by the tag.
    name = f"millrace-modules-{os.getpid()}"
    tags = [f"{name}:{tag}" for tag in ["latest", "0.1.0", "8.0.0"]]
    folder = shutil.copytree(TOP / "tests/deploy/testcontainers", CACHE / "testcontainers", dirs_exist_ok=True)
    variables = os.environ | {"IMAGE": name, "TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true",
                              "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1", "TESTCONTAINERS_CONNECTION_MODE": "docker_host"}
    try:
        for tag in tags:
            docker("tag", image, tag)
        for language in languages or MODULES:
            for command in MODULES[language]:
                subprocess.run(command, shell=True, check=True, cwd=folder / language, env=variables)
            print("ok", language, flush=True)
    finally:
        for line in docker("ps", "--all", "--format", "{{.ID}} {{.Image}}").splitlines():
            if line.split()[1] in tags:
                docker("rm", "--force", "--volumes", line.split()[0])
        docker("rmi", *tags)


def setting(service: dict[str, Any], name: str, default: str) -> str:
    variables = service.get("environment", {})
    return variables.get(f"KAFKA_CFG_{name}") or variables.get(f"KAFKA_{name}") or default


def use_topic(compose: list[str], name: str, service: dict[str, Any], tool: str, stdin: str = "") -> str:
    """Runs a tool in a new container with a broker's mounts, against its listener for other brokers."""
    listeners = setting(service, "LISTENERS", setting(service, "ADVERTISED_LISTENERS", "PLAINTEXT://:9092"))
    listener = setting(service, "INTER_BROKER_LISTENER_NAME", "PLAINTEXT")
    port = re.findall(rf"(?:^|,)\s*{listener}://[^,]*:(\d+)", listeners)[0]
    broker = json.loads(docker("inspect", docker(*compose, "ps", "--quiet", name)))[0]
    config = os.path.abspath(os.environ.get("CLIENT_CONFIG", os.devnull))
    return docker("run", "--rm", "--interactive", "--network", broker["HostConfig"]["NetworkMode"],
                  "--volumes-from", f"{broker['Id']}:ro", "--volume", f"{config}:/client:ro", broker["Image"],
                  *f"{tool} --bootstrap-server {name}:{port} --topic t --command-config /client".split(), stdin=stdin)


def carry_record(compose: list[str], nodes: dict[str, Any]) -> None:
    """With named volumes, the record must also outlast its containers."""
    brokers = [node for node in nodes.items() if "broker" in setting(node[1], "PROCESS_ROLES", "broker")]
    has_volumes = all(any(mount["type"] == "volume" for mount in node.get("volumes", [])) for node in nodes.values())
    for start in range(1 + has_volumes):
        docker(*compose, "up", "--detach", "--pull", "never", "--no-deps", "--force-recreate", "--renew-anon-volumes", *nodes)
        for container in docker(*compose, "ps", "--all", "--quiet").split():
            wait_until_ready(container)
        if start == 0:
            use_topic(compose, *brokers[0], f"kafka-topics --create --replication-factor {len(brokers)}")
            use_topic(compose, *brokers[0], "kafka-console-producer", "record\n")
        consumer = f"kafka-console-consumer --group g{start} --from-beginning --max-messages 1 --timeout-ms 60000"
        assert use_topic(compose, *brokers[-1], consumer) == "record"


def compose_files(image: str, *files: str) -> None:
    os.environ["IMAGE"] = "apache/kafka"  # Apache's examples take the name from here.
    for file in files:
        compose = ["compose", "--project-name", f"millrace-image-{os.getpid()}", "--file", file]
        model = json.loads(docker(*compose, "config", "--format", "json"))
        nodes = {name: service for name, service in model["services"].items() if REPLACED.search(service.get("image", ""))}
        on_loopback = {"driver_opts": {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}}
        with tempfile.NamedTemporaryFile("w", suffix=".json") as changes:
            json.dump({"services": dict.fromkeys(nodes, {"image": image}),
                       "networks": dict.fromkeys(model["networks"], on_loopback)}, changes)
            changes.flush()
            compose += ["--file", changes.name]
            try:
                carry_record(compose, nodes)
            finally:
                docker(*compose, "down", "--volumes", "--timeout", "2")
        print("ok", file, "started:", list(nodes), "left out:", sorted(model["services"].keys() - nodes), flush=True)


def main() -> None:
    match sys.argv[1:]:
        case ["build", image, binary]:
            build(image, binary)
        case ["figures", image]:
            figures(image)
        case ["modules", image, *languages]:
            modules(image, *languages)
        case ["compose", image, *files] if files:
            compose_files(image, *files)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
