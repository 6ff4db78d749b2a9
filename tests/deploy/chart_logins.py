"""Which clients the chart lets in, and when it warns or refuses. Part of `tests/run packages chart`."""
import json, re, subprocess, threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import processes

Json = dict[str, Any]

CHART = Path(processes.TOP) / "deploy/helm/millrace"
MAP = "listener.security.protocol.map"
TLS = {"tls": {"secretName": "tls"}}
CERTIFICATES = {"tls": {"secretName": "tls", "clientAuth": "required"}}
OPEN: Json = {"auth": {"enabled": False}, "nodeSecretName": "nodes"}
TOKEN: Json = {"monitoring": {"tokenSecretName": "token"}}
SECURED: Json = {"auth": {"enabled": True, "secretName": "users"}, "nodeSecretName": "nodes"} | TOKEN
OWN_LOGINS = {"config": {MAP: "CLIENT:SASL_PLAINTEXT"}}
SECOND_PORT = {"config": {MAP: "CLIENT:SASL_PLAINTEXT,OTHER:PLAINTEXT", "listeners": "${env:POD_LISTENERS},OTHER://:9095"}}
ANONYMOUS = {"external": {"allowAnonymous": True}}
ACL = {"user": "shop", "topic": "orders", "operations": ["Read"]}

NO_LOGIN = "clients need no login"
NO_TOKEN = "the metrics need no token"
UNDECIDED = "cannot tell whether clients must log in"

# What guards a cluster: the protocols of CLIENT, INTERNAL and CONTROLLER, the authorizer, and the token of the metrics.
NOTHING = "PLAINTEXT PLAINTEXT PLAINTEXT"
SASL = "SASL_PLAINTEXT SASL_PLAINTEXT SASL_PLAINTEXT"
EVERYTHING = f"{SASL} authorizer token"

# Values that `helm template` renders, what guards their cluster, and how each of their warnings begins.
RENDERED: list[tuple[Json, str, list[str]]] = [
    (OPEN, NOTHING, [NO_LOGIN]),
    (OPEN | {"auth": {"enabled": False, "users": ["shop"], "secretName": "users"}, "topics": [{"name": "orders"}]}, NOTHING, [NO_LOGIN]),
    (OPEN | {"jobs": {"enabled": False}}, NOTHING, [NO_LOGIN]),
    (OPEN | {"gateways": {"http": {"enabled": True}, "mqtt": {"enabled": True}}, "console": {"enabled": True}}, NOTHING, [NO_LOGIN]),
    (OPEN | {"external": {"enabled": True, "allowAnonymous": True}}, NOTHING, [NO_LOGIN]),
    (OPEN | {"config": {MAP: "UNUSED:SASL_SSL"}}, "PLAINTEXT SASL_PLAINTEXT SASL_PLAINTEXT", [NO_LOGIN]),
    (OPEN | {"config": {"authorizer.class.name": "StandardAuthorizer", "super.users": "User:ANONYMOUS"}, "auth": {"enabled": False, "acls": [ACL]}},
     "PLAINTEXT SASL_PLAINTEXT SASL_PLAINTEXT authorizer", [NO_LOGIN]),
    (OPEN | TLS, "SSL SSL SSL", [NO_LOGIN]),
    (OPEN | TOKEN | CERTIFICATES, "SSL SSL SSL token", []),
    (OPEN | TOKEN | OWN_LOGINS, f"{SASL} token", []),
    (OPEN | TOKEN | SECOND_PORT | ANONYMOUS, f"{SASL} token", ["the listener OTHER needs no login"]),
    (SECURED, EVERYTHING, []),
    (SECURED | TLS | {"external": {"enabled": True}}, "SASL_SSL SASL_SSL SASL_SSL authorizer token", []),
    (SECURED | {"config": {"sasl.enabled.mechanisms": "PLAIN"}}, EVERYTHING, ["admin and the users of auth.users cannot log in"]),
    (SECURED | {"config": {"sasl.enabled.mechanisms": "PLAIN", "listener.name.client.sasl.enabled.mechanisms": "SCRAM-SHA-512"}}, EVERYTHING, []),
    (SECURED | {"config": {"authorizer.class.name": ""}}, f"{SASL} token", ["every user has all permissions"]),
    (SECURED | {"config": {"authorizer.class.name": "StandardAuthorizer"}}, EVERYTHING, []),
]
# Values that `helm template` refuses, with a part of the message.
REFUSED: list[tuple[Json, str]] = [
    ({}, UNDECIDED),
    ({"auth": None, "nodeSecretName": "nodes"}, UNDECIDED),
    (SECURED | TLS | {"auth": {"users": ["shop"], "secretName": "users"}, "console": {"enabled": True, "allowChanges": True}}, UNDECIDED),
    (SECURED | OWN_LOGINS | {"auth": {"enabled": "auto"}}, UNDECIDED),
    ({"auth": {"enabled": False}}, "name them in nodeSecretName (keys: secret)\n"),
    ({"auth": {"enabled": True, "users": ["shop"]}},
     "name them in monitoring.tokenSecretName (keys: token), nodeSecretName (keys: secret), auth.secretName (keys: admin, shop)\n"),
    (OPEN | {"auth": {"enabled": False, "users": ["shop"]}}, "name them in auth.secretName (keys: shop)\n"),
    (OPEN | OWN_LOGINS, "name them in monitoring.tokenSecretName (keys: token)\n"),
    (OPEN | TOKEN | SECOND_PORT, "OTHER would accept clients without a login"),
    (OPEN | TOKEN | CERTIFICATES | {"external": {"enabled": True}, "config": {"listener.name.external.ssl.client.auth": "none"}},
     "EXTERNAL would accept clients without a login"),
    (OPEN | TLS | {"external": {"enabled": True}}, "without a login"),
    (OPEN | TOKEN | CERTIFICATES | {"external": {"enabled": True}, "config": {MAP: "EXTERNAL:PLAINTEXT"}}, "without a login"),
]


def helm(verb: str, values: Json, *options: str) -> subprocess.CompletedProcess[str]:
    Path("logins.json").write_text(json.dumps({"image": {"repository": "millrace"}} | values))
    command = ["helm", verb, "kafka", str(CHART), "--namespace", "shop", "--values", "logins.json", *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


def rendered(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, f"{Path('logins.json').read_text()}: {done.stderr}"
    return done.stdout


def guards(manifest: str) -> str:
    """What guards the rendered cluster, in the words of RENDERED."""
    [text] = re.findall(r"^  server\.properties: \|\n((?:    .*\n|\n)*)", manifest, re.M)
    settings = dict(re.findall(r"(\S+?)=(.*)", text))
    protocols = dict(entry.split(":") for entry in settings[MAP].split(","))
    others = [word for word, name in [("authorizer", "authorizer.class.name"), ("token", "millrace.http.token")] if settings.get(name)]
    return " ".join([protocols["CLIENT"], protocols["INTERNAL"], protocols["CONTROLLER"], *others])


def assert_warnings(text: str, prefix: str, expected: list[str]) -> None:
    found = re.findall(rf"^{prefix}WARNING: (.*)", text, re.M)
    assert len(found) == len(expected) and all(map(str.startswith, found, expected)), f"{Path('logins.json').read_text()}: {found}"


@contextmanager
def api_server(objects: dict[str, Json]) -> Iterator[list[str]]:
    """A mock of Kubernetes' API, with these objects by their path in the namespace. Yields the options for a dry run against it."""
    kinds = {"v1": ["ConfigMap", "Secret", "Service", "PersistentVolumeClaim", "Pod"], "apps/v1": ["StatefulSet"], "policy/v1": ["PodDisruptionBudget"]}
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
        plural, name = path.split("/")
        [(version, kind)] = [(version, kind) for version, names in kinds.items() for kind in names if plural == f"{kind.lower()}s"]
        root = "/api/v1" if version == "v1" else f"/apis/{version}"
        answers[f"{root}/namespaces/shop/{path}"] = {"apiVersion": version, "kind": kind, "metadata": {"name": name}} | fields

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
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
        cluster = {"name": "mock", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}
        context = {"name": "mock", "context": {"cluster": "mock"}}
        Path("kubeconfig").write_text(json.dumps({"clusters": [cluster], "contexts": [context], "current-context": "mock"}))
        yield ["--kubeconfig", "kubeconfig", "--dry-run=server", "--disable-openapi-validation", "--take-ownership"]
        server.shutdown()


def with_helm_template() -> None:
    for values, expected, warnings in RENDERED:
        manifest = rendered(helm("template", values))
        assert guards(manifest) == expected, (values, guards(manifest))
        assert "\nkind: Secret\n" not in manifest, values
        assert_warnings(manifest, "# ", warnings)
    for values, reason in REFUSED:
        done = helm("template", values)
        assert done.returncode == 1 and reason in done.stderr, (values, done.stderr)


def with_kubernetes() -> None:
    """Where Helm can look into Kubernetes, the default values need no decision and no Secret."""
    def release(data: Json) -> dict[str, Json]:
        return {"configmaps/kafka": {"data": data}}

    cases: list[tuple[dict[str, Json], Json, str, list[str]]] = [
        ({}, {}, EVERYTHING, []),
        ({}, {"auth": {"enabled": False}}, NOTHING, [NO_LOGIN]),
        ({}, OWN_LOGINS, f"{SASL} token", []),
        (release({"auth": "true"}), {}, EVERYTHING, []),
        (release({"auth": "false"}), {}, NOTHING, [NO_LOGIN]),
        (release({"auth": "false", "keepsOpenPorts": "true"}), SECOND_PORT, SASL, ["the listener OTHER needs no login", NO_TOKEN]),
    ]
    for objects, values, expected, warnings in cases:
        with api_server(objects) as options:
            manifest, notes = rendered(helm("install", values, *options)).split("\nNOTES:\n")
        assert guards(manifest) == expected, (values, guards(manifest))
        assert re.search(r'^  "secret": \S{64}$', manifest, re.M), values
        assert_warnings(manifest, "# ", warnings)
        assert_warnings(notes, "", warnings)
    with api_server({}) as options:
        assert "OTHER would accept clients without a login" in helm("install", SECOND_PORT, *options).stderr
    claim: dict[str, Json] = {"persistentvolumeclaims/data-kafka-1": {}}
    with api_server(claim) as options:
        assert "is left from an earlier release" in helm("install", {}, *options).stderr
        rendered(helm("install", {"auth": {"enabled": True}}, *options))
    with api_server(claim | release({"controllers": "3"})) as options:
        assert "set auth.enabled to true if" in helm("install", {}, *options).stderr
        manifest = rendered(helm("install", SECOND_PORT | {"auth": {"enabled": False}}, *options))
        assert_warnings(manifest, "# ", ["the listener OTHER needs no login", NO_TOKEN])


def with_generated_secrets_named() -> None:
    """An upgrade deletes what it does not render. A Secret of the operator's with the same name stays the operator's."""
    keys = {"kafka-nodes": "secret", "kafka-users": "admin", "kafka-metrics": "token"}
    values = {"auth": {"enabled": True, "secretName": "kafka-users"}, "nodeSecretName": "kafka-nodes", "monitoring": {"tokenSecretName": "kafka-metrics"}}
    generated = {"annotations": {"meta.helm.sh/release-name": "kafka"}, "labels": {"app.kubernetes.io/name": "millrace"}}
    for marks, expected in [(generated, sorted(keys.values())), ({}, [])]:
        secrets = {f"secrets/{name}": {"metadata": {"name": name} | marks, "data": {key: "a2VwdA=="}} for name, key in keys.items()}
        with api_server(secrets) as options:
            manifest = rendered(helm("install", values, *options))
        assert sorted(re.findall(r'^  "(\w+)": a2VwdA==$', manifest, re.M)) == expected, marks


def check() -> None:
    with_helm_template()
    with_kubernetes()
    with_generated_secrets_named()
    print("ok: the chart opens a cluster only if the values ask for it")
