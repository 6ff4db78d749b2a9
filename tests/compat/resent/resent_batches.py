"""Idempotent producers of Java, librdkafka and franz-go have to send batches again. None may fail or write twice.

    tests/run resent-batches [--system kafka] [--limit SECONDS] [FAULT ...]

A proxy between the producer and one broker brings a fault upon the fifth batch:

    lost        its answer and all later ones are withheld until the producer is silent; then the connection ends
    timed-out   it is appended, but answered with REQUEST_TIMED_OUT
    old         as `lost`, and it goes to the broker in six parts, so that what is sent again is
                older than the five batches that Kafka remembers

Without a fault, franz-go also purges its topic and begins its sequences again. None of its records may be dropped:

    purged-100  the purge comes after 100 records

`tests/run clients` sets up what this needs, and runs it.
"""
import argparse, collections, contextlib, os, socket, socketserver, struct, subprocess, sys, tempfile, threading, time

from processes import DEADLINE, TOP, end_all, run
from single_broker import BINARY, KIT, Broker

FAULTS = ["lost", "timed-out", "old"]
PURGES = ["purged-100"]
RECORDS = 300
PRODUCE = 0
REQUEST_TIMED_OUT = 7


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def read_varint(data, at):
    """An unsigned number, and the position behind it."""
    if data[at] < 128:
        return data[at], at + 1
    rest, end = read_varint(data, at + 1)
    return data[at] & 127 | rest << 7, end


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def sixths(batch):
    """Six batches with the records of an uncompressed batch, which has 6 to 63."""
    sequence, count = struct.unpack_from(">ii", batch, 53)
    start = 61
    for first, end in [(count * part // 6, count * (part + 1) // 6) for part in range(6)]:
        records = b""
        for index in range(end - first):
            doubled_length, attributes = read_varint(batch, start)
            _, offset_delta = read_varint(batch, attributes + 1)
            behind = attributes + doubled_length // 2
            records += batch[start:offset_delta] + bytes([2 * index]) + batch[offset_delta + 1:behind]
            start = behind
        checked = batch[21:23] + struct.pack(">i", end - first - 1) + batch[27:53]
        checked += struct.pack(">ii", sequence + first, end - first) + records
        yield struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def behind_partition(frame, topics, version):
    """The position behind the index of the only partition, in requests and answers of Produce 9 and later."""
    topic_bytes = 16 if version >= 13 else frame[topics + 1]
    return topics + 1 + topic_bytes + 1 + 4


def receive(stream):
    length = stream.read(4)
    if len(length) < 4:
        raise EOFError
    return stream.read(int.from_bytes(length, "big"))


def send(stream, frame):
    stream.write(struct.pack(">i", len(frame)) + frame)
    stream.flush()


class Proxy(socketserver.ThreadingTCPServer):
    daemon_threads = True
    broker_port: int

    def prepare(self, fault):
        self.fault = fault
        self.withheld = 0
        # The sequence of the batch that is split, and how often that batch came.
        self.split_at: bytes | None = None
        self.splits = 0
        # How often the broker has answered Produce with each error code.
        self.codes: collections.Counter[int] = collections.Counter()


class Relay(socketserver.StreamRequestHandler):
    """One connection through the proxy."""

    server: Proxy
    is_withholding = False

    def handle(self):
        with socket.create_connection(("127.0.0.1", self.server.broker_port)) as broker:
            with contextlib.suppress(EOFError, OSError), broker.makefile("rwb") as self.broker:
                while True:
                    request = receive(self.rfile)
                    is_produce = int.from_bytes(request[:2], "big") == PRODUCE
                    answer = self.produce(request) if is_produce else self.ask(request)
                    if self.is_withholding:
                        self.server.withheld += is_produce
                    else:
                        send(self.wfile, answer)

    def ask(self, request):
        send(self.broker, request)
        return receive(self.broker)

    def produce(self, request):
        _, version, _, client_id_bytes = struct.unpack_from(">hhih", request)
        records = behind_partition(request, 18 + client_id_bytes, version)
        length, start = read_varint(request, records)
        batch, rest = request[start:start + length - 1], request[start + length - 1:]
        sequence = batch[53:57]
        if self.server.fault == "old" and self.server.codes.total() == 4:
            self.server.split_at = sequence
        parts = sixths(batch) if sequence == self.server.split_at else [batch]
        self.server.splits += sequence == self.server.split_at
        answer, *_ = [self.ask(request[:records] + varint(len(part) + 1) + part + rest) for part in parts]
        code = behind_partition(answer, 5, version)
        self.server.codes[struct.unpack_from(">h", answer, code)[0]] += 1
        if self.server.codes.total() == 5 and self.server.fault in FAULTS:
            if self.server.fault == "timed-out":
                return answer[:code] + struct.pack(">hq", REQUEST_TIMED_OUT, -1) + answer[code + 10:]
            self.is_withholding = True
            self.connection.settimeout(1)
        return answer


def producers(folder):
    sources = TOP + "/tests/compat/resent"
    jars = run([KIT + "/fetch"]).strip() + "/*"
    run(["go", "build", "-buildvcs=false", "-o", folder + "/numbers", "."], cwd=sources)
    run(["javac", "-proc:none", "-cp", jars, "-d", folder, sources + "/Numbers.java"])
    return {"java": ["java", "-cp", f"{folder}:{jars}", "Numbers"],
            "librdkafka": [os.environ.get("MILLRACE_TEST_PYTHON", "python3"), sources + "/write_numbers.py"],
            "franz-go": [folder + "/numbers"]}


def problem(proxy, producer, topic, limit):
    """What went wrong with this producer, if anything."""
    server = f"127.0.0.1:{proxy.server_address[1]}"
    purge = proxy.fault.split("-")[1:] if proxy.fault in PURGES else []
    command = [*producer, server, topic, str(RECORDS), *purge]
    try:
        ended = subprocess.run(command, capture_output=True, text=True, timeout=limit)
    except subprocess.TimeoutExpired:
        return f"not done after {limit} s"
    if ended.returncode:
        return ended.stderr[-400:]
    read = run([BINARY, "consume", "--bootstrap-server", server, "--topic", topic, "--partition", "0",
                "--offset", "earliest", "--timeout-ms", "1500"], stderr=subprocess.DEVNULL).split()
    if list(map(int, read)) != list(range(RECORDS)):
        return f"the log has {len(read)} records, {len(set(read))} different ones, or another order"
    if proxy.fault == "old" and proxy.splits < 2:
        return "no batch that was sent again was older than the last five"
    return None


def main(folder):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("faults", nargs="*", metavar="FAULT", choices=[[], *FAULTS, *PURGES])
    parser.add_argument("--system", default="millrace", choices=["millrace", "kafka"])
    parser.add_argument("--limit", type=int, default=50)
    args = parser.parse_args()
    DEADLINE[0] = time.time() + 1000
    proxy = Proxy(("127.0.0.1", 0), Relay)
    advertised = {"advertised.listeners": f"PLAINTEXT://127.0.0.1:{proxy.server_address[1]}"}
    broker = Broker(args.system, folder + "/broker", advertised)
    proxy.broker_port = broker.port
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    broker.start()
    broker.wait_serving()
    failed = False
    for name, producer in producers(folder).items():
        for fault in args.faults or FAULTS + PURGES:
            if fault in PURGES and name != "franz-go":
                continue
            topic = f"{name}-{fault}"
            broker.create(topic, 1)
            proxy.prepare(fault)
            why = problem(proxy, producer, topic, args.limit)
            failed |= why is not None
            verdict = "ok" if why is None else f"FAILED: {why}"
            print(f"test {topic} ({proxy.withheld} withheld, codes {dict(proxy.codes)}) ... {verdict}", flush=True)
    return failed


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="millrace-resent-") as work:
        try:
            sys.exit(main(work))
        finally:
            end_all()
