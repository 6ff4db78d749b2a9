"""A Kubernetes of one node with Millrace's image, and a release of the chart in it."""
import base64, json, os, shutil, subprocess, sys, tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import image_tree
from packages import CHART, TOP, Json, Word, wait_for
from processes import begin, output_of as run
from stores import CACHE

NODE = TOP / "tests/deploy/kubernetes-node"
HOME = Path(os.environ.setdefault("KUBERNETES_HOME", str(CACHE / "kubernetes")))
PYTHON = HOME / "venv/bin/python"
IMAGE = "localhost/millrace"
SERVICE = "kafka.shop.svc.cluster.local"
DEBIAN_PACKAGES = ["busybox", "netcat-openbsd", "curl", "mosquitto-clients", "python3-venv", "libgssapi-krb5-2"]


def install_tools() -> None:
    if subprocess.run(["dpkg", "--status", *DEBIAN_PACKAGES], capture_output=True).returncode:
        run("apt-get", "update")
        run("apt-get", "install", "--yes", "--no-install-recommends", *DEBIAN_PACKAGES)
    if not list(HOME.glob("venv/lib/*/site-packages/confluent_kafka")):
        [client] = [line for line in (TOP / "tests/compat/requirements.txt").read_text().split() if line.startswith("confluent-kafka")]
        run(sys.executable, "-m", "venv", HOME / "venv")
        run(PYTHON, "-m", "pip", "install", "--only-binary", ":all:", client)


@contextmanager
def kubernetes() -> Iterator[None]:
    """Puts `kubectl`, `helm` and `on-node` of a new cluster on the PATH."""
    install_tools()
    os.environ["PATH"] = f"{HOME}/bin:{os.environ['PATH']}"
    try:
        run(NODE, "start", seconds=1200)
        run("kubectl", "create", "namespace", "shop")
        run("kubectl", "label", "namespace", "shop", "pod-security.kubernetes.io/enforce=restricted")
        yield
    finally:
        run(NODE, "stop")


def load_image(binary: Path, tag: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        tree = image_tree.Tree(folder, binary)
        shutil.move(tree.binary, tree.root / image_tree.BINARY)
        config = {"Env": [f"PATH={image_tree.PATH}", *" ".join(image_tree.instructions("ENV")).split()],
                  "User": image_tree.instructions("USER")[0], "Entrypoint": json.loads(image_tree.instructions("ENTRYPOINT")[0])}
        run(NODE, "pack", tree.root, f"{IMAGE}:{tag}", json.dumps(config))


def kubectl(command: str, *more: Word, stdin: str = "", status: int = 0) -> str:
    return run("kubectl", "--namespace", "shop", *command.split(), *more, stdin=stdin, status=status)


def get(what: str) -> Json:
    return json.loads(kubectl(f"get {what} -o json"))


def helm(command: str, *more: Word, status: int = 0) -> str:
    return run("helm", "--namespace", "shop", *command.split(), *more, status=status, seconds=700)


def millrace(command: str, pod: int = 0, stdin: str = "", status: int = 0) -> str:
    """Runs a verb in a pod."""
    return kubectl(f"exec -i kafka-{pod} -- millrace {command}", stdin=stdin, status=status)


def secret(name: str, entry: str) -> str:
    return base64.b64decode(get(f"secret {name}")["data"][entry]).decode()


def host(pod: int) -> str:
    return f"kafka-{pod}.kafka-nodes.shop.svc.cluster.local"


def wait_ready(pods: int = 3) -> None:
    def are_ready() -> bool:
        found = get("pods --selector app.kubernetes.io/name=millrace,app.kubernetes.io/instance=kafka")["items"]
        states = [state["ready"] and "deletionTimestamp" not in pod["metadata"] for pod in found for state in pod["status"].get("containerStatuses", [])]
        return states == [True] * pods

    wait_for(f"{pods} pods are ready", are_ready, seconds=240, pause=1)


class Release:
    """The release `kafka` in the namespace `shop`. `client` has the settings by which librdkafka reaches it."""

    def __init__(self) -> None:
        self.values: Json = {}
        self.client: Json = {}

    def install(self, values: Json, chart: Path = CHART) -> None:
        """Replaces an earlier release, with its volumes."""
        if self.values:
            helm("uninstall kafka --ignore-not-found")
            kubectl("delete pod,pvc,configmap,job --timeout 90s --selector app.kubernetes.io/instance=kafka")
        self.values = {"minReadySeconds": 0, "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}}} | values
        self.upgrade("--install", chart=chart)
        wait_ready(values.get("replicas", 3))

    def upgrade(self, options: str = "", chart: Path = CHART, status: int = 0) -> str:
        Path("release.json").write_text(json.dumps(self.values))
        return helm(f"upgrade kafka --values release.json {options}", chart, status=status)

    def refuses(self, options: str, reason: str) -> None:
        assert reason in (error := self.upgrade(options, status=1)), error

    def log_in(self, user: str, protocol: str, servers: str) -> None:
        self.client = {"bootstrap.servers": servers, "security.protocol": protocol, "sasl.mechanism": "SCRAM-SHA-512",
                       "sasl.username": user, "sasl.password": secret("kafka-users", user), "ssl.ca.location": "ca.crt"}

    @contextmanager
    def load(self, longest_wait: float = 15) -> Iterator[None]:
        """Writes meanwhile, from outside the pods. No record may fail, get lost, or wait for more seconds than given."""
        command = ["on-node", PYTHON, TOP / "tests/deploy/kubernetes_load.py", json.dumps(self.client)]
        writer = begin(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert writer.stdout.readline(), "the load has not begun"
        yield
        printed, _ = writer.communicate(timeout=300)
        assert writer.returncode == 0, "the load has failed"
        report = json.loads(printed)
        print("  {records} records acknowledged and read; the longest wait was {longest_wait} s".format(**report), flush=True)
        assert report["longest_wait"] <= longest_wait, f"writes paused for over {longest_wait} s"
