"""Which clients the chart lets in, compared with charts 0.3.0 and 0.4.0, and when it warns. Part of `tests/run packages chart`."""
import json, re, subprocess, threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import processes
from processes import output_of as run

Json = dict[str, Any]

CHART = Path(processes.TOP) / "deploy/helm/millrace"
REVISIONS = {"0.3.0": "86e6f732^", "0.4.0": "e5e522f"}
MAP = "listener.security.protocol.map"
TLS = {"tls": {"secretName": "tls"}}
CERTIFICATES = {"tls": {"secretName": "tls", "clientAuth": "required"}}
OWN_SECRETS: Json = {"auth": {"enabled": True, "secretName": "users"}, "nodeSecretName": "nodes", "monitoring": {"tokenSecretName": "token"}}
OWN_LOGINS = {"config": {MAP: "CLIENT:SASL_PLAINTEXT"}}
SECOND_PORT = {"config": {MAP: "CLIENT:SASL_PLAINTEXT,OTHER:PLAINTEXT", "listeners": "${env:POD_LISTENERS},OTHER://:9095"}}
ACL = {"user": "shop", "topic": "orders", "operations": ["Read"]}

NO_LOGIN = "clients need no login"
NO_TOKEN = "the metrics need no token"
NEW_SECRETS = "each rendering creates new random values"

# Values that gave a working cluster with chart 0.3.0, and how each of their warnings begins under `helm template`.
WORKING: list[tuple[Json, list[str]]] = [
    ({}, [NO_LOGIN, NEW_SECRETS]),
    ({"auth": None, "nodeSecretName": "nodes"}, [NO_LOGIN]),
    ({"auth": {"enabled": False}}, [NO_LOGIN, NEW_SECRETS]),
    ({"auth": {"users": ["shop"]}, "topics": [{"name": "orders"}]}, [NO_LOGIN, NEW_SECRETS]),
    ({"jobs": {"enabled": False}}, [NO_LOGIN, NEW_SECRETS]),
    ({"gateways": {"http": {"enabled": True}, "mqtt": {"enabled": True}}, "console": {"enabled": True}}, [NO_LOGIN, NEW_SECRETS]),
    ({"external": {"enabled": True, "allowAnonymous": True}}, [NO_LOGIN, NEW_SECRETS]),
    ({"config": {MAP: "UNUSED:SASL_SSL"}}, [NO_LOGIN, NEW_SECRETS]),
    ({"config": {"authorizer.class.name": "StandardAuthorizer", "super.users": "User:ANONYMOUS"}, "auth": {"acls": [ACL]}}, [NO_LOGIN, NEW_SECRETS]),
    (TLS, [NO_LOGIN, NEW_SECRETS]),
    (CERTIFICATES, [NO_TOKEN, NEW_SECRETS]),
    (CERTIFICATES | {"external": {"enabled": True}, "config": {"listener.name.external.ssl.client.auth": "none"}},
     ["the listener EXTERNAL needs no login", NO_TOKEN, NEW_SECRETS]),
    (OWN_LOGINS, [NO_TOKEN, NEW_SECRETS]),
    (OWN_LOGINS | {"nodeSecretName": "nodes", "monitoring": {"tokenSecretName": "token"}}, []),
    (SECOND_PORT, ["the listener OTHER needs no login", NO_TOKEN, NEW_SECRETS]),
    (TLS | {"auth": {"enabled": True, "users": ["shop"], "acls": [ACL]}, "external": {"enabled": True}}, [NEW_SECRETS]),
    (OWN_SECRETS, []),
    (OWN_SECRETS | {"config": {"sasl.enabled.mechanisms": "PLAIN"}}, ["admin and the users of auth.users cannot log in"]),
    (OWN_SECRETS | {"config": {"sasl.enabled.mechanisms": "PLAIN", "listener.name.client.sasl.enabled.mechanisms": "SCRAM-SHA-512"}}, []),
    (OWN_SECRETS | {"config": {"authorizer.class.name": ""}}, ["every user has all permissions"]),
    (OWN_SECRETS | {"config": {"authorizer.class.name": "StandardAuthorizer"}}, []),
]
# Values that still fail under `helm template`, with a part of the message.
REFUSED: list[tuple[Json, str]] = [
    ({"config": {"log.dirs": "/tmp/logs"}}, "is on no volume"),
    ({"auth": {"acls": [ACL]}}, "need auth.enabled=true"),
    ({"external": {"enabled": True}}, "without a login"),
    (TLS | {"external": {"enabled": True}}, "without a login"),
    (CERTIFICATES | {"external": {"enabled": True}, "config": {MAP: "EXTERNAL:PLAINTEXT"}}, "without a login"),
]


def helm(verb: str, chart: Path, values: Json, *options: str) -> subprocess.CompletedProcess[str]:
    Path("logins.json").write_text(json.dumps({"image": {"repository": "millrace"}} | values))
    command = ["helm", verb, "kafka", str(chart), "--namespace", "shop", "--values", "logins.json", *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


def rendered(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, f"{Path('logins.json').read_text()}: {done.stderr}"
    return done.stdout


def old_chart(version: str) -> Path:
    Path(version).mkdir()
    run("git", "-C", processes.TOP, "archive", "--output", Path("old.tar").resolve(), REVISIONS[version], "deploy")
    run("tar", "-C", version, "-xf", "old.tar")
    return Path(version, "deploy/helm/millrace")


def access(manifest: str) -> list[str]:
    """The lines that decide who gets in: all settings of the nodes, the users and ACLs, and the ports of the Services."""
    [settings] = re.findall(r"^  server\.properties: \|\n((?:    .*\n|\n)*)", manifest, re.M)
    return settings.split() + re.findall(r"^  wanted: .*|\bport: \d+|\bnodePort: \d+", manifest, re.M)


def assert_warnings(text: str, prefix: str, expected: list[str]) -> None:
    found = re.findall(rf"^{prefix}WARNING: (.*)", text, re.M)
    assert len(found) == len(expected) and all(map(str.startswith, found, expected)), f"{Path('logins.json').read_text()}: {found}"


@contextmanager
def api_server(objects: dict[str, Json]) -> Iterator[list[str]]:
    """A mock of Kubernetes' API, with these objects by their path in the namespace. Yields the options for a dry run against it."""
    kinds = {"v1": ["ConfigMap", "Secret", "Service", "PersistentVolumeClaim"], "apps/v1": ["StatefulSet"], "policy/v1": ["PodDisruptionBudget"]}
    groups = [{"name": name, "versions": [{"groupVersion": f"{name}/v1", "version": "v1"}]} for name in ("apps", "policy")]
    answers: dict[str, Json] = {
        "/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {"groups": groups},
        "/apis/apps/v1/namespaces/shop/statefulsets": {"apiVersion": "apps/v1", "kind": "StatefulSetList", "items": []},
    }
    for version, names in kinds.items():
        resources = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["get", "list"]} for kind in names]
        answers["/api/v1" if version == "v1" else f"/apis/{version}"] = {"groupVersion": version, "resources": resources}
    objects = {"configmaps/kube-root-ca.crt": {}, **objects}
    for path, fields in objects.items():
        [kind] = [kind for kind in kinds["v1"] if path.startswith(kind.lower())]
        answers[f"/api/v1/namespaces/shop/{path}"] = {"apiVersion": "v1", "kind": kind, "metadata": {"name": path.split("/")[1]}} | fields

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            answer = answers.get(self.path.split("?")[0])
            self.send_response(200 if answer else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(answer or {"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}).encode())

        def log_message(self, *_: object, **__: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cluster = {"name": "mock", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}
        context = {"name": "mock", "context": {"cluster": "mock"}}
        Path("kubeconfig").write_text(json.dumps({"clusters": [cluster], "contexts": [context], "current-context": "mock"}))
        yield ["--kubeconfig", "kubeconfig", "--dry-run=server", "--disable-openapi-validation", "--take-ownership"]
        server.shutdown()


def with_helm_template(old: dict[str, Path]) -> None:
    for values, warnings in WORKING:
        manifest = rendered(helm("template", CHART, values))
        assert access(manifest) == access(rendered(helm("template", old["0.3.0"], values))), values
        if (done := helm("template", old["0.4.0"], values)).returncode == 0:
            assert access(manifest) == access(done.stdout), values
        assert_warnings(manifest, "# ", warnings)
    for values, reason in REFUSED:
        assert reason in helm("template", CHART, values).stderr, values


def with_kubernetes(old: Path) -> None:
    """Where Helm can look into Kubernetes, `auto` decides as in chart 0.4.0."""
    def release(data: Json) -> dict[str, Json]:
        return {"configmaps/kafka": {"data": data}}

    cases: list[tuple[dict[str, Json], Json, str, list[str]]] = [
        ({}, {}, "SASL_PLAINTEXT", []),
        ({}, {"auth": {"enabled": False}}, "PLAINTEXT", [NO_LOGIN]),
        ({}, OWN_LOGINS, "SASL_PLAINTEXT", []),
        (release({"auth": "true"}), {}, "SASL_PLAINTEXT", []),
        (release({"auth": "false"}), {}, "PLAINTEXT", [NO_LOGIN]),
        (release({"controllers": "3"}), {}, "PLAINTEXT", [NO_LOGIN]),
        (release({"controllers": "3"}), SECOND_PORT, "SASL_PLAINTEXT", ["the listener OTHER needs no login", NO_TOKEN]),
    ]
    for objects, values, protocol, warnings in cases:
        with api_server(objects) as options:
            manifest, notes = rendered(helm("install", CHART, values, *options)).split("\nNOTES:\n")
            assert access(manifest) == access(rendered(helm("install", old, values, *options))), values
        assert f"map=CLIENT:{protocol}," in manifest, values
        assert_warnings(manifest, "# ", warnings)
        assert_warnings(notes, "", warnings)
    with api_server({}) as options:
        assert "OTHER would accept clients without a login" in helm("install", CHART, SECOND_PORT, *options).stderr
    with api_server({"persistentvolumeclaims/data-kafka-1": {}}) as options:
        assert "is left from an earlier release" in helm("install", CHART, {}, *options).stderr
        rendered(helm("install", CHART, {"auth": {"enabled": True}}, *options))


def check() -> None:
    old = {version: old_chart(version) for version in REVISIONS}
    with_helm_template(old)
    with_kubernetes(old["0.4.0"])
    print("ok: values of older charts give clients the same access, and open ports get a warning")
