"""Compares two binaries of Millrace more finely than runs in turn can on a noisy machine:

    tests/run figures compare-versions OLD NEW [--rounds 8] [--seconds 4] [--loads steady,flood-100b]

Each round starts a cluster of three of each binary and puts the same load on both at the same time, so
that both meet the same noise. OLD makes the load. Each line of JSON has NEW / OLD as the geometric mean of
the rounds, and twice its standard error. With one binary as both, it shows what chance alone does.
"""
import argparse, json, math, tempfile, time
from concurrent.futures import ThreadPoolExecutor
from statistics import mean, stdev
from typing import Any

from harness.cluster import SYSTEMS, Cluster, Node
from harness.cost import process_seconds
from processes import DEADLINE, end_all, run

FLOOD = "produce --linger-ms 5 --batch-size 262144"
LOADS = {
    "steady": "produce --throughput 1500",
    "end-to-end": "e2e --throughput 1000",
    "flood-100b": f"{FLOOD} --record-size 100",
    "flood-1k": FLOOD,
    "read": "consume",
}


def cpu(brokers: list[Node]) -> float:
    return sum(process_seconds(broker.process.pid) for broker in brokers)


def bench(client: str, brokers: list[Node], load: str) -> dict[str, Any]:
    warm_up = "" if load.startswith(LOADS["read"]) else "--warm-up 0"
    options = f"{load} {warm_up} -o json --quiet --bootstrap-server 127.0.0.1:{brokers[0].port}"
    return json.loads(run([client, "bench", *options.split()]))


def measure(client: str, brokers: list[Node], load: str, seconds: float) -> dict[str, float]:
    before = cpu(brokers)
    result = bench(client, brokers, f"{load} --duration {seconds}")
    figures = {"records": result["records"], "cpu_per_record": (cpu(brokers) - before) / result["records"],
               "memory": sum(broker.memory()[0] for broker in brokers)}
    return figures if load == LOADS["read"] else figures | {"p50": result["latency_ms"]["p50"]}


def one_round(args: argparse.Namespace, load: str, order: int) -> dict[str, float]:
    """The logarithms of the ratios. With an `order` of -1, NEW starts first."""
    DEADLINE[0] = time.time() + 60 + args.seconds
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(2) as pool:
        try:
            clusters = [Cluster(SYSTEMS["millrace"], f"{folder}/{index}", binary).brokers
                        for index, binary in enumerate([args.old, args.new][::order])]
            for brokers in clusters if load == LOADS["read"] else []:
                bench(args.old, brokers, f"{FLOOD} --records 100000")
            # The first pass creates the topic and warms up.
            for seconds in (0.5, args.seconds):
                old, new = list(pool.map(lambda brokers: measure(args.old, brokers, load, seconds), clusters))[::order]
            return {name: math.log(new[name] / old[name]) for name in old}
        finally:
            end_all()


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("old")
    parser.add_argument("new")
    parser.add_argument("--rounds", type=int, default=8, choices=range(2, 101))
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--loads", default=",".join(LOADS))
    args = parser.parse_args()
    for load in args.loads.split(","):
        rounds = [one_round(args, LOADS[load], (-1) ** number) for number in range(args.rounds)]
        line = {"load": load}
        for name in rounds[0]:
            values = [figures[name] for figures in rounds]
            line[name] = f"{math.exp(mean(values)):.3f} +- {2 * stdev(values) / math.sqrt(len(values)):.3f}"
        print(json.dumps(line), flush=True)


if __name__ == "__main__":
    main()
