"""Look-up by key: the time for the newest record, the size of the index, and what it costs producers.

Three brokers, 12 partitions with three replicas, values of 100 bytes, a key of its own for each record. KEYS is 10,000,000 by default.
A look-up is one request to each broker, all at once; its time includes this program's."""
import random, socket, struct, sys, tempfile, time
from pathlib import Path

from harness.cluster import SYSTEMS, Cluster, wait
from processes import DEADLINE, end_all

LOOK_UP_KEY, LOOK_UPS, PARTITIONS = 10_000, 5_000, 12
# The topics with and without an index take turns, so that a change of the machine's speed hits both.
TURNS = 2


def compact(data: bytes) -> bytes:
    return bytes([len(data) + 1]) + data


class Asker:
    """A connection to each leader of a topic's partitions."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.topic = topic
        partitions = cluster.brokers[0].metadata(topic)[1]
        self.leaders: list[tuple[socket.socket, bytes]] = []
        for node, broker in cluster.nodes.items():
            led = [index for (_, index), partition in partitions.items() if partition.leader == node]
            connection = socket.create_connection(("127.0.0.1", broker.port), 60)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            asked = bytes([len(led) + 1]) + b"".join(struct.pack(">iqb", index, -1, 0) for index in led)
            self.leaders.append((connection, asked))

    def look_up(self, key: bytes) -> tuple[float, int]:
        """The seconds until all leaders have answered, and the number of records that they found."""
        head = struct.pack(">hhih", LOOK_UP_KEY, 0, 7, 0) + b"\0" + compact(self.topic.encode()) + compact(key) + struct.pack(">?i", False, 1)
        began = time.perf_counter()
        for connection, asked in self.leaders:
            connection.sendall(struct.pack(">i", len(head) + len(asked) + 1) + head + asked + b"\0")
        answers = [receive(connection, int.from_bytes(receive(connection, 4))) for connection, _ in self.leaders]
        return time.perf_counter() - began, sum(map(count_records, answers))


def receive(connection: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        data += connection.recv(size - len(data)) or sys.exit("a broker has closed the connection")
    return data


def count_records(answer: bytes) -> int:
    """The records of an answer in which every partition has a record of 100 bytes, or is searched to its end."""
    at, found = 14, 0
    for _ in range(answer[13] - 1):
        _, error, is_complete, _, _, _, _, records = struct.unpack_from(">ih?qqqqB", answer, at)
        if error or not (is_complete or records > 1):
            raise SystemExit(f"a partition has error {error}, or its search is not complete")
        found += records - 1
        at += 41 + (records - 1) * 120
    return found


def produce(cluster: Cluster, topic: str, records: int) -> float:
    """The seconds of CPU that the brokers take for the records, until they are idle again."""
    def cpu() -> float:
        return float(sum(broker.cpu() for broker in cluster.brokers))

    def is_idle() -> bool:
        before = cpu()
        time.sleep(0.25)
        return cpu() - before < 0.035
    wait("the brokers are idle", is_idle)
    began = cpu()
    cluster.command(f"producer-perf-test --topic {topic} --num-records {records} --record-size 100 --throughput -1 "
                    f"--key-distribution range --record-key-range {records}")
    wait("the brokers are idle", is_idle)
    return cpu() - began


def create(cluster: Cluster, topic: str, is_indexed: bool) -> None:
    cluster.create(topic, f"--partitions {PARTITIONS} --config millrace.key.index={str(is_indexed).lower()}")


def measure_producing(cluster: Cluster, records: int) -> None:
    cpu = {False: 0.0, True: 0.0}
    for turn in range(TURNS):
        for is_indexed in (turn % 2 == 0, turn % 2 == 1):
            topic = f"figures-cpu-{turn}-{is_indexed}"
            create(cluster, topic, is_indexed)
            cpu[is_indexed] += produce(cluster, topic, records)
            cluster.delete(topic)
    without, with_index = (1e6 * cpu[is_indexed] / (TURNS * records) for is_indexed in (False, True))
    print(f"| broker CPU a record, without and with the index | {without:.2f} and {with_index:.2f} µs: {with_index / without - 1:+.0%} | +10 % |")


def measure_look_ups(cluster: Cluster, keys: int) -> None:
    topic = "figures-keys"
    create(cluster, topic, True)
    produce(cluster, topic, keys)
    files = Path(cluster.brokers[0].data).glob(f"{topic}-*/*.keyindex")
    print(f"| bytes of index a record | {sum(file.stat().st_size for file in files) / keys:.1f} | 12 |")
    asker, choices = Asker(cluster, topic), random.Random(1)
    for name, first, records in (("warm-up", 0, 1), ("a key that exists", 0, 1), ("an absent key", keys, 0)):
        results = [asker.look_up(str(first + choices.randrange(keys)).encode()) for _ in range(LOOK_UPS)]
        if any(found != records for _, found in results):
            raise SystemExit(f"a look-up of {name} has a wrong answer")
        times = sorted(1000 * seconds for seconds, _ in results)
        if name != "warm-up":
            print(f"| {name} among {keys:,}: p50, p99 | {times[len(times) // 2]:.2f}, {times[len(times) * 99 // 100]:.2f} ms | p99 2 ms |")
    cluster.delete(topic)


def main() -> None:
    keys = int(sys.argv[1]) if sys.argv[1:] else 10_000_000
    DEADLINE[0] = time.time() + 600
    with tempfile.TemporaryDirectory() as folder:
        try:
            cluster = Cluster(SYSTEMS["millrace"], folder)
            print("| figure | measured | goal |\n|---|--:|--:|", flush=True)
            measure_look_ups(cluster, keys)
            measure_producing(cluster, max(keys // 4, min(keys, 1_000_000)))
        finally:
            end_all()


main()
