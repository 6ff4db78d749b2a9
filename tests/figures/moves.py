"""What a rebalance costs a librdkafka producer with a steady load. Needs root, FUSE and confluent-kafka.

    tests/run figures moves [--mebibytes 512] [--partitions 12] [--rate 1000] [--rounds 3] [--throttle RATE] [--local]

Three brokers have a topic of this size with three replicas, and a fourth broker joins. Each round measures the producer at
rest, and then while a job runs: a rebalance in odd rounds, and its rollback in even rounds. The producer writes records of
1 KiB to the partitions that move. Without `--throttle`, the job has the default throttle. Each broker has an emulated
network disk. With `--local`, all brokers share the disk of the temporary folder.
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
REST_SECONDS = 8


def cells(waits: list[Wait]) -> str:
    return " / ".join(percentile(waits, percent) for percent in (50, 99, 100))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for option, default in {"mebibytes": 512, "partitions": 12, "rate": 1000, "rounds": 3}.items():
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
        write(producer, TOPIC, REST_SECONDS, sizes)
        command = [BINARY, "rebalance", "--bootstrap-server", cluster.bootstrap, "--yes", "--state-file", f"{folder}/rollback.json"]
        command += ["--throttle", sizes.throttle] if sizes.throttle else []
        print("| job | s | at rest: p50 / p99 / longest, ms | during the job |\n|---|---|---|---|")
        for turn in range(sizes.rounds):
            at_rest = write(producer, TOPIC, REST_SECONDS, sizes)
            began = time.monotonic()
            job = begin([*command, *["--undo"] * (turn % 2)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            during: list[Wait] = []
            while job.poll() is None:
                during += write(producer, TOPIC, 1, sizes)
            if job.returncode:
                raise Failed("the job has failed")
            name = "rollback" if turn % 2 else "rebalance"
            print(f"| {name} | {time.monotonic() - began:.0f} | {cells(at_rest)} | {cells(during)} |", flush=True)


if __name__ == "__main__":
    main()
