"""How much state of clients a node holds, beside stock Kafka in a container of the same size.

    tests/run figures capacity [MIB ...]      by default 512 and 2048

Millrace is filled until it refuses. Kafka refuses nothing and would run out of heap, so its figure is an upper bound:
its heap, which is half of the container, less what it needs when idle, divided by the live heap of one item.
"""
import sys, tempfile, time
from pathlib import Path

from processes import DEADLINE, TOP, end_all, output_of

sys.path.insert(1, TOP + "/tests/honest")

import holdings
from small_node import SmallNode, running

# How a node is filled, and how many items show what one takes of Kafka's heap.
KINDS = {
    "transactional ids": (holdings.transactional_ids, 60_000),
    "groups with 50 offsets": (holdings.groups(50), 5000),
    "groups with one offset": (holdings.groups(1), 30_000),
    "producers on 50 partitions": (holdings.producers, 4000),
}


def live_heap(node: SmallNode) -> int:
    """The histogram begins with a full collection, and ends with the sum of the bytes."""
    return int(output_of("jcmd", str(node.process.pid), "GC.class_histogram").split()[-1])


def heap_of_kafka() -> tuple[int, dict[str, float]]:
    """The bytes of an idle broker, and of one item of each kind."""
    with tempfile.TemporaryDirectory() as folder, running(SmallNode(Path(folder), memory_mib=2048, is_stock=True)) as node:
        holdings.prepare(node)
        idle = before = live_heap(node)
        sizes = {}
        for kind, (fill, count) in KINDS.items():
            assert fill(node, count) == count
            after = live_heap(node)
            sizes[kind], before = (after - before) / count, after
        return idle, sizes


def main() -> None:
    DEADLINE[0] = time.time() + 3600
    idle, sizes = heap_of_kafka()
    print(f"Kafka's heap holds {idle >> 20} MiB when idle\n")
    print("| MiB | state | Millrace | its peak in MiB | Kafka at most | ratio |\n|---|---|---|---|---|---|")
    for mib in map(int, sys.argv[1:] or ["512", "2048"]):
        for kind, (fill, _) in KINDS.items():
            with tempfile.TemporaryDirectory() as folder, running(SmallNode(Path(folder), memory_mib=mib, is_stock=False)) as node:
                holdings.prepare(node)
                held, bound = fill(node, 10**9), ((mib << 19) - idle) / sizes[kind]
                print(f"| {mib} | {kind} | {held:,} | {node.memory()[1]:.0f} | {bound:,.0f} | {held / bound:.2f} |", flush=True)


try:
    main()
finally:
    end_all()
