#!/usr/bin/env python3
"""Measures one process of `millrace mirror` beside MirrorMaker 2, with the same records. MILLRACE_BIN should be a release build.

    tests/run mirrors beside-mm2 [--mb 2000] [--seconds 32] [--partitions 1000] [--idle 10000] [--only millrace]

Each copies --mb of records of 1,000 bytes in 12 partitions. Then each follows 5,000 records a second for --seconds. The lag is the time from a
producer's call at the source to a consumer of the copy. The first quarter of each load warms up. A figure is the median of the other three, with
their range. The CPU of a JVM's compilers is not counted.
The mirror alone also copies through a proxy that delays each request by 100 ms. Last, it promotes --partitions, and fails as many over,
after it has idled with --idle partitions.
Each cluster is one broker of Millrace that acknowledges from its page cache, so that most of the machine is left to the copy.
"""
import argparse, os, re, shutil, signal, statistics, subprocess, sys, time
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

from confluent_kafka import OFFSET_END, Consumer, TopicPartition  # type: ignore[import-not-found]

from mirrors import Mirror, in_folder, say
from processes import TOP, begin, free_port, left, until
from single_broker import BINARY, KIT, Broker
from slow_link import open_slow_link

sys.path.append(TOP + "/tests/figures")
from harness.cluster import Node
from harness.cost import compiler_seconds, process_seconds

TOPIC = "copied"
PARTITIONS = 12
RATE = 5000
ROUND_TRIP = 0.1
# The values of each figure.
Figures = dict[str, list[float]]


def start_broker(folder: Path) -> Broker:
    broker = Broker("millrace", str(folder), {"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0})
    broker.start()
    broker.wait_serving()
    return broker


def address(broker: Broker) -> str:
    return f"127.0.0.1:{broker.port}"


def produce(source: Broker, records: int, rate: int) -> subprocess.Popen:
    words = f"producer-perf-test --topic {TOPIC} --num-records {records} --record-size 1000 --throughput {rate}"
    return begin([BINARY, *words.split(), "--bootstrap-server", address(source)], stdout=subprocess.DEVNULL)


def start_mirror(folder: Path, source: Broker, target: Broker) -> subprocess.Popen:
    return Mirror(folder / "old.properties", address(source), address(target), f"topics={TOPIC}").start()


def start_mm2(folder: Path, source: Broker, target: Broker) -> subprocess.Popen:
    """It copies at least once, which is its cheaper mode, and with larger batches than by default."""
    factors = ["", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "offset.storage.", "status.storage.", "config.storage."]
    (folder / "mm2.properties").write_text("\n".join([
        "clusters=old,new", f"old.bootstrap.servers={address(source)}", f"new.bootstrap.servers={address(target)}", "old->new.enabled=true",
        f"topics={TOPIC}", "replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy", "sync.topic.acls.enabled=false",
        "old.consumer.isolation.level=read_committed", "new.producer.batch.size=262144", *(f"{name}replication.factor=1" for name in factors)]))
    command = [KIT + "/run-class", "org.apache.kafka.connect.mirror.MirrorMaker", str(folder / "mm2.properties"), "--clusters", "new"]
    with open(folder / "mm2.output", "w") as log:
        return begin(command, stdout=log, stderr=log, env=os.environ | Node.jvm)


def cpu(process: subprocess.Popen) -> float:
    return process_seconds(process.pid) - compiler_seconds(process.pid)


def ends(broker: Broker) -> str:
    return subprocess.check_output([BINARY, "get-offsets", "--topic", TOPIC, "--bootstrap-server", address(broker)], text=True)


def measure_copy(process: subprocess.Popen, source: Broker, target: Broker) -> Figures:
    total = source.log_bytes(TOPIC)
    marks = []
    # MirrorMaker makes other batches, so the sizes of the logs differ a little.
    for share in (0.25, 0.5, 0.75, 0.98):
        until("the copy goes on", lambda: target.log_bytes(TOPIC) >= total * share, left(), 0.05)
        marks.append((target.log_bytes(TOPIC), time.monotonic(), cpu(process)))
    parts = [[after - before for before, after in zip(*pair)] for pair in pairwise(marks)]
    assert all(size > 0 for size, _, _ in parts), "the copy was too quick to measure: raise --mb"
    until("all records are copied", lambda: ends(target) == ends(source))
    peak = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0]
    return {"copy, MB/s": [size / 1e6 / seconds for size, seconds, _ in parts], "CPU for a GB, s": [used * 1e9 / size for size, _, used in parts],
            "peak memory, MiB": [int(peak) / 1024]}


def measure_lag(process: subprocess.Popen, source: Broker, target: Broker, seconds: int) -> Figures:
    consumer = Consumer({"bootstrap.servers": address(target), "group.id": "lag", "enable.auto.commit": False, "enable.partition.eof": True})
    consumer.assign([TopicPartition(TOPIC, index, OFFSET_END) for index in range(PARTITIONS)])
    for _ in range(PARTITIONS):
        consumer.poll(left())
    used = cpu(process)
    began = time.monotonic()
    producer = produce(source, RATE * seconds, RATE)
    lags: list[float] = []
    while len(lags) < RATE * seconds:
        if (message := consumer.poll(left())) is not None and not message.error():
            lags.append(time.time() * 1000 - message.timestamp()[1])
    cores = (cpu(process) - used) / (time.monotonic() - began)
    assert producer.wait(left()) == 0
    consumer.close()
    count = len(lags) // 4
    parts = [sorted(lags[count * part:count * (part + 1)]) for part in (1, 2, 3)]
    ranks = {f"lag p{rank}, ms": [part[count * rank // 100] for part in parts] for rank in (50, 99)}
    return ranks | {"CPU while it follows, cores": [cores]}


def cell(values: list[float]) -> str:
    digits = 0 if min(values) >= 20 else 2
    spread = f" ({min(values):.{digits}f} to {max(values):.{digits}f})" if len(values) > 1 else ""
    return f"{statistics.median(values):.{digits}f}{spread}"


def measure_far(folder: Path, mb: int) -> None:
    source = filled_source(folder / "far-source", mb)
    target = start_broker(folder / "far")
    port = free_port()
    open_slow_link(port, source.port, ROUND_TRIP)
    source.end()
    with open(source.properties, "a") as file:
        file.write(f"advertised.listeners=PLAINTEXT://127.0.0.1:{port}\n")
    source.start()
    source.wait_serving()
    process = start_mirror(folder, source, target)
    say(f"with round trips of 100 ms it copies {cell(measure_copy(process, source, target)['copy, MB/s'])} MB/s")
    clear(process, source, target)


def filled_source(folder: Path, mb: int) -> Broker:
    source = start_broker(folder)
    source.create(TOPIC, PARTITIONS)
    assert produce(source, mb * 1000, -1).wait(left()) == 0
    os.sync()
    return source


def clear(process: subprocess.Popen, *brokers: Broker) -> None:
    process.kill()
    for broker in brokers:
        broker.end(signal.SIGKILL)
        shutil.rmtree(broker.data)


def timed(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def measure_many(folder: Path, partitions: int, idle: int) -> None:
    source = start_broker(folder / "many-source")
    target = start_broker(folder / "many")
    for topic in ("many-a", "many-b"):
        source.create(topic, partitions)
        words = f"producer-perf-test --topic {topic} --num-records {partitions * 2} --record-size 17000 --throughput -1"
        subprocess.run([BINARY, *words.split(), "--bootstrap-server", address(source)], stdout=subprocess.DEVNULL, check=True)
    for first in range(2 * partitions, idle, 100):
        source.create(f"many-empty-{first}", min(100, idle - first))
    mirror = Mirror(folder / "many.properties", address(source), address(target), "topics=many-.*")
    process = mirror.start()
    mirror.do("wait")
    until("all follow", lambda: all(row["status"] == "following" for row in mirror.do("describe")["topics"]), pause=1)
    used = cpu(process)
    time.sleep(10)
    say(f"{max(2 * partitions, idle)} idle partitions take {(cpu(process) - used) * 10:.1f} % of a core")
    say(f"promote takes {timed(lambda: mirror.do('promote', '--topic', 'many-a')):.1f} s for {partitions} partitions, with 5 s of quiet")
    say(f"failover takes {timed(lambda: mirror.do('failover', '--topic', 'many-b')):.1f} s for {partitions} partitions")


def main(folder: Path) -> None:
    copiers = {"millrace": start_mirror, "mm2": start_mm2}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=copiers)
    for option, default in {"mb": 2000, "seconds": 32, "partitions": 1000, "idle": 10000}.items():
        parser.add_argument(f"--{option}", type=int, default=default)
    sizes = parser.parse_args()
    columns = {}
    for name in [sizes.only] if sizes.only else copiers:
        # With one source for both, the second would also copy the small batches that the first has followed.
        source = filled_source(folder / f"{name}-source", sizes.mb)
        target = start_broker(folder / name)
        process = copiers[name](folder, source, target)
        columns[name] = measure_copy(process, source, target)
        os.sync()
        columns[name] |= measure_lag(process, source, target, sizes.seconds)
        clear(process, source, target)
    print("| |", " | ".join(columns), "|\n|---|" + "---|" * len(columns))
    for figure in next(iter(columns.values())):
        print(f"| {figure} |", " | ".join(cell(column[figure]) for column in columns.values()), "|", flush=True)
    if "millrace" in columns:
        measure_far(folder, sizes.mb // 2)
    if sizes.partitions:
        measure_many(folder, sizes.partitions, sizes.idle)


in_folder(main, 900)
