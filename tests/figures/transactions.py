"""Figures of transactions, ours and stock Kafka's of the same run, three brokers each:

    tests/run figures transactions [FIGURE ...]     both by default

    commits   one Java producer with default settings commits transactions of 1, 100 and 10,000
              records of 100 bytes, dealt in turn to 1 and 50 partitions. `commit` is the time of
              commitTransaction after a flush; `whole` is the time from beginTransaction on
    memory    what many ids with an open transaction add to the memory of all brokers. Millrace
              only, since the size of a JVM follows its heap settings

    --systems kafka,millrace   --durability fsync (or page-cache; the same for both systems)
    --warm-up 42 (seconds)   --seconds 7 (of each shape)   --ids 10000
    --limit 240 (seconds of one figure of one system)

Topics have three replicas, and two must be in sync. MILLRACE_BIN names the binary (default
target/dist/millrace). Kafka and the client are the kit of tests/compat/kit (Java 17). Each result
is one line of JSON. Brokers are ended and their data removed, whatever happens.
"""
import argparse, itertools, json, os, select, signal, socket, struct, subprocess, tempfile, time
from concurrent.futures import ThreadPoolExecutor

from processes import DEADLINE, TOP, Late, begin, end_all, left, run
from single_broker import BINARY, KIT, Broker, start_cluster

SHAPES = list(itertools.product((1, 100, 10_000), (1, 50)))
CLIENTS = 16
# Errors that say "not here" or "not yet".
RETRIABLE = {3, 6, 14, 15, 16, 19, 51}


def commits(brokers: list[Broker], args: argparse.Namespace) -> None:
    command = [KIT + "/run-class", TOP + "/tests/figures/TransactionFigures.java",
               f"127.0.0.1:{brokers[0].port}"]
    load = begin(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                 env=dict(os.environ, KAFKA_JVM_PERFORMANCE_OPTS="-XX:+UseSerialGC"))

    def measure(records: int, partitions: int, seconds: float) -> dict[str, float]:
        print(records, partitions, seconds, file=load.stdin, flush=True)
        if not select.select([load.stdout], [], [], left())[0]:
            raise Late
        if not (line := load.stdout.readline()):
            raise SystemExit("the producer failed")
        return dict(json.loads(line))

    for records, partitions in SHAPES:
        measure(records, partitions, args.warm_up / len(SHAPES))
    for records, partitions in SHAPES:
        before = sum(broker.cpu() for broker in brokers)
        figures = measure(records, partitions, args.seconds)
        used = sum(broker.cpu() for broker in brokers) - before
        tell(figure="commits", system=brokers[0].system, durability=args.durability,
             records=records, partitions=partitions, **figures,
             broker_cpu_ms_per_commit=round(used * 1000 / figures["commits"], 2))


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF


def transactional_batch(producer: bytes) -> bytes:
    """One empty record of this producer id and epoch."""
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqq10sii", 0x10, 0, now, now, producer, 0, 1) + b"\x0c\0\0\0\1\0\0"
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


class Client:
    """Opens transactions by plain requests: ten thousand producers do not fit in one JVM."""

    def __init__(self, brokers: list[Broker]) -> None:
        sockets = [socket.create_connection(("127.0.0.1", one.port), 30) for one in brokers]
        self.streams = itertools.cycle([one.makefile("rwb") for one in sockets])
        self.stream = next(self.streams)

    def ask(self, key: int, version: int, body: bytes, error_at: int) -> bytes:
        """Asks the brokers in turn until one answers without an error."""
        frame = struct.pack(">hhih", key, version, 0, -1) + body
        while True:
            left()
            self.stream.write(struct.pack(">i", len(frame)) + frame)
            self.stream.flush()
            answer = self.stream.read(int.from_bytes(self.stream.read(4), "big"))[4:]
            error = struct.unpack_from(">h", answer, error_at)[0]
            if not error:
                return answer
            if error not in RETRIABLE:
                raise SystemExit(f"API {key} answered with error {error}")
            self.stream = next(self.streams)

    def open_transactions(self, numbers: range) -> None:
        """FindCoordinator; then InitProducerId, AddPartitionsToTxn and Produce for each id."""
        self.ask(10, 1, text("any") + b"\1", 4)
        for number in numbers:
            name = text(f"transaction-figures-{number}")
            partition = struct.pack(">i", 1) + text("open") + struct.pack(">ii", 1, number % 50)
            producer = self.ask(22, 1, name + struct.pack(">i", 900_000), 4)[6:]
            self.ask(24, 1, name + producer + partition, -2)
            batch = transactional_batch(producer)
            records = partition + struct.pack(">i", len(batch)) + batch
            self.ask(0, 3, name + struct.pack(">hi", -1, 30_000) + records, len(partition))


def memory(brokers: list[Broker], args: argparse.Namespace) -> None:
    run([BINARY, "topics", "--bootstrap-server", f"127.0.0.1:{brokers[0].port}", "--create",
         "--topic", "open", "--partitions", "50"])
    before = sum(broker.memory()[0] for broker in brokers)
    clients = [Client(brokers) for _ in range(CLIENTS)]
    shares = [range(first, args.ids, CLIENTS) for first in range(CLIENTS)]
    with ThreadPoolExecutor(CLIENTS) as threads:
        list(threads.map(Client.open_transactions, clients, shares))
    after = sum(broker.memory()[0] for broker in brokers)
    tell(figure="memory", system=brokers[0].system, open_transactions=args.ids,
         before_mib=round(before, 1), added_mib=round(after - before, 1))


def tell(**figures: object) -> None:
    print(json.dumps(figures), flush=True)


FIGURES = {"commits": commits, "memory": memory}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figures", nargs="*", metavar="FIGURE", choices=[[], *FIGURES])
    parser.add_argument("--systems", default="kafka,millrace")
    parser.add_argument("--durability", default="fsync", choices=["fsync", "page-cache"])
    parser.add_argument("--warm-up", type=float, default=42)
    parser.add_argument("--seconds", type=float, default=7)
    parser.add_argument("--ids", type=int, default=10_000)
    parser.add_argument("--limit", type=int, default=240)
    args = parser.parse_args()
    if min(args.warm_up, args.seconds) <= 0:
        parser.error("--warm-up and --seconds must be above 0")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for name, system in itertools.product(args.figures or FIGURES, args.systems.split(",")):
        if (name, system) == ("memory", "kafka"):
            continue
        DEADLINE[0] = time.time() + args.limit
        with tempfile.TemporaryDirectory(prefix="millrace-figures-") as folder:
            try:
                FIGURES[name](start_cluster(system, folder, args.durability), args)
            except Late:
                raise SystemExit(f"{name} of {system}: not done after {args.limit} s") from None
            finally:
                end_all()


if __name__ == "__main__":
    main()
