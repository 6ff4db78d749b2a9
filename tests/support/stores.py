"""Real stores of objects on loopback: SeaweedFS for S3, and Azurite for Azure. `tests/run stores` installs them.

Each has keys, an endpoint and the bucket `tests`, and sends no telemetry. `processes.end_all` ends them.
"""
import base64, email.utils, hashlib, hmac, http.client, json, os, subprocess, time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from processes import begin, free_ports, until

CACHE = Path(os.environ.get("MILLRACE_TEST_CACHE", Path.home() / ".cache/millrace-tests"))
BUCKET = "tests"
SECRET = base64.b64encode(b"the secret of all tests").decode()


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

    def properties(self, prefix: str) -> dict[str, str]:
        """The settings that give a broker this store."""
        options = {f"millrace.remote.option.{name}": value for name, value in self.options.items()}
        return {"remote.log.storage.system.enable": "true", "millrace.remote.url": f"{self.url}/{prefix}", **options}


def seaweedfs(folder: Path) -> Store:
    """Starts an S3 store that checks signatures, with its files in a new folder."""
    folder.mkdir(parents=True)
    keys = [{"accessKey": "owner", "secretKey": SECRET}]
    owner = {"name": "owner", "credentials": keys, "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [owner]}))
    free = free_ports()
    ports = {f"{part}.port{kind}": next(free) for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")}
    weed = CACHE / "seaweedfs/bin/weed"
    usage = subprocess.run([weed, "server", "-h"], capture_output=True, text=True, check=False)
    # Newer versions serve further protocols on fixed ports.
    unused = [f"-{name}=0" for name in ("s3.port.iceberg", "s3.port.lance") if f"-{name}" in usage.stdout + usage.stderr]
    process = start(folder, [
        str(weed), "server", f"-dir={folder}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3",
        f"-s3.config={folder}/s3.json", "-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.minFreeSpace=0",
        *unused, *(f"-{name}={port}" for name, port in ports.items())])
    port = ports["s3.port"]
    await_success(process, folder, lambda: put_s3(port, f"/{BUCKET}", b"") in (200, 409))
    # The first write succeeds once the volume server has joined.
    await_success(process, folder, lambda: put_s3(port, f"/{BUCKET}/ready", b"x" * 4096) == 200)
    endpoint = f"http://127.0.0.1:{port}"
    return Store(process, f"s3://{BUCKET}", {"endpoint": endpoint, "access_key_id": "owner", "secret_access_key": SECRET},
                 {"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": "owner", "AWS_SECRET_ACCESS_KEY": SECRET})


def azurite(folder: Path) -> Store:
    """Starts Microsoft's emulator of Azure's store, with its files in a new folder."""
    folder.mkdir(parents=True)
    port = next(free_ports())
    process = start(folder, [
        str(CACHE / "azurite/node_modules/.bin/azurite-blob"), "--blobHost", "127.0.0.1", "--blobPort", str(port),
        "--location", str(folder), "--disableTelemetry", "--skipApiVersionCheck", "--silent",
    ], AZURITE_ACCOUNTS=f"owner:{SECRET}")
    await_success(process, folder, lambda: create_container(port) in (201, 409))
    endpoint = f"http://127.0.0.1:{port}/owner"
    return Store(process, f"az://{BUCKET}", {"endpoint": endpoint, "account_name": "owner", "account_key": SECRET},
                 {"AZURE_STORAGE_ENDPOINT": endpoint, "AZURE_STORAGE_ACCOUNT_NAME": "owner", "AZURE_STORAGE_ACCOUNT_KEY": SECRET})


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


def put(port: int, target: str, headers: dict[str, str], body: bytes) -> int:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    try:
        connection.request("PUT", target, body, headers)
        return connection.getresponse().status
    finally:
        connection.close()


def put_s3(port: int, path: str, body: bytes) -> int:
    """A PUT with Amazon's signature of version 4."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    digest = hashlib.sha256(body).hexdigest()
    headers = {"host": f"127.0.0.1:{port}", "x-amz-content-sha256": digest, "x-amz-date": now}
    names = ";".join(headers)
    request = "\n".join(["PUT", path, "", *(f"{name}:{value}" for name, value in headers.items()), "", names, digest])
    scope = f"{now[:8]}/us-east-1/s3/aws4_request"
    key = f"AWS4{SECRET}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential=owner/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return put(port, path, headers, body)


def create_container(port: int) -> int:
    """Creates the bucket, with Azure's signature by a shared key."""
    headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    lines = ["PUT", *[""] * 11, *(f"{name}:{value}" for name, value in headers.items()), f"/owner/owner/{BUCKET}", "restype:container"]
    signature = base64.b64encode(hmac.digest(base64.b64decode(SECRET), "\n".join(lines).encode(), "sha256")).decode()
    return put(port, f"/owner/{BUCKET}?restype=container", {**headers, "authorization": f"SharedKey owner:{signature}"}, b"")
