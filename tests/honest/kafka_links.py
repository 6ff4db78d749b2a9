"""Users of Kafka's protocol who move much data, or move it slowly."""
import struct, threading, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import holdings, wire
from small_node import Case, SmallNode, running
from wire import Wire

# A link of 64 kbit/s.
BYTES_PER_SECOND = 8000


def senders_on_thin_links(folder: Path) -> str:
    """Together they exceed the memory for requests. They are slow for three of the node's checks, and then finish."""
    count, quick, slow_seconds = 80, 500_000, 16
    request = wire.produce_request("uploads", [0], wire.batch(wire.record(0, bytes(900_000)), 1), timeout_ms=60_000)

    def send(client: Wire) -> int:
        client.socket.settimeout(120)
        client.socket.sendall(request[:quick])
        for second in range(slow_seconds):
            time.sleep(1)
            client.socket.sendall(request[quick + second * BYTES_PER_SECOND:][:BYTES_PER_SECOND])
        return wire.first_error(client.call(request[quick + slow_seconds * BYTES_PER_SECOND:]))

    with running(SmallNode(folder)) as node, holdings.connections(node, count) as clients, ThreadPoolExecutor(count) as threads:
        node.create("uploads", 1)
        assert set(threads.map(send, clients)) == {0}
    return f"{count} requests of 900 kB"


def readers_on_thin_links(folder: Path) -> str:
    """Their answers exceed the memory for records. They are slow for longer than a stalled reader may hold memory, beside a quick one."""
    count, batches, slow_seconds = 20, 9, 45
    one = wire.batch(wire.record(0, bytes(900_000)), 1)
    fetch = wire.fetch_request("backlog", [0], 0, opens_session=False)

    def read(client: Wire) -> bool:
        (size,) = struct.unpack(">i", wire.read_exactly(client.socket, 4))
        answer = b""
        for _ in range(slow_seconds):
            time.sleep(1)
            answer += wire.read_exactly(client.socket, BYTES_PER_SECOND)
        return one[16:] in answer + wire.read_exactly(client.socket, size - len(answer))

    with running(SmallNode(folder)) as node, ThreadPoolExecutor(count) as threads:
        node.create("backlog", 1)
        assert not any(Wire(node.port).call_all([wire.produce_request("backlog", [0], one, timeout_ms=30_000)] * batches))
        with holdings.connections(node, count) as clients:
            readers = []
            for client in clients:
                client.socket.sendall(fetch)
                readers.append(threads.submit(read, client))
                # Each begins when the node has had time to free the memory of the one before.
                time.sleep(0.3)
            assert len(node.tool(f"consume --topic backlog --partition 0 --offset earliest --max-messages {batches}")) > batches * 900_000
            assert not all(reader.done() for reader in readers), "the quick reader waited for the slow ones"
            assert all(reader.result() for reader in readers)
    return f"{count} answers of up to 8 MB"


def a_record_larger_than_the_memory_for_requests(folder: Path) -> str:
    size, limit = 55_000_000, 60_000_000
    with running(SmallNode(folder, {"message.max.bytes": limit})) as node:
        node.create("films", 1)
        node.tool(f"produce --topic films --command-property max.request.size={limit} --command-property buffer.memory={2 * limit}", "x" * size + "\n")
        assert len(node.tool("consume --topic films --partition 0 --offset earliest --max-messages 1")) == size + 1
    return "a record of 55 MB"


def batches_that_compress_well(folder: Path) -> str:
    request = wire.produce_request("dense", [0], wire.dense_batch(), timeout_ms=60_000)
    with running(SmallNode(folder)) as node:
        node.create("dense", 1)
        with holdings.connections(node, 60, request) as clients:
            assert {wire.first_error(client.receive()) for client in clients} == {0}
    return "60 batches of 10 MB at once"


def large_batches_share_a_quota_with_small_ones(folder: Path) -> str:
    with running(SmallNode(folder)) as node:
        writer = Wire(node.port)
        for topic, size, count in ("large", 300_000, 3), ("small", 10_000, 1000):
            node.create(topic, 1)
            request = wire.produce_request(topic, [0], wire.batch(wire.record(0, bytes(size)), 1), timeout_ms=30_000)
            assert not any(error for _ in range(count) for error in writer.call_all([request]))
        node.tool("configs --alter --entity-type clients --entity-default --add-config consumer_byte_rate=100000")
        must_end = threading.Event()
        # It asks for one batch at a time.
        small_fetch = wire.fetch_request("small", [0], 0, opens_session=False).replace(struct.pack(">i", 50 << 20), struct.pack(">i", 15_000))

        def read_small() -> None:
            client = Wire(node.port)
            while not must_end.is_set():
                client.call(small_fetch)

        with ThreadPoolExecutor(1) as threads:
            small = threads.submit(read_small)
            try:
                # Both use the client id of `wire`, and so share its quota.
                node.tool("consume --topic large --partition 0 --offset earliest --max-messages 3 --command-property client.id=crowd")
            finally:
                must_end.set()
            small.result()
    return "3 batches of 300 kB"


def many_partitions_and_clients_with_few_files(folder: Path) -> str:
    partitions, count = 400, 250
    node = SmallNode(folder)
    node.launcher = ("prlimit", "--nofile=1024")
    one = wire.batch(wire.record(0, bytes(20_000)), 1)
    with running(node):
        node.create("wide", partitions)
        assert Wire(node.port).call_all([wire.produce_request("wide", range(partitions), one, timeout_ms=30_000)]) == [0]
        with holdings.connections(node, count) as clients:
            for number, client in enumerate(clients):
                client.socket.sendall(wire.fetch_request("wide", range(number, partitions, count), 30_000, opens_session=False))
            assert sum(client.receive().rest.read().count(one[16:]) for client in clients) == partitions
    return f"{partitions} partitions and {count} consumers with 1024 files"


CASES: list[Case] = [
    readers_on_thin_links, senders_on_thin_links, large_batches_share_a_quota_with_small_ones,
    a_record_larger_than_the_memory_for_requests, batches_that_compress_well, many_partitions_and_clients_with_few_files]
