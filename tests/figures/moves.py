"""What a rebalance costs a librdkafka producer with a steady load. Needs root, FUSE and confluent-kafka.

    tests/run figures moves [--mebibytes 512] [--partitions 12] [--rate 1000] [--rounds 4] [--throttle RATE] [--local]

Three brokers have a topic of this size with three replicas, and a fourth broker joins. Each round measures the producer at
rest, and then while a job runs: a rebalance in odd rounds, and its rollback in even rounds. If the last round is even, it
drains the fourth broker. The producer writes records of 1 KiB to the partitions that move. The last row has the records of all
rounds. Without `--throttle`, the job has the default throttle. Each broker has an emulated network disk.
With `--local`, all brokers share the disk of the temporary folder.
"""
import argparse, subprocess, tempfile, time
from contextlib import ExitStack

from confluent_kafka import Producer  # type: ignore[import-not-found]
from harness import slow_disks
from processes import DEADLINE, Failed, begin, end_all
from scale_tools import WatchedCluster
from sick_broker import Wait, percentile, write
from single_broker import BINARY

TOPIC = "moved"
WARM_UP_SECONDS = 8
# About as long as a job. A shorter sample would miss the stalls that a shared machine has without any job.
REST_SECONDS = 25


def cells(waits: list[Wait]) -> str:
    return " / ".join(percentile(waits, percent) for percent in (50, 99, 100))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for option, default in {"mebibytes": 512, "partitions": 12, "rate": 1000, "rounds": 4}.items():
        parser.add_argument(f"--{option}", type=int, default=default)
    parser.add_argument("--throttle")
    parser.add_argument("--local", action="store_true")
    sizes = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        stack.enter_context(slow_disks.mounted([], 0 if sizes.local else 4))
        stack.callback(end_all)
        DEADLINE[0] = time.time() + 600 * sizes.rounds
        cluster = WatchedCluster(folder)
        cluster.create(TOPIC, f"--partitions {sizes.partitions} --replication-factor 3")
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        for number in range(2 * sizes.mebibytes):
            producer.produce(TOPIC, bytes(512 << 10), partition=number % sizes.partitions)
            if number % 32 == 31:
                producer.flush(60)
        cluster.add_broker()
        write(producer, TOPIC, WARM_UP_SECONDS, sizes)
        rebalance = ["rebalance", "--state-file", f"{folder}/rollback.json"]
        drain = ["broker", "drain", "4", "--stop-timeout", "0", "--state-file", f"{folder}/drain.json"]
        jobs = {"rebalance": rebalance, "rollback": [*rebalance, "--undo"], "drain": drain}
        options = ["--bootstrap-server", cluster.bootstrap, "--yes", *(["--throttle", sizes.throttle] if sizes.throttle else [])]
        print("| job | s | at rest: p50 / p99 / longest, ms | during the job |\n|---|---|---|---|")
        all_at_rest: list[Wait] = []
        all_during: list[Wait] = []
        for turn in range(1, sizes.rounds + 1):
            name = "rebalance" if turn % 2 else "drain" if turn == sizes.rounds else "rollback"
            at_rest = [wait for _ in range(REST_SECONDS) for wait in write(producer, TOPIC, 1, sizes)]
            began = time.monotonic()
            job = begin([BINARY, *jobs[name], *options], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            during: list[Wait] = []
            while job.poll() is None:
                during += write(producer, TOPIC, 1, sizes)
            if job.returncode:
                raise Failed(f"the {name} has failed")
            print(f"| {name} | {time.monotonic() - began:.0f} | {cells(at_rest)} | {cells(during)} |", flush=True)
            all_at_rest += at_rest
            all_during += during
        print(f"| all | | {cells(all_at_rest)} | {cells(all_during)} |")


if __name__ == "__main__":
    main()
