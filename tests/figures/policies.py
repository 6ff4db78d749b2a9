"""What topic policies add to the creation of many topics:

    tests/run figures policies [--topics 100000] [--policies 100] [--rounds 4]

Each round creates the topics on a new cluster of three without policies, and on another with them, in alternating order.
The policies have the rules of the manual's example. With `teams`, each has its own prefix, and one covers the topics.
With `all`, each of them covers every topic, which is the worst case.
"""
import argparse, json, tempfile, time
from statistics import median

from harness.cluster import SYSTEMS, Cluster
from processes import DEADLINE, end_all, output_of

RULES = ("--min-replicas 3 --max-partitions 50 --max-total-partitions 10000000 --max retention.ms=30d "
         "--min min.insync.replicas=2 --require millrace.durability=fsync --protect")


def seconds_to_create(topics: int, prefixes: list[str]) -> float:
    DEADLINE[0] = time.time() + 600
    with tempfile.TemporaryDirectory() as folder:
        try:
            cluster = Cluster(SYSTEMS["millrace"], folder)

            def command(words: str) -> str:
                return output_of(cluster.binary, *words.split(), "--bootstrap-server", cluster.bootstrap)

            for number, prefix in enumerate(prefixes):
                command(f"policies set policy-{number} --prefix {prefix} {RULES}")
            result = command(f"bench scale --topics {topics} --prefix team0. --steps create --quiet -o json")
            return float(json.loads(result)["seconds"])
        finally:
            end_all()


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--topics", type=int, default=100_000)
    parser.add_argument("--policies", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=4)
    args = parser.parse_args()
    cases = {"none": [], "teams": [f"team{number}." for number in range(args.policies)], "all": ["team"] * args.policies}
    times: dict[str, list[float]] = {name: [] for name in cases}
    for number in range(args.rounds):
        for name in list(cases)[::(-1) ** number]:
            times[name].append(round(seconds_to_create(args.topics, cases[name]), 2))
    for name, seconds in times.items():
        print(json.dumps({"policies": name, "seconds": seconds, "ratio": round(median(seconds) / median(times["none"]), 3)}))


if __name__ == "__main__":
    main()
