"""The schema registry: what validation costs, the time for a cached id, and how soon the registry is back after its leader is killed.

    tests/run figures schemas [MIB [VERSIONS [OLDER]]]

Three brokers with fsync. Each kind of check gets MIB (400) mebibytes of Avro records with 1 KiB and 51 values, in uncompressed batches of 64,
with acks=all to six partitions of three replicas. The large registry has VERSIONS (100,000) versions. Times include this program's.
OLDER is a binary without the registry, built alike. Topics without validation are then compared with its topics."""
import http.client, json, signal, socket, struct, sys, tempfile, time
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle, islice, permutations
from pathlib import Path
from statistics import median, quantiles
from typing import Any

from harness.cluster import SYSTEMS, Cluster, wait
from harness.cost import Meter
from harness.wire import array, text
from processes import DEADLINE, end_all, free_port, output_of

BATCH_RECORDS, PARTITIONS, LOOK_UPS = 64, 6, 2_000
IDS = "--config confluent.value.schema.validation=true"
CHECKS = {"none": "", "ids": IDS, "contents": f"{IDS} --config millrace.schema.content.validation=true"}
# The title of a flood's row, the flood that it is compared with, and the goal.
ROWS = {"older": ("older binary", "", ""), "none": ("no checks", "older", "+0 %"),
        "ids": ("ids checked", "none", "+5 %"), "contents": ("contents checked", "none", "+30 %")}
TURNS = 24
WARM_UP_BATCHES = 20
KILLS = 3


def record_type(name: str, **fields: object) -> dict[str, object]:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]}


ITEM = record_type("Item", sku="string", title="string", count="int", price="double")
ORDER = record_type("Order", id="long", time="long", note=["null", "string"], items={"type": "array", "items": ITEM})
VALUE = {"id": 2**40, "time": 1_800_000_000_000, "note": "n" * 150, "items": 12 * [{"sku": "s" * 12, "title": "t" * 48, "count": 3, "price": 9.5}]}


class Registries(Cluster):
    ports = {node: free_port() for node in (1, 2, 3)}

    def settings_of(self, node: int) -> dict[str, object]:
        return {"millrace.gateway.schemas.listener": f"http://127.0.0.1:{self.ports[node]}"}

    def leader(self) -> int:
        return self.brokers[0].metadata("_schemas")[1]["_schemas", 0].leader

    def produce(self, words: str, lines: str) -> None:
        output_of(self.binary, "produce", "--bootstrap-server", self.bootstrap, *words.split(), stdin=lines)


class Port:
    """One connection to the registry's port of a node."""

    def __init__(self, node: int) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", Registries.ports[node], timeout=60)

    def call(self, path: str, schema: object = None) -> Any:
        """The answer; None if the registry is not available."""
        body = json.dumps({"schema": json.dumps(schema)}).encode() if schema else None
        self.connection.request("POST" if schema else "GET", path, body, {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        answer = json.loads(response.read())
        if response.status in range(400, 500):
            raise SystemExit(f"{path}: {answer}")
        return answer if response.status == 200 else None

    def register(self, subject: str, schema: object) -> None:
        wait(f"{subject} is registered", lambda: self.call(f"/subjects/{subject}/versions", schema))


def sample_batch(cluster: Registries) -> bytes:
    """A batch as `millrace produce` writes it. It has no producer id, so it can be sent again and again."""
    cluster.create("sample", "--partitions 1")
    Port(1).register("sample-value", ORDER)
    options = "--value-schema latest --timeout 1000 --batch-size 500000 --producer-property enable.idempotence=false"
    cluster.produce(f"--topic sample {options}", BATCH_RECORDS * f"{json.dumps(VALUE)}\n")
    log = next(Path(cluster.brokers[0].data).glob("sample-0/*.log")).read_bytes()
    if int.from_bytes(log[57:61]) != BATCH_RECORDS:
        raise SystemExit("the sample is not one batch")
    return log[:12 + int.from_bytes(log[8:12])]


def flood(cluster: Cluster, topic: str, batch: bytes, count: int) -> float:
    """Sends `count` batches to each partition (Produce 3). Returns the brokers' microseconds of CPU for a record."""
    partitions = cluster.brokers[0].metadata(topic)[1]

    def send(index: int) -> None:
        data = array([text(topic) + array([struct.pack(">ii", index, len(batch)) + batch])])
        request = struct.pack(">hhihhhi", 0, 3, 7, 0, -1, -1, 30_000) + data
        frame = struct.pack(">i", len(request)) + request
        with socket.create_connection(("127.0.0.1", cluster.nodes[partitions[topic, index].leader].port), 60) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            answers = connection.makefile("rb")
            for _ in range(count):
                connection.sendall(frame)
                if error := struct.unpack(">hqqi", answers.read(int.from_bytes(answers.read(4)))[-22:])[0]:
                    raise SystemExit(f"a batch for {topic} got the error {error}")
    meter = Meter(cluster.brokers)
    with ThreadPoolExecutor(PARTITIONS) as pool:
        list(pool.map(send, range(PARTITIONS)))
    return 1e6 * meter.read().brokers / (count * PARTITIONS * BATCH_RECORDS)


def measure_validation(cluster: Registries, mib: int, older: Cluster | None) -> None:
    """The floods take turns, and each is compared within its turn, so that a change of the machine's speed hits all."""
    batch = sample_batch(cluster)
    clusters: dict[str, Cluster] = {"older": older} if older else {}
    clusters |= dict.fromkeys(CHECKS, cluster)
    for name, brokers in clusters.items():
        brokers.create(name, f"--partitions {PARTITIONS} {CHECKS.get(name, '')}")
        Port(1).register(f"{name}-value", ORDER)
        flood(brokers, name, batch, WARM_UP_BATCHES)
    costs: dict[str, list[float]] = {name: [] for name in clusters}
    for order in islice(cycle(permutations(clusters)), TURNS):
        for name in order:
            costs[name].append(flood(clusters[name], name, batch, max((mib << 20) // (TURNS * PARTITIONS * len(batch)), 1)))
    for name, own in costs.items():
        title, base, goal = ROWS[name]
        more = ""
        if base in costs:
            low, middle, high = quantiles(cost / other - 1 for cost, other in zip(own, costs[base]))
            more = f": {middle:+.1%} (quartiles {low:+.0%}, {high:+.0%})"
        print(f"| broker CPU a record, {title} | {median(own):.2f} µs{more} | {goal if more else ''} |", flush=True)
        clusters[name].delete(name)


def measure_cached_id(cluster: Registries) -> None:
    port, times = Port(cluster.leader() % 3 + 1), []
    for _ in range(LOOK_UPS):
        began = time.perf_counter()
        if not port.call("/schemas/ids/1"):
            raise SystemExit("the registry is not available")
        times.append(1000 * (time.perf_counter() - began))
    print(f"| a cached id: p50, p99 | {median(times):.2f}, {sorted(times)[LOOK_UPS * 99 // 100]:.2f} ms | 1 ms |", flush=True)


def measure_kills(cluster: Registries, size: str, goal: str) -> None:
    """The time includes the election, and the new leader's load of all versions."""
    times = []
    for kill in range(KILLS):
        leader = cluster.leader()
        port = Port(leader % 3 + 1)
        port.register("sample-value", ORDER)
        began = time.monotonic()
        cluster.nodes[leader].end(signal.SIGKILL)
        port.register(f"after-{size}-{kill}", ITEM)
        times.append(time.monotonic() - began)
        cluster.heal()
    print(f"| from the leader's kill to a registration, with {size} versions | {median(times):.2f} s ({min(times):.2f} to {max(times):.2f}) | {goal} |", flush=True)


def fill(cluster: Registries, versions: int) -> None:
    """Adopts versions that are written as another registry would."""
    def line(number: int) -> str:
        place = {"subject": f"many-{number // 10}", "version": number % 10 + 1}
        value = place | {"id": 1000 + number, "schema": json.dumps(ORDER | {"doc": str(number)}), "deleted": False}
        return f"{json.dumps({'keytype': 'SCHEMA', **place, 'magic': 1})}\t{json.dumps(value)}\n"
    output_of(cluster.binary, "schemas", "adopt", "--undo", "--bootstrap-server", cluster.bootstrap)
    wait("no broker has a registry", lambda: not any(Port(node).call("/subjects") for node in cluster.nodes))
    cluster.produce("--topic _schemas --property parse.key=true", "".join(map(line, range(versions))))
    output_of(cluster.binary, "schemas", "adopt", "--bootstrap-server", cluster.bootstrap)
    wait("the last version is found", lambda: Port(1).call(f"/schemas/ids/{999 + versions}"))


def main() -> None:
    mib = int(sys.argv[1]) if sys.argv[1:] else 400
    versions = int(sys.argv[2]) if sys.argv[2:] else 100_000
    DEADLINE[0] = time.time() + 600
    with tempfile.TemporaryDirectory() as folder:
        try:
            cluster = Registries(SYSTEMS["millrace"], folder)
            print("| figure | measured | goal |\n|---|--:|--:|", flush=True)
            older = Cluster(SYSTEMS["millrace"], f"{folder}/older", sys.argv[3]) if sys.argv[3:] else None
            measure_validation(cluster, mib, older)
            for broker in older.brokers if older else []:
                broker.end(signal.SIGKILL)
            measure_cached_id(cluster)
            measure_kills(cluster, "few", "0.5 s")
            fill(cluster, versions)
            measure_kills(cluster, f"{versions:,}", "2 s more")
        finally:
            end_all()


main()
