"""Real stores of objects on loopback: SeaweedFS for S3, and Azurite for Azure. `tests/run stores` installs them.

Each has keys, an endpoint and the bucket `tests`, and sends no telemetry. `processes.end_all` ends them.
"""
import base64, email.utils, hashlib, hmac, http.client, json, os, re, subprocess, time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.parse import quote, urlencode

from processes import begin, free_port, until

CACHE = Path(os.environ.get("MILLRACE_TEST_CACHE", Path.home() / ".cache/millrace-tests"))
BUCKET = "tests"
SECRET = base64.b64encode(b"the secret of all tests").decode()

# A status and a body.
Answer = tuple[int, bytes]


@dataclass
class Store:
    """A running server."""

    process: subprocess.Popen
    # Such as s3://tests; add a prefix of your own.
    url: str
    # As a broker's `millrace.remote.option.*` and a backup's `--store-option` take them.
    options: dict[str, str]
    # The same as variables for `millrace backup`.
    variables: dict[str, str]
    # Sends a signed request: a method, a path, a query, and for S3 perhaps a body.
    ask: Callable[..., Answer]

    def properties(self, prefix: str) -> dict[str, str]:
        """The settings that give a broker this store."""
        options = {f"millrace.remote.option.{name}": value for name, value in self.options.items()}
        return {"remote.log.storage.system.enable": "true", "millrace.remote.url": f"{self.url}/{prefix}", **options}

    def keys(self, prefix: str) -> list[str]:
        """The keys of the objects below a prefix."""
        query = {"restype": "container", "comp": "list"} if self.url.startswith("az:") else {}
        found: list[str] = []
        while True:
            page = self.get(f"/{BUCKET}", query | {"prefix": f"{prefix}/"}).decode()
            found += re.findall(r"<(?:Key|Blob><Name)>([^<]+)<", page)
            if not (marker := re.search(r"<NextMarker>([^<]+)<", page)):
                return found
            query["marker"] = marker[1]

    def read(self, key: str) -> bytes:
        return self.get(f"/{BUCKET}/{key}", {})

    def write(self, key: str, content: bytes) -> None:
        """Only for S3."""
        status, _ = self.ask("PUT", f"/{BUCKET}/{key}", {}, content)
        assert status == 200, f"the store answers {status} for {key}"

    def delete(self, key: str) -> None:
        status, _ = self.ask("DELETE", f"/{BUCKET}/{key}", {})
        assert status in (202, 204), f"the store answers {status} for {key}"

    def get(self, path: str, query: dict[str, str]) -> bytes:
        status, body = self.ask("GET", path, query)
        if status != 200:
            raise (FileNotFoundError if status == 404 else OSError)(f"the store answers {status} for {path}")
        return body


def seaweedfs(folder: Path) -> Store:
    """Starts an S3 store that checks signatures, with its files in a new folder."""
    folder.mkdir(parents=True)
    keys = [{"accessKey": "owner", "secretKey": SECRET}]
    owner = {"name": "owner", "credentials": keys, "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [owner]}))
    ports = {f"{part}.port{kind}": free_port() for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")}
    weed = CACHE / "seaweedfs/bin/weed"
    usage = subprocess.run([weed, "server", "-h"], capture_output=True, text=True, check=False)
    # Newer versions serve further protocols on fixed ports.
    unused = [f"-{name}=0" for name in ("s3.port.iceberg", "s3.port.lance") if f"-{name}" in usage.stdout + usage.stderr]
    process = start(folder, [
        str(weed), "server", f"-dir={folder}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3",
        f"-s3.config={folder}/s3.json", "-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.minFreeSpace=0",
        *unused, *(f"-{name}={port}" for name, port in ports.items())])
    port = ports["s3.port"]
    await_success(process, folder, lambda: ask_s3(port, "PUT", f"/{BUCKET}", {})[0] in (200, 409))
    # The first write succeeds once the volume server has joined.
    await_success(process, folder, lambda: ask_s3(port, "PUT", f"/{BUCKET}/ready", {}, b"x" * 4096)[0] == 200)
    endpoint = f"http://127.0.0.1:{port}"
    return Store(process, f"s3://{BUCKET}", {"endpoint": endpoint, "access_key_id": "owner", "secret_access_key": SECRET},
                 {"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": "owner", "AWS_SECRET_ACCESS_KEY": SECRET}, partial(ask_s3, port))


def azurite(folder: Path) -> Store:
    """Starts Microsoft's emulator of Azure's store, with its files in a new folder."""
    folder.mkdir(parents=True)
    port = free_port()
    process = start(folder, [
        str(CACHE / "azurite/node_modules/.bin/azurite-blob"), "--blobHost", "127.0.0.1", "--blobPort", str(port),
        "--location", str(folder), "--disableTelemetry", "--skipApiVersionCheck", "--silent",
    ], AZURITE_ACCOUNTS=f"owner:{SECRET}")
    await_success(process, folder, lambda: ask_azure(port, "PUT", f"/{BUCKET}", {"restype": "container"})[0] in (201, 409))
    endpoint = f"http://127.0.0.1:{port}/owner"
    return Store(process, f"az://{BUCKET}", {"endpoint": endpoint, "account_name": "owner", "account_key": SECRET},
                 {"AZURE_STORAGE_ENDPOINT": endpoint, "AZURE_STORAGE_ACCOUNT_NAME": "owner", "AZURE_STORAGE_ACCOUNT_KEY": SECRET},
                 partial(ask_azure, port))


def start(folder: Path, command: list[str], **variables: str) -> subprocess.Popen:
    with open(folder / "output", "w") as output:
        return begin(command, cwd=folder, stdout=output, stderr=output, env={"PATH": os.environ["PATH"], "HOME": str(folder), **variables})


def await_success(process: subprocess.Popen, folder: Path, succeeds: Callable[[], bool]) -> None:
    def is_ready() -> bool:
        if process.poll() is not None:
            raise SystemExit(f"the store ended:\n{(folder / 'output').read_text()[-2000:]}")
        try:
            return succeeds()
        except (OSError, http.client.HTTPException):
            return False

    until(f"the store in {folder} takes writes", is_ready, 120, 0.2)


def send(port: int, method: str, target: str, headers: dict[str, str], body: bytes) -> Answer:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    try:
        connection.request(method, target, body, headers)
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()


def ask_s3(port: int, method: str, path: str, query: dict[str, str], body: bytes = b"") -> Answer:
    """A request with Amazon's signature of version 4."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    digest = hashlib.sha256(body).hexdigest()
    headers = {"host": f"127.0.0.1:{port}", "x-amz-content-sha256": digest, "x-amz-date": now}
    names = ";".join(headers)
    encoded = urlencode(sorted(query.items()), quote_via=quote)
    request = "\n".join([method, path, encoded, *(f"{name}:{value}" for name, value in headers.items()), "", names, digest])
    scope = f"{now[:8]}/us-east-1/s3/aws4_request"
    key = f"AWS4{SECRET}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential=owner/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return send(port, method, f"{path}?{encoded}".rstrip("?"), headers, body)


def ask_azure(port: int, method: str, path: str, query: dict[str, str]) -> Answer:
    """A request without a body, with Azure's signature by a shared key."""
    headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    lines = [method, *[""] * 11, *(f"{name}:{value}" for name, value in headers.items()), f"/owner/owner{path}",
             *(f"{name}:{value}" for name, value in sorted(query.items()))]
    signature = base64.b64encode(hmac.digest(base64.b64decode(SECRET), "\n".join(lines).encode(), "sha256")).decode()
    target = f"/owner{path}?{urlencode(query)}".rstrip("?")
    return send(port, method, target, {**headers, "authorization": f"SharedKey owner:{signature}"}, b"")
