"""Runs the Helm chart in a real Kubernetes of one node. librdkafka writes meanwhile, and no acknowledged record may be lost.

    tests/run kubernetes [SITUATION...]

    upgrade    a release of 0.5.0 becomes one of this chart, and stays without logins
    secure     an open release gets logins, and no port stays open
    install    the secured values of the manual: `helm test`, commands in a pod, the token of the metrics
    outside    Kafka's protocol, MQTT and HTTP at node ports; the console
    values     topics, users, ACLs and settings change; impossible changes fail with their reason
    evict      an evicted broker serves on while another one lags
    unready    while a pod is not ready, an upgrade may not restart the others, and a rollback works
    lose-one   a volume is lost
    lose-two   two volumes of three are lost, and the quorum is recovered
    fill       all volumes are full
    scale      a broker is added, and removed only once it is drained
    schemas    the schema registry takes a schema from a user, and none without a login
    mirror     a mirror copies a topic of another release
    own-tls    a release of 0.5.0 whose TLS comes from `config` is upgraded, and keeps its open metrics
    default    a new release demands a login at each port, and its notes lead to the password
    grow       one node becomes three

Needs root, Debian 12 with cgroup v1, micromamba, and the repository's history; it installs the rest. MILLRACE_BIN names the binary
(default: target/release/millrace), and MILLRACE_OLD_BIN the one from which `upgrade` begins (default: the same).
"""
import base64, fcntl, json, os, re, signal, subprocess, sys, tempfile, time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import packages
from kubernetes_release import HOME, IMAGE, SERVICE, Release, get, helm, host, kubectl, kubernetes, load_image, millrace, secret, wait_ready
from packages import BINARY, CHART, TOP, Json, parse_yaml, tls_secret
from processes import end_all, output_of as run

# Release 0.5.0.
OLD_CHART = "baeedf45"
OLD_BINARY = Path(os.environ.get("MILLRACE_OLD_BIN", BINARY)).resolve()
NEW_IMAGE = {"image": {"repository": IMAGE, "tag": "new"}}
ONE_NODE = {"replicas": 1, "controllers": 1}
OUTSIDE = "kafka.example.com"
DOORS = [f"--bootstrap-server {host(0)}:9091", f"--bootstrap-server {host(0)}:9092", f"--bootstrap-controller {host(0)}:9093"]
QUICK = {"replica.lag.time.max.ms": 4000, "log.retention.check.interval.ms": 1000, "log.initial.task.delay.ms": 0,
         "log.segment.delete.delay.ms": 0, "offsets.topic.num.partitions": 3, "millrace.disk.reserve.bytes": 32 << 20}
wait_for = partial(packages.wait_for, seconds=120, pause=1)


def install_old(release: Release, values: Json) -> None:
    run("git", "-C", TOP, "archive", "--output", Path("old.tar").resolve(), OLD_CHART, "deploy/helm")
    run("tar", "-xf", "old.tar")
    load_image(OLD_BINARY, "old")
    release.install(values | {"image": {"repository": IMAGE, "tag": "old"}}, Path("deploy/helm/millrace"))
    release.values |= NEW_IMAGE


def upgrade(release: Release) -> None:
    install_old(release, {"auth": {"enabled": False}})
    del release.values["auth"]
    assert "WARNING: clients need no login" in release.upgrade("--dry-run=server")
    millrace("topics create orders --partitions 6")
    release.client = {"bootstrap.servers": f"{SERVICE}:9092"}
    with release.load():
        helm("upgrade kafka --reuse-values --set image.tag=new --wait", CHART)
        kubectl("rollout status statefulset kafka")
    assert "WARNING: clients need no login" in release.upgrade("--dry-run=server")
    helm("test kafka")


def ask_without_login(door: str, status: int = 0) -> str:
    return kubectl(f"exec kafka-0 -- env -u MILLRACE_COMMAND_CONFIG millrace features {door} describe", status=status)


def assert_closed() -> None:
    for door in DOORS:
        assert "SASL" in (error := ask_without_login(door, status=1)), error
    assert "millrace_fenced_brokers" in guarded_metrics(f"{host(0)}:9644")


def guarded_metrics(address: str) -> str:
    assert "401" in curl(f"http://{address}/metrics", status=22)
    return curl(f"http://{address}/metrics", "--oauth2-bearer", secret("kafka-metrics", "token"))


def secure(release: Release) -> None:
    if not release.values:
        release.install(NEW_IMAGE | {"auth": {"enabled": False}, "topics": [{"name": "orders", "partitions": 6}]})
    millrace("produce orders", stdin="from before\n")
    ends = millrace("get-offsets --topic orders")
    for door in DOORS:
        ask_without_login(door)
    release.refuses("--set tls.secretName=kafka-tls", "all nodes must change TLS")
    kubectl("create secret generic kafka-users", "--from-literal", 'admin=a "b",c\\d=[e] $f')
    release.upgrade("--set auth.enabled=true,auth.secretName=kafka-users")
    kubectl("rollout status statefulset kafka")
    assert_closed()
    assert millrace("get-offsets --topic orders") == ends
    release.log_in("admin", "SASL_PLAINTEXT", f"{SERVICE}:9092")
    with release.load():
        helm("test kafka")
    kubectl("delete secret kafka-users")


def install_secured(release: Release) -> None:
    """The first values of the manual, and encryption."""
    kubectl(f"create secret generic kafka-keys --from-literal keys=one={base64.b64encode(os.urandom(32)).decode()}")
    [written] = parse_yaml(re.findall(r"```yaml\n(.*?)```", (TOP / "docs/start/kubernetes.md").read_text(), re.S)[0])
    release.install(written | NEW_IMAGE | {"config": written["config"] | QUICK, "encryption": {"secretName": "kafka-keys"}})
    release.log_in("shop", "SASL_SSL", ",".join(f"{OUTSIDE}:{port}" for port in (31090, 31091, 31092)))


def curl(*arguments: str, status: int = 0) -> str:
    return run("on-node", "curl", "-sSf", "--noproxy", "*", "--max-time", "30", "--cacert", "ca.crt", *arguments, status=status)


def install(release: Release) -> None:
    assert "written and read" in helm("test kafka --logs")
    millrace("config check --strict /tmp/server.properties")
    wait_for("doctor finds nothing", lambda: millrace("doctor --probe"), seconds=30)
    assert "millrace_fenced_brokers" in guarded_metrics(f"{host(0)}:9644")


def outside(release: Release) -> None:
    ports = {port["name"]: port["nodePort"] for port in get("service kafka-gateways")["spec"]["ports"]}
    with release.load():
        run("on-node", *f"mosquitto_pub -h {OUTSIDE} -p {ports['mqtt']} --cafile ca.crt -q 1 -t meters/17 -m 230 -u meter -P".split(),
            secret("kafka-users", "meter"), seconds=60)
        reading = f"https://{OUTSIDE}:{ports['http-gateway']}/v1/topics/readings/keys/meters/17"
        assert "401" in curl(reading, status=22)
        assert "403" in curl(reading, "--user", f"shop:{secret('kafka-users', 'shop')}", status=22)
        assert json.loads(curl(reading, "--user", f"admin:{secret('kafka-users', 'admin')}"))["value"] == "230"
        assert "Millrace" in curl("--compressed", "https://kafka-console.shop.svc.cluster.local:8092/")


def values(release: Release) -> None:
    pod = get("pod kafka-2")["metadata"]["uid"]
    millrace("acls --add --allow-principal User:by-hand --operation Read --topic orders")
    release.values["auth"]["users"].remove("meter")
    release.values["auth"]["acls"].pop()
    release.values["topics"][1] = {"name": "readings", "partitions": 2, "config": {"cleanup.policy": "compact,delete"}}
    release.upgrade()
    acls = millrace("acls --list")
    assert "User:shop" in acls and "User:by-hand" in acls and "meter" not in acls + millrace("configs --describe --entity-type users"), acls
    topic = millrace("topics describe readings")
    assert "PartitionCount: 2" in topic and "compact,delete" in topic and "retention.ms" not in topic, topic
    release.refuses("--set controllers=1", "controllers cannot change")
    release.refuses("--set fullnameOverride=other", "fullnameOverride cannot change")
    release.refuses("--set clusterId=MillraceOtherClusterAA", "clusterId cannot change")
    release.refuses(r"--set topics[0].config.retention\.bytes=123456789,topics[1].config.retension=1", "retension")
    assert "123456789" in millrace("topics describe orders")
    helm("rollback kafka")
    assert "123456789" not in millrace("topics describe orders")
    assert get("pod kafka-2")["metadata"]["uid"] == pod


def evict(release: Release) -> None:
    def ask_eviction(pod: str, status: int = 0) -> str:
        body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        return kubectl(f"create --raw /api/v1/namespaces/shop/pods/{pod}/eviction -f -", stdin=body, status=status)

    evicted = get("pod kafka-1")["metadata"]["uid"]
    with release.load(longest_wait=120):
        # A broker with a full disk lags, and stays ready.
        leave_too_little(volume(2))
        wait_for("broker 2 has left an ISR", lambda: millrace("health --in-sync", pod=2, status=1))
        wait_for("the budget allows an eviction", lambda: ask_eviction("kafka-1"))
        wait_for("the pod asks whether it may stop", lambda: "--may-stop" in kubectl("exec kafka-1 -- ps"))
        assert "disruption budget" in ask_eviction("kafka-0", status=1)
        with release.load():
            # A broker that does not wait has stopped by then, and writes fail.
            time.sleep(5)
        assert get("pod kafka-1")["metadata"]["uid"] == evicted
        run("on-node", "mount", "-o", "remount,size=1g", volume(2))
        wait_ready()
        assert get("pod kafka-1")["metadata"]["uid"] != evicted


def unready(release: Release) -> None:
    pod = get("pod kafka-2")["metadata"]["uid"]
    kubectl("cordon --selector kubernetes.io/hostname")
    kubectl("delete pod kafka-0")
    release.refuses("--set podLabels.team=shop", "kafka-0 is not ready")
    # The pods of the jobs could not be scheduled either.
    release.upgrade("--no-hooks --dry-run=server --set podLabels.team=shop,ignoreUnreadyPods={0}")
    release.upgrade("--no-hooks")
    helm("rollback kafka --no-hooks")
    kubectl("uncordon --selector kubernetes.io/hostname")
    wait_ready()
    assert get("pod kafka-2")["metadata"]["uid"] == pod


def volume(pod: int) -> str:
    return get(f"pv {get(f'pvc data-kafka-{pod}')['spec']['volumeName']}")["spec"]["local"]["path"]


def lose_volumes(*pods: int) -> None:
    """The nodes end without a handover, and their pods return with empty volumes."""
    before = {volume(pod) for pod in pods}
    names = [f"kafka-{pod}" for pod in pods]
    containers = [get(f"pod {name}")["status"]["containerStatuses"][0]["containerID"].split("//")[1] for name in names]
    tasks = dict(line.split()[:2] for line in run("on-node", "ctr", "--namespace", "k8s.io", "task", "list").splitlines())
    kubectl("delete pvc --wait=false", *(f"data-{name}" for name in names))
    run("on-node", "kill", "-STOP", *(tasks[container] for container in containers))
    kubectl("delete pod --grace-period 1", *names)
    wait_for("the pods run", lambda: all(kubectl(f"exec {name} -- echo runs") for name in names))
    assert not before & {volume(pod) for pod in pods}


def lose_one(release: Release) -> None:
    with release.load(longest_wait=30):
        lose_volumes(1)
        wait_ready()
    wait_for("the replicas are alike", lambda: millrace("replicas verify"))


def lose_two(release: Release) -> None:
    millrace("health --in-sync --wait 60")
    with release.load(longest_wait=300):
        lose_volumes(1, 2)
        wait_for("the log names the cause", lambda: "without metadata" in kubectl("logs kafka-0"))
        release.upgrade("--set maintenance={0,1,2}")
        kubectl("delete pod kafka-0 kafka-1 kafka-2")
        wait_for("the node is held", lambda: "maintenance lists 0" in kubectl("logs kafka-0"))
        millrace("quorum recover --config /tmp/server.properties --yes")
        release.upgrade("--set maintenance={1,2}")
        kubectl("delete pod kafka-0")
        kubectl("wait pod kafka-0 --for condition=Ready --timeout 240s")
        millrace("leader-election --election-type unclean --all-topic-partitions")
        release.upgrade("--no-hooks")
        kubectl("delete pod kafka-1 kafka-2")
        wait_ready()
    wait_for("three voters", lambda: millrace("quorum describe --replication").count("Follower") == 2)


def fill(release: Release) -> None:
    millrace("topics create ballast --config segment.bytes=1048576")
    volumes = [volume(pod) for pod in range(3)]
    with release.load(longest_wait=120):
        millrace("producer-perf-test --topic ballast --num-records 300 --record-size 100000 --throughput -1")
        for folder in volumes:
            leave_too_little(folder)
        wait_for("all disks are full", lambda: all("little space" in millrace("health", pod) for pod in range(3)))
        millrace("produce ballast --request-timeout-ms 1000 --command-property delivery.timeout.ms=7000", stdin="refused\n", status=1)
        # By now the readiness probe has been asked often enough to fail.
        [endpoints] = get("endpointslices --selector kubernetes.io/service-name=kafka")["items"]
        assert [endpoint["conditions"]["ready"] for endpoint in endpoints["endpoints"]] == [True] * 3
        assert millrace("consume orders --from-beginning --max-messages 1")
        millrace("configs --alter --topic ballast --add-config retention.ms=1")
    for folder in volumes:
        run("on-node", "mount", "-o", "remount,size=1g", folder)


def leave_too_little(folder: str) -> None:
    """Shrinks a volume until less than the reserve is free."""
    used = int(run("on-node", "df", "--block-size=1", "--output=used", folder).split()[1])
    run("on-node", "mount", "-o", f"remount,size={used + QUICK['millrace.disk.reserve.bytes'] - (2 << 20)}", folder)


def scale(release: Release) -> None:
    with release.load():
        release.upgrade("--set replicas=4")
        wait_ready(4)
        millrace("rebalance --throttle 50M --yes")
        release.refuses("--set replicas=3", "these brokers still have replicas: 3.")
        assert get("statefulset kafka")["spec"]["replicas"] == 4
        millrace("broker drain 3 --yes --stop-timeout 0")
        release.upgrade("--set replicas=3")
        millrace("broker drain 3 --yes")
        kubectl("delete pvc data-kafka-3")
    assert "kafka-3" not in millrace("cluster list-endpoints --include-fenced-brokers")


def schemas(release: Release) -> None:
    release.values["gateways"]["schemas"] = {"enabled": True}
    release.upgrade("--wait")
    register = [f"https://{SERVICE}:8081/subjects/orders-value/versions", "--json", json.dumps({"schema": '"string"'})]
    assert "401" in curl(*register, status=22)
    assert json.loads(curl(*register, "--user", f"shop:{secret('kafka-users', 'shop')}"))["id"] == 1


def mirror(release: Release) -> None:
    helm(f"install old --set image.repository={IMAGE},image.tag=new,replicas=1,controllers=1,minReadySeconds=0 --wait", CHART)
    kubectl("exec -i old-0 -- millrace produce billing", stdin="mirrored\n")
    login = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="{secret("old-users", "admin")}";'
    kubectl("create secret generic old-kafka --from-literal", f"jaas={login}")
    config = {"topics": "billing", "source.bootstrap.servers": "old:9092", "source.security.protocol": "SASL_PLAINTEXT",
              "source.sasl.mechanism": "SCRAM-SHA-512", "source.sasl.jaas.config": "${dir:/etc/millrace/source:jaas}"}
    release.values["mirrors"] = {"old": {"secretName": "old-kafka", "config": config}}
    release.upgrade("--wait")
    wait_for("the topic is there", lambda: "billing" in millrace("topics list"))
    assert millrace("consume billing --from-beginning --max-messages 1") == "mirrored\n"
    assert "billing" in kubectl("exec deployment/kafka-mirror-old -- millrace mirror describe /etc/millrace/mirror/old.properties",
                                "--command-config", "/etc/millrace/config/client.properties")
    [pod] = get("pods --selector millrace/mirror=old")["items"]
    assert "millrace_mirror_" in guarded_metrics(f"{pod['status']['podIP']}:9405")
    helm("uninstall old")


def own_tls(release: Release) -> None:
    config = {"listener.security.protocol.map": "CLIENT:SSL,INTERNAL:SSL,CONTROLLER:SSL", "ssl.client.auth": "required",
              "ssl.keystore.type": "PEM", "ssl.keystore.location": "/keys/tls-combined.pem",
              "ssl.truststore.type": "PEM", "ssl.truststore.location": "${env:AUTHORITY}", "min.insync.replicas": 1}
    install_old(release, ONE_NODE | {"config": config, "extraEnv": [{"name": "AUTHORITY", "value": "/keys/ca.crt"}],
                                     "extraVolumes": [{"name": "keys", "secret": {"secretName": "kafka-tls"}}],
                                     "extraVolumeMounts": [{"name": "keys", "mountPath": "/keys"}]})
    # A release has this entry if it had these logins before the chart protected the metrics.
    kubectl("patch configmap kafka --patch", json.dumps({"data": {"keepsOpenPorts": "true"}}))
    assert "WARNING: the metrics need no token" in release.upgrade("--wait --set topics[0].name=orders")
    assert "orders" in millrace("topics list")
    helm("test kafka")
    assert "millrace_fenced_brokers" in curl(f"http://{host(0)}:9644/metrics")
    assert "WARNING: the metrics need no token" in release.upgrade("--dry-run=server")


def default(release: Release) -> None:
    def plan(options: str, config: Json, status: int = 0) -> str:
        return helm(f"install other --dry-run=server --set image.repository={IMAGE} {options} --set-json", f"config={json.dumps(config)}", CHART, status=status)

    release.install(NEW_IMAGE | ONE_NODE)
    assert_closed()
    [command] = re.findall(r"kubectl .* get secret .*", helm("get notes kafka"))
    password = run("sh", "-c", command)
    release.upgrade("--set topics[0].name=orders,topics[0].partitions=6")
    release.log_in("admin", "SASL_PLAINTEXT", f"{SERVICE}:9092")
    assert release.client["sasl.password"] == password
    with release.load():
        helm("test kafka")
    assert "password of the user admin" in plan("--namespace new --create-namespace", {})
    own = {"listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT,OTHER:PLAINTEXT"}
    assert "token in the Secret other-metrics" in (planned := plan("", own)) and "authorizer.class" not in planned
    assert "OTHER would accept clients without a login" in plan("", own | {"listeners": "${env:POD_LISTENERS},OTHER://:9095"}, status=1)
    helm("uninstall kafka")
    for options in ("--install", "--install --set external.allowAnonymous=true"):
        release.refuses(options, "data-kafka-0 is left from an earlier release")


def grow(release: Release) -> None:
    release.install(NEW_IMAGE | ONE_NODE)
    release.values |= {"replicas": 3, "config": {"millrace.durability": "page-cache"}}
    release.upgrade("--wait")
    settings = millrace("configs --describe --broker-defaults")
    assert " min.insync.replicas=2" in settings and " millrace.durability=page-cache" in settings, settings
    millrace("topics create orders")
    assert "still have replicas: 1 2." in (error := helm("rollback kafka 1", status=1)), error


SECURED = [install, outside, values, evict, unready, lose_one, lose_two, fill, scale, schemas, mirror]
SITUATIONS: dict[str, Callable[[Release], None]] = {each.__name__.replace("_", "-"): each for each in (upgrade, secure, *SECURED, own_tls, default, grow)}


def show_state() -> None:
    for command in ("get pods,pvc,jobs -o wide", "logs --selector app.kubernetes.io/instance=kafka --prefix --tail 15 --ignore-errors"):
        subprocess.run(["kubectl", "--namespace", "shop", *command.split()])


def run_situations(names: list[str]) -> None:
    load_image(BINARY, "new")
    kubectl("create secret generic kafka-tls", *(f"--from-file={name}" for name in tls_secret()))
    release = Release()
    for name in filter(names.__contains__, SITUATIONS):
        began = time.monotonic()
        try:
            if SITUATIONS[name] in SECURED and "tls" not in release.values:
                install_secured(release)
            SITUATIONS[name](release)
        except Exception:
            show_state()
            raise
        finally:
            end_all()
        print(f"ok: {name}, in {time.monotonic() - began:.0f} s", flush=True)


def main() -> None:
    names = sys.argv[1:] or list(SITUATIONS)
    if not set(names) <= set(SITUATIONS):
        sys.exit(__doc__)
    if not BINARY.is_file():
        sys.exit(f"{BINARY} is missing: cargo build --release, or set MILLRACE_BIN")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    os.umask(0o022)
    HOME.mkdir(parents=True, exist_ok=True)
    with open(HOME / "lock", "w") as lock, tempfile.TemporaryDirectory() as folder:
        # A second run waits, since it would stop the cluster of this one.
        fcntl.flock(lock, fcntl.LOCK_EX)
        os.chdir(folder)
        with kubernetes():
            run_situations(names)


if __name__ == "__main__":
    main()
