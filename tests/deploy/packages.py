"""Shows that each package runs the main job outside the checkout: three brokers, a topic, records
written before and after its leader is killed, and all of them read.

    tests/run packages quick            the Debian package, unpacked, and its manual's links
    tests/run packages notices          the licence notices for a static and a dynamic binary; `quick` includes this
    tests/run packages archive          the archive of deploy/release; with MILLRACE_RELEASE, the one in that folder
    tests/run packages deb              installed under systemd in containers, upgraded and purged; needs Docker
    tests/run packages chart            what the chart renders, and which values it refuses; needs helm
    tests/run packages helm             the chart's pods as containers, with and without TLS; needs Docker and helm
    tests/run packages cargo [--debug]  `cargo install` of the last commit, from a git URL

MILLRACE_BIN names the binary to pack (default: target/release/millrace). `cargo` builds in CARGO_TARGET_DIR, if that is set.
"""
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Callable, Protocol

import chart_logins
import chart_restarts
import processes
from processes import Failed, output_of as run, until_none

TOP = Path(processes.TOP)
BINARY = Path(os.environ.get("MILLRACE_BIN", TOP / "target/release/millrace")).resolve()
CHART = TOP / "deploy/helm/millrace"
CLUSTER_ID = "MillracePackagesTestAA"
NODES = range(3)
# The beginning of the names of this run's containers, images, volumes and networks.
PREFIX = f"millrace-packages-{os.getpid()}"
CLEANUP = ExitStack()

Word = str | Path
Json = dict[str, Any]

TOKEN = {"tokenSecretName": "kafka-metrics"}
AUTH: Json = {"auth": {"enabled": True, "secretName": "users"}, "nodeSecretName": "nodes", "monitoring": TOKEN}


def wait_for(what: str, is_so: Callable[[], object], seconds: float = 90, pause: float = 0.2) -> None:
    """Waits for a state. The commands that look for it may fail meanwhile."""
    def wrong() -> object:
        try:
            return None if is_so() else "not reached"
        except Failed as error:
            return error

    until_none(what, wrong, seconds, pause)


class Cluster(Protocol):
    """Brokers with the ids from 0 on."""

    def tool(self, node: int, command: str, stdin: str = "") -> str:
        """Runs a command of Kafka's bin/ against this node."""

    def kill(self, node: int) -> None: ...

    def start(self, node: int) -> None: ...


def main_job(cluster: Cluster, title: str) -> None:
    def partition(node: int) -> str:
        return cluster.tool(node, "kafka-topics.sh --describe --topic orders")

    def wait_in_sync(node: int) -> None:
        wait_for("three replicas in sync", lambda: re.search(r"Isr: \d,\d,\d", partition(node)))

    before, after = ("".join(f"{when} {n}\n" for n in range(500)) for when in ("before", "after"))
    wait_for("three brokers", lambda: cluster.tool(0, "kafka-broker-api-versions").count("(id: ") >= 3)
    cluster.tool(0, "kafka-topics --create --topic orders --replication-factor 3")
    wait_in_sync(0)
    cluster.tool(0, "kafka-console-producer --topic orders", before)
    leader = int(re.findall(r"Leader: (\d)", partition(0))[0])
    other = (leader + 1) % len(NODES)
    cluster.kill(leader)
    cluster.tool(other, "kafka-console-producer --topic orders", after)
    read = cluster.tool(other, "kafka-console-consumer --topic orders --partition 0 --offset 0 --max-messages 1000")
    assert read == before + after, read
    cluster.start(leader)
    wait_in_sync(leader)
    print(f"ok: the main job, {title}", flush=True)


def properties(node: int, clients: list[str], controllers: list[str]) -> str:
    """The lines that make the package's server.properties that of one of three nodes."""
    voters = ",".join(f"{n}@{address}" for n, address in enumerate(controllers))
    return (f"node.id={node}\ncontroller.quorum.voters={voters}\nmin.insync.replicas=2\n"
            f"listeners=PLAINTEXT://{clients[node]},CONTROLLER://{controllers[node]}\n"
            f"advertised.listeners=PLAINTEXT://{clients[node]}\n")


class Processes:
    """Brokers on this machine, from a folder with the stock names."""

    def __init__(self, commands: Path) -> None:
        self.commands = commands
        self.folder = Path(tempfile.mkdtemp(dir=Path.cwd()))
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        # Outgoing connections come from 127.0.0.1, so they cannot take these ports.
        with ExitStack() as held:
            sockets = [held.enter_context(socket.create_server(("127.0.0.2", 0))) for _ in range(6)]
            self.addresses = ["%s:%d" % bound.getsockname() for bound in sockets]
        for node in NODES:
            file = self.folder / f"{node}.properties"
            file.write_text((TOP / "deploy/debian/server.properties").read_text()
                            + properties(node, self.addresses[:3], self.addresses[3:])
                            + f"log.dirs={self.folder}/{node}\nmillrace.http.listener=\n")
            run(commands / "kafka-storage", "format", "-t", CLUSTER_ID, "-c", file)
            self.start(node)
            CLEANUP.callback(self.kill, node)

    def tool(self, node: int, command: str, stdin: str = "") -> str:
        name, *arguments = command.split()
        return run(self.commands / name, "--bootstrap-server", self.addresses[node], *arguments, stdin=stdin)

    def kill(self, node: int) -> None:
        self.running[node].kill()
        self.running[node].wait()

    def start(self, node: int) -> None:
        command = [self.commands / "kafka-server-start.sh", self.folder / f"{node}.properties"]
        self.running[node] = subprocess.Popen(command, stdout=subprocess.DEVNULL)


class Containers:
    """Brokers in containers, on a network that reaches nothing else."""

    def __init__(self, name: str) -> None:
        self.name = f"{PREFIX}-{name}"
        self.client_options = "--bootstrap-server $HOSTNAME:9092"
        run("docker", "network", "create", "--internal", self.name)
        CLEANUP.callback(run, "docker", "network", "rm", self.name)

    def add(self, node: int, *options: Word) -> None:
        name = f"{self.name}-{node}"
        run("docker", "create", "--pull", "never", "--name", name, "--network", self.name, *options)
        CLEANUP.callback(run, "docker", "rm", "--force", "--volumes", name)

        def show_log(error: type[BaseException] | None, *_: object) -> None:
            if error:
                subprocess.run(["docker", "logs", "--tail", "15", name])

        CLEANUP.push(show_log)
        run("docker", "start", name)

    def shell(self, node: int, script: str, stdin: str = "") -> str:
        return run("docker", "exec", "-i", f"{self.name}-{node}", "bash", "-exc", script, stdin=stdin)

    def tool(self, node: int, command: str, stdin: str = "") -> str:
        return self.shell(node, f"{command} {self.client_options}", stdin)

    def kill(self, node: int) -> None:
        run("docker", "kill", f"{self.name}-{node}")

    def start(self, node: int) -> None:
        run("docker", "start", f"{self.name}-{node}")


def build_package() -> str:
    os.environ["DPKG_DEB_COMPRESSOR_TYPE"] = "none"
    return run(TOP / "deploy/debian/build", BINARY, ".").strip()


def check_links(manual: Path) -> None:
    """Each link of an installed manual leads to one of its files. tests/tidy checks the headings."""
    links = [(page, link) for page in manual.rglob("*.md")
             for link in re.findall(r"\]\(([^)#]+)", re.sub(r"```.*?```", "", page.read_text(), flags=re.S)) if "://" not in link]
    files = {file.resolve() for file in manual.rglob("*")}
    dead = [f"{page.relative_to(manual)}: {link}" for page, link in links if (page.parent / link).resolve() not in files]
    assert links and not dead, f"these links leave docs/, so they are dead in the installed manual: {dead}"
    print(f"ok: {len(links)} links of the installed manual")


def check_notices(folder: Path, has_glibc: bool) -> None:
    """Each crate in the binary has its licence texts, and only a static binary has those of glibc."""
    crates = (folder / "rust-crates.txt").read_text()
    tree = run("env", "--chdir", TOP, "cargo", "tree", "--locked", "--package", "millrace-cli", "--edges", "normal", "--prefix", "none")
    linked = set(re.findall(r"^(\S+) v(\S+)$", tree, re.M))
    assert linked and not (missing := [crate for crate in linked if "\n{} {}\n".format(*crate) not in crates]), missing
    # The C libraries inside crates, a NOTICE file, and the MPL.
    for text in ("aws-lc/LICENSE", "zstd/LICENSE", "Microsoft Corporation, Daan Leijen", "Apache Arrow", "Mozilla Public License"):
        assert text in crates, text
    assert "\nkafka-protocol " not in crates, "a crate that only tests use is listed"
    assert "Apache Kafka" in (folder / "NOTICE").read_text() and (folder / "rust-standard-library.html").stat().st_size
    assert (folder / "LICENSE").read_text() == (TOP / "LICENSE").read_text()
    assert (folder / "glibc.txt").exists() == has_glibc
    assert not has_glibc or "GNU LESSER GENERAL PUBLIC LICENSE" in (folder / "glibc.txt").read_text()
    print(f"ok: the licence notices of {len(linked)} crates")


def is_static(binary: Path) -> bool:
    return "NEEDED" not in run("readelf", "--dynamic", binary)


def notices() -> None:
    """A static program and a dynamic one stand for Millrace, so that no build is needed."""
    Path("main.c").write_text("int main(void) { return 0; }")
    for name, options in {"static": ["-static"], "dynamic": []}.items():
        run("cc", *options, "-o", name, "main.c")
        run(TOP / "deploy/collect-licenses", name, f"{name}-licenses")
        check_notices(Path(f"{name}-licenses"), name == "static")
    assert "COPY --from=bin /out/licenses /usr/share/doc/millrace/licenses\n" in (TOP / "Dockerfile").read_text()
    assert {"!LICENSE", "!deploy/NOTICE", "!deploy/collect-licenses"} <= set((TOP / ".dockerignore").read_text().split())


def archive() -> None:
    folder = Path(os.environ.get("MILLRACE_RELEASE", "release"))
    if "MILLRACE_RELEASE" not in os.environ:
        run(TOP / "deploy/release", "--binary", BINARY, folder, "archive")
    run("env", "--chdir", folder, "sha256sum", "--check", "SHA256SUMS")
    run("tar", "--strip-components=1", "-xf", *folder.glob("millrace-*-linux-*.tar.gz"))
    main_job(Processes(Path("bin").resolve()), "from the archive")
    check_links(Path("docs"))
    check_notices(Path("licenses"), is_static(Path("bin/millrace")))


def quick() -> None:
    package = build_package()
    assert "localhost" not in run("dpkg-deb", "--field", package, "Maintainer")
    run("dpkg-deb", "--extract", package, "root")
    main_job(Processes(Path("root/usr/bin").resolve()), "from the unpacked Debian package")
    version = run(BINARY, "--version").split()[1]
    assert f"appVersion: {version}\n" in (CHART / "Chart.yaml").read_text(), "the chart names another version"
    assert "!proto" in (TOP / ".dockerignore").read_text().split(), "the image's build needs proto/"
    check_links(Path("root/usr/share/doc/millrace"))
    check_notices(Path("root/usr/share/doc/millrace/licenses"), is_static(BINARY))
    notices()


# systemd starts only the journal and the enabled service: the usual units would configure the kernel.
SYSTEMD_IMAGE = r"""
FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends systemd adduser bash-completion \
    && rm -rf /lib/systemd/system/*.wants /etc/systemd/system/*.wants
ENV container=docker
CMD ["sh", "-c", "umount -R /sys/fs/cgroup && exec /lib/systemd/systemd --unit=multi-user.target"]
"""
MAIN_PID = "$(systemctl show --value --property MainPID millrace)"


def deb() -> None:
    package = build_package()
    run("docker", "build", "--tag", PREFIX, "-", stdin=SYSTEMD_IMAGE, seconds=900)
    CLEANUP.callback(run, "docker", "rmi", PREFIX)
    machines = Containers("deb")
    clients, controllers = ([f"node-{n}:{port}" for n in NODES] for port in (9092, 9093))
    alone = len(NODES)
    for node in (*NODES, alone):
        # systemd mounts its control groups, and the file systems of the service.
        machines.add(node, "--hostname", f"node-{node}", "--cap-add", "SYS_ADMIN", "--cgroupns", "private", "--tty",
                     "--tmpfs", "/run", "--volume", f"{package}:/millrace.deb:ro", PREFIX)
        wait_for("systemd", lambda: machines.shell(node, "systemctl is-active multi-user.target"))
        machines.shell(node, "systemctl start systemd-journald; dpkg --install /millrace.deb")
        if node != alone:
            machines.shell(node, "cat >>/etc/millrace/server.properties", properties(node, clients, controllers))
        machines.shell(node, f"echo CLUSTER_ID={CLUSTER_ID} >>/etc/default/millrace; systemctl enable millrace")
        machines.shell(node, "systemctl start --no-block millrace")
    main_job(machines, "under systemd")

    def wait_ready() -> None:
        wait_for("the node", lambda: machines.shell(alone, "millrace health --http 127.0.0.1:9644"))

    machines.shell(alone, f"""
        systemctl start millrace
        millrace health --http 127.0.0.1:9644
        test "$(stat -c %U /proc/{MAIN_PID})" = millrace
        grep -E '^[^ ]+ / [^ ]+ ro,' /proc/{MAIN_PID}/mounts
        test "$(stat -c %U:%G:%a /etc/millrace)" = root:millrace:750
        . /usr/share/bash-completion/completions/kafka-topics.sh; complete -p kafka-topics.sh
        kill -KILL {MAIN_PID}""")
    wait_ready()
    print(machines.shell(alone, "systemd-analyze security --offline=true millrace.service").splitlines()[-1])
    machines.shell(alone, f"""
        pid={MAIN_PID}
        dpkg --install /millrace.deb
        test $pid = {MAIN_PID}
        grep {CLUSTER_ID} /etc/default/millrace
        dpkg --purge millrace
        test ! -e /proc/$pid -a ! -e /etc/millrace -a ! -e /usr/bin/kafka-topics
        dpkg --install /millrace.deb
        millrace dump-log --files /var/lib/millrace/data/millrace.replicas | grep 'cleanShutdown: true'
        systemctl start millrace""")
    wait_ready()
    print("ok: a crashed node restarts, an upgrade keeps node and settings, a purge keeps the data")


def render(values: Json, status: int = 0) -> str:
    """Without logins, unless the values have `auth`."""
    required = {"image": {"repository": PREFIX, "tag": "latest"}, "auth": {"enabled": False}, "nodeSecretName": "nodes"}
    Path("values.json").write_text(json.dumps(required | values))
    return run("helm", "template", "kafka", CHART, "--no-hooks", "--namespace", "shop", "--values", "values.json", status=status)


def parse_yaml(text: str) -> list[Json]:
    """Uses Helm's parser, through a chart that prints its input as JSON."""
    Path("parser/templates").mkdir(parents=True, exist_ok=True)
    Path("parser/Chart.yaml").write_text("{apiVersion: v2, name: parser, version: 1.0.0}")
    Path("parser/input").write_text(text)
    Path("parser/templates/all.yaml").write_text(
        '{{ range .Files.Get "input" | splitList "\\n---\\n" }}\n---\n{{ fromYaml . | toJson }}\n{{ end }}')
    return [json.loads(line) for line in run("helm", "template", "parser").splitlines() if line.startswith("{")]


def tls_secret() -> dict[str, str]:
    """Made as docs/start/kubernetes.md says."""
    script = re.findall(r"\n(openssl .*?)```", (TOP / "docs/start/kubernetes.md").read_text(), re.S)[0]
    run("sh", "-ec", script + "cat tls.key tls.crt >tls-combined.pem")
    return {name: Path(name).read_text() for name in ("tls.key", "tls.crt", "ca.crt", "tls-combined.pem")}


def pod_options(name: str, pod: Json, entries: dict[str, dict[str, str]]) -> list[Word]:
    """What a kubelet makes of a pod, as options of `docker create`. `entries` has secrets and config maps."""
    [container] = pod["containers"]
    user, limits = "{runAsUser}:{runAsGroup}".format(**pod["securityContext"]), container["securityContext"]
    options: list[Word] = ["--user", user, f"--read-only={limits['readOnlyRootFilesystem']}"]
    options += [f"--cap-drop={capability}" for capability in limits["capabilities"]["drop"]]
    for variable in container["env"]:
        match variable.get("valueFrom"):
            case {"fieldRef": {"fieldPath": "metadata.name"}}:
                value = name
            case {"secretKeyRef": secret}:
                value = entries[secret["name"]][secret["key"]]
            case _:
                value = variable["value"]
        options += ["--env", f"{variable['name']}={value}"]
    volumes = {volume["name"]: volume for volume in pod["volumes"]}
    for mount in container["volumeMounts"]:
        if not (volume := volumes.get(mount["name"])) or "emptyDir" in volume:
            options += ["--volume", mount["mountPath"]]
            continue
        source = volume["secret"]["secretName"] if "secret" in volume else volume["configMap"]["name"]
        folder = Path(tempfile.mkdtemp(dir=Path.cwd()))
        folder.chmod(0o755)
        (folder / "..data").mkdir()
        for file, text in entries[source].items():
            (folder / "..data" / file).write_text(text)
            (folder / file).symlink_to(f"..data/{file}")
        options += ["--volume", f"{folder}:{mount['mountPath']}:ro"]
    program, *arguments = container["command"]
    return [*options, "--entrypoint", program, container["image"], *arguments]


def run_pods(title: str, values: Json, client: str) -> None:
    objects = {found["kind"]: found for found in parse_yaml(render(values))}
    run("helm", "lint", "--strict", CHART, "--values", "values.json")
    config, spec = objects["ConfigMap"], objects["StatefulSet"]["spec"]
    entries = {
        "kafka-tls": tls_secret(),
        config["metadata"]["name"]: config["data"],
        "nodes": {"secret": "s" * 48},
        "kafka-metrics": {"token": "t" * 48},
    }
    pods, pod = Containers(title), spec["template"]["spec"]
    for node in range(spec["replicas"]):
        host = f"kafka-{node}.{spec['serviceName']}.shop.svc.cluster.local"
        pods.add(node, "--hostname", host, "--network-alias", host, *pod_options(f"kafka-{node}", pod, entries))
    [container] = pod["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    for node in range(spec["replicas"]):
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            get = container[probe]["httpGet"]
            request = f"exec 3<>/dev/tcp/$HOSTNAME/{ports[get['port']]}; cat >&3; head -n 1 <&3"
            wait_for(probe, lambda: " 200 " in pods.shell(node, request, f"GET {get['path']} HTTP/1.0\r\n\r\n"))
        pods.shell(node, "test -f /data/logs/meta.properties; cat >/data/client.properties", client)
    pods.client_options += " --command-config /data/client.properties"
    main_job(pods, f"in the chart's pods ({title})")


def gateway_affinity() -> None:
    """Amazon's controller refuses a load balancer with session affinity."""
    def affinity(external: Json) -> str:
        values = {"gateways": {"http": {"enabled": True}}, "external": {"allowAnonymous": True, **external}}
        [service] = [found for found in parse_yaml(render(values)) if found["metadata"]["name"] == "kafka-gateways"]
        return service["spec"]["sessionAffinity"]

    assert affinity({"gatewaysType": "LoadBalancer"}) == "None"
    assert affinity({"gatewaysType": "LoadBalancer", "gatewaysSessionAffinity": None}) == "None"
    assert affinity({"gatewaysType": "LoadBalancer", "gatewaysSessionAffinity": "ClientIP"}) == "ClientIP"
    assert affinity({"gatewaysType": "NodePort"}) == "ClientIP"
    assert affinity({"gatewaysType": "NodePort", "gatewaysSessionAffinity": "None"}) == "None"
    assert "gatewaysSessionAffinity" in render({"external": {"gatewaysSessionAffinity": "Cookie"}}, status=1)


def mirror_pod() -> None:
    """It has the token of the metrics, and of the extra volumes and variables only those that its TLS needs."""
    config = {"listener.security.protocol.map": "INTERNAL:SSL", "ssl.keystore.location": "/cache/other.p12",
              "listener.name.internal.ssl.keystore.location": "/keys/${env:POD_NAME}.p12"}
    values = {**AUTH, "monitoring": TOKEN | {"podMonitor": True}, "config": config,
              "mirrors": {"old": {"config": {"source.bootstrap.servers": "old:9092"}}},
              "extraEnv": [{"name": name, "value": "a"} for name in ("KAFKA_SSL_KEYSTORE_PASSWORD", "ZONE")],
              "extraVolumes": [{"name": name, "secret": {"secretName": name}} for name in ("cache", "keys")],
              "extraVolumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in ("cache", "keys")]}
    objects = {(found["kind"], found["metadata"]["name"]): found for found in parse_yaml(render(values))}
    assert "\nssl.keystore.location=/keys/kafka-0.p12\n" in objects["ConfigMap", "kafka"]["data"]["client.properties"]
    pod = objects["Deployment", "kafka-mirror-old"]["spec"]["template"]["spec"]
    assert [volume["secret"]["secretName"] for volume in pod["volumes"] if "secret" in volume] == ["keys"]
    assert [variable["name"] for variable in pod["containers"][0]["env"][2:]] == ["KAFKA_SSL_KEYSTORE_PASSWORD", "MILLRACE_HTTP_TOKEN"]
    [endpoint] = objects["PodMonitor", "kafka-mirror-old"]["spec"]["podMetricsEndpoints"]
    assert endpoint["authorization"]["credentials"]["name"] == "kafka-metrics"


def chart() -> None:
    """What the chart makes of values that `tests/run kubernetes` does not install."""
    gateway_affinity()
    mirror_pod()
    logins = render({"monitoring": TOKEN, "config": {"listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT, internal:plaintext"}})
    assert "map=CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT\n" in logins
    assert "OTHER would accept clients without a login" in render(AUTH | {"config": {"listener.security.protocol.map": "OTHER:SSL"}}, status=1)
    assert "without a login" in render({"external": {"enabled": True}}, status=1)
    assert "only over TLS" in render(AUTH | {"gateways": {"mqtt": {"enabled": True}}}, status=1)
    assert "need auth.enabled" in render({"auth": {"enabled": False, "acls": [{"user": "a", "topic": "b", "operations": ["Read"]}]}}, status=1)
    assert "console.listener=http://127.0.0.1:8092" in render(AUTH | {"console": {"enabled": True}})
    schemas = render({"gateways": {"schemas": {"enabled": True}}})
    assert "schemas.listener=http://:8081" in schemas and "allowed.hosts=kafka," in schemas and "{name: schemas, port: 8081}" in schemas
    assert "source.bootstrap.servers" in render({"mirrors": {"old": {"config": {"topics": "a"}}}}, status=1)
    half_open = {"listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT,EXTERNAL:PLAINTEXT"}
    assert "without a login" in render({"external": {"enabled": True}, "config": half_open}, status=1)
    certificates = {"secretName": "tls", "clientAuth": "required"}
    assert "INTERNAL:SASL_PLAINTEXT" in render({"tls": certificates, "monitoring": TOKEN, "config": {"listener.security.protocol.map": "INTERNAL:PLAINTEXT"}})
    balanced = {"enabled": True, "type": "LoadBalancer", "host": "k{index}.example.com"}
    assert "EXTERNAL://k${env:POD_INDEX}.example.com:9094" in render(AUTH | {"external": balanced})
    options = {"monitoring": TOKEN | {"podMonitor": True, "alerts": True, "labels": {"release": "p"}}, "priorityClassName": "high",
               "sidecars": [{"name": "beside"}], "containerSecurityContext": {"readOnlyRootFilesystem": False}}
    objects = {found["kind"]: found for found in parse_yaml(render(AUTH | options))}
    assert [objects["PrometheusRule"]["spec"]] == parse_yaml((TOP / "deploy/monitoring/alerts.yml").read_text())
    assert objects["PodMonitor"]["metadata"]["labels"]["release"] == "p"
    assert objects["PodMonitor"]["spec"]["podMetricsEndpoints"][0]["authorization"]["credentials"]["name"] == "kafka-metrics"
    pod = objects["StatefulSet"]["spec"]["template"]["spec"]
    node, sidecar = pod["containers"]
    assert pod["priorityClassName"] == "high" and sidecar["name"] == "beside" and not node["securityContext"]["readOnlyRootFilesystem"]
    assert "log.retention.ms=604800000\n" in render({"config": {"log.retention.ms": 604800000}})
    assert "controllers is greater than replicas" in render({"replicas": 1}, status=1)
    for folders in ("/tmp/kraft-combined-logs", "/data/a,/database", "/data/../tmp"):
        assert "is on no volume" in render({"config": {"log.dirs": folders}}, status=1)
    assert "is on no volume" in render({"config": {"metadata.log.dir": "/tmp/metadata"}}, status=1)
    render({"config": {"log.dirs": "/data/logs, /second/logs"}, "extraVolumeMounts": [{"name": "second", "mountPath": "/second"}]})
    render({"config": {"log.dirs": "logs,${env:MORE},", "metadata.log.dir": "", "log.dir": "/tmp/unused"}})
    assert "0@queue-0.queue-nodes.shop." in render({"fullnameOverride": "queue"})
    assert "not a valid Service name" in render({"fullnameOverride": "1kafka.a"}, status=1)
    assert "need tls.secretName" in render({"tls": {"clientAuth": "required"}}, status=1)
    assert "secret" in render({"tls": {"secret": "kafka-tls"}}, status=1)
    print("ok: the chart renders and refuses values")
    chart_logins.check()
    chart_restarts.check()


def helm() -> None:
    chart()
    run(TOP / "tests/run", "image", "build", PREFIX, BINARY, seconds=900)
    CLEANUP.callback(run, "docker", "rmi", PREFIX)
    trust = "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=/etc/millrace/tls/ca.crt\n"
    key = "ssl.keystore.type=PEM\nssl.keystore.location=/etc/millrace/tls/tls-combined.pem\n"
    mutual = {"secretName": "kafka-tls", "combinedFile": "tls-combined.pem", "clientAuth": "required"}
    run_pods("plaintext", {}, "")
    run_pods("tls", {"tls": {"secretName": "kafka-tls"}}, trust)
    run_pods("four-with-client-certificates", {"replicas": 4, "tls": mutual, "monitoring": TOKEN}, trust + key)


def cargo() -> None:
    options: list[Word] = ["--target-dir", os.environ.get("CARGO_TARGET_DIR", "target")]
    if "--debug" in sys.argv:
        options += ["--debug", "--config", "profile.dev.debug=false"]
    root = Path("root").resolve()
    run("cargo", "install", "--locked", "--git", TOP.as_uri(), "millrace-cli", "--root", root, *options, seconds=3600)
    run(root / "bin/millrace", "links", root / "bin")
    main_job(Processes(root / "bin"), "installed from a git URL")


def main() -> None:
    parts = {part.__name__: part for part in (quick, notices, archive, deb, chart, helm, cargo)}
    names = [word for word in sys.argv[1:] if word != "--debug"] or list(parts)
    if not set(names) <= set(parts):
        sys.exit(__doc__)
    os.umask(0o022)
    for name in names:
        with tempfile.TemporaryDirectory() as folder, CLEANUP:
            os.chdir(folder)
            parts[name]()


if __name__ == "__main__":
    main()
