"""What replicating records costs at the least on this machine, and what Millrace takes beyond that.

    tests/run figures floor [--seconds 5] [--rounds 3] [--folder DIR]

Three bare brokers (tests/figures/bare_broker) and three of Millrace take the same loads in turn, at both durabilities.
A bare broker only passes requests on and appends them to a file. The figures are medians of the rounds. The CPU is
that of all three brokers.
"""
import argparse, json, os, socket, tempfile, time
from collections import defaultdict
from itertools import product
from statistics import median

from harness.cluster import SYSTEMS, Cluster, wait
from harness.cost import process_seconds
from processes import DEADLINE, TOP, begin, end_all, free_port, output_of
from single_broker import BINARY

LOADS = {
    "300 records/s": "--throughput 300",
    "5,000 records/s": "--throughput 5000",
    "flood": "--producers 2 --linger-ms 5 --batch-size 262144",
}
DURABILITIES = {"page-cache": SYSTEMS["millrace-page-cache"], "fsync": SYSTEMS["millrace"]}
FIGURES = ["CPU a record, µs", "p50, ms", "p99, ms"]

# The address of a cluster, and the ids of its processes.
Brokers = tuple[str, list[int]]


def start_bare(program: str, durability: str, folder: str) -> Brokers:
    ports = [free_port() for _ in range(3)]
    pids = [begin([program, str(node), folder, durability, *map(str, ports)]).pid for node in (1, 2, 3)]
    wait("the bare brokers listen", lambda: all(map(listens, ports)))
    return f"127.0.0.1:{ports[0]}", pids


def start_millrace(durability: str, folder: str) -> Brokers:
    cluster = Cluster(DURABILITIES[durability], folder)
    return cluster.bootstrap, [broker.process.pid for broker in cluster.brokers]


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def produce(bootstrap: str, load: str, seconds: float) -> dict:
    options = f"{load} --replication-factor 3 --duration {seconds} --warm-up 0 -o json --quiet"
    return json.loads(output_of(BINARY, "bench", "produce", "--bootstrap-server", bootstrap, *options.split()))


def measure(brokers: Brokers, load: str, seconds: float) -> list[float]:
    """The figures of one load, after a second of it that does not count."""
    bootstrap, pids = brokers
    produce(bootstrap, load, 1)
    os.sync()
    before = sum(map(process_seconds, pids))
    result = produce(bootstrap, load, seconds)
    cpu = sum(map(process_seconds, pids)) - before
    return [cpu / result["records"] * 1e6, result["latency_ms"]["p50"], result["latency_ms"]["p99"]]


def one_turn(bare_program: str | None, durability: str, options: argparse.Namespace) -> dict[str, list[float]]:
    """The figures of each load on a new cluster: of bare brokers, or without their program of Millrace."""
    DEADLINE[0] = time.time() + 120
    with tempfile.TemporaryDirectory(prefix="millrace-floor-", dir=options.folder) as folder:
        try:
            brokers = start_bare(bare_program, durability, folder) if bare_program else start_millrace(durability, folder)
            return {name: measure(brokers, load, options.seconds) for name, load in LOADS.items()}
        finally:
            end_all()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--folder")
    options = parser.parse_args()
    rounds: dict[tuple[str, str, bool], list[list[float]]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as folder:
        program = f"{folder}/bare-broker"
        output_of("rustc", "--edition", "2024", "-O", f"{TOP}/tests/figures/bare_broker/main.rs", "-o", program)
        for _, durability, is_bare in product(range(options.rounds), DURABILITIES, (True, False)):
            for load, figures in one_turn(program if is_bare else None, durability, options).items():
                rounds[durability, load, is_bare].append(figures)
    print("| durability | load | figure | bare | Millrace | ratio |\n|---|---|---|---|---|---|")
    for durability, load, (index, figure) in product(DURABILITIES, LOADS, enumerate(FIGURES)):
        bare, millrace = (median(figures[index] for figures in rounds[durability, load, is_bare]) for is_bare in (True, False))
        print(f"| {durability} | {load} | {figure} | {bare:,.2f} | {millrace:,.2f} | {millrace / bare:.2f} |")


if __name__ == "__main__":
    main()
