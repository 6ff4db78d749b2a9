"""Figures of a log's life, ours and stock Kafka's of the same run, one broker each:

    tests/run figures log-life [FIGURE ...]     all of them by default

    compaction       MB/s and CPU of compacting a topic with 10 % live keys
    clean-start      time to serve after a clean stop, many partitions
    unclean-start    the same after SIGKILL, with much that was not flushed
    produce          p99 of producing alone, and while logs are compacted and deleted
    memory           what a broker takes while it compacts a large log, by the memory it is granted
    stopped-readers  what a broker takes while 12 and 1,000 consumers do not read their answers

    --systems kafka,millrace   --rounds 1   --gb 2 (unclean-start: 2.5 times that, memory: 5 times)
    --partitions 10000   --out DIR
    --hold CMD   a command that each measured phase runs under, such as one that keeps others quiet
    --limit SECONDS   of one figure of one system (600); what takes longer is ended, and told of

MILLRACE_BIN (default target/dist/millrace) also makes the load, for both. Kafka is the kit of
tests/compat/kit (fetch once; Java 17). Both acknowledge from the page cache. Data lie in --out
(default: a temporary directory) and are removed, and the brokers ended, whatever happens. Each
measured phase prints one line of JSON. It takes some 15 minutes and 12 GB of disk for both systems.
"""
import argparse, json, os, random, resource, shutil, signal, socket, string, struct, subprocess
import sys, tempfile, time

from processes import DEADLINE, Late, begin, end_all, left, run
from single_broker import BINARY, Broker, exchange


def keyed_lines(out, records, keys, size):
    """So many records over so many keys, in no order, as lines of KEY:VALUE."""
    chance = random.Random(7)
    letters = "".join(chance.choices(string.ascii_letters, k=1 << 20))
    for _ in range(0, records, 1000):
        left()
        lines = []
        for _ in range(1000):
            at = chance.randrange(len(letters) - size)
            lines.append(f"key-{chance.randrange(keys):09d}:{letters[at:at + size]}\n")
        out.write("".join(lines).encode())


def load_keyed(broker, topic, records, keys, size):
    what = [BINARY, "produce", "--topic", topic, "--bootstrap-server", f"127.0.0.1:{broker.port}",
            "--property", "parse.key=true", "--property", "key.separator=:",
            "--producer-property", "linger.ms=5", "--producer-property", "batch.size=65536"]
    feeding = begin(what, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    keyed_lines(feeding.stdin, records, keys, size)
    feeding.stdin.close()
    try:
        if feeding.wait(left()):
            raise SystemExit("the load failed")
    except subprocess.TimeoutExpired:
        raise Late from None


def bench(broker, topic, *options):
    what = [BINARY, "bench", "produce", "--bootstrap-server", f"127.0.0.1:{broker.port}",
            "--topic", topic, "--output", "json", "--quiet", *options]
    return json.loads(run(what))


def tell(**figures):
    shown = {key: round(v, 3) if isinstance(v, float) else v for key, v in figures.items()}
    print(json.dumps(shown), flush=True)


CLEANER = {"log.cleaner.backoff.ms": 100, "log.cleaner.threads": 1,
           "log.segment.delete.delay.ms": 0, "log.retention.check.interval.ms": 500,
           "log.initial.task.delay.ms": 500}


def load_to_compact(broker, topics, records):
    """Topics that are not compacted yet: so many records over a tenth of that many keys in each."""
    for topic in topics:
        broker.create(topic, 1, cleanup_policy="delete", segment_bytes=100 << 20,
                      min_cleanable_dirty_ratio=0.01, file_delete_delay_ms=0)
        load_keyed(broker, topic, records, records // 10, 1000)


class Compacting:
    """Compaction of a topic, from now on. The active segment is no part of it."""

    def __init__(self, broker, topic):
        self.broker, self.topic = broker, topic
        self.before = broker.segments(topic)
        self.active = max(base for _, base in self.before)
        self.bytes = self.closed(self.before)
        if not self.bytes:
            raise SystemExit("all of it is in the active segment: more --gb")

    def closed(self, segments):
        return sum(size for (_, base), size in segments.items() if base < self.active)

    def begin(self):
        self.broker.set(self.topic, "cleanup.policy", "compact")

    def is_done(self):
        return self.broker.cleaned(self.topic).get(0, -1) >= self.active

    def left(self):
        return self.closed(self.broker.segments(self.topic))


def compaction(system, folder, args):
    broker = Broker(system, folder, CLEANER)
    broker.start()
    broker.wait_serving()
    load_to_compact(broker, ["figures-keys"], int(args.gb * 1e6))
    time.sleep(3)
    with args.quiet():
        work = Compacting(broker, "figures-keys")
        cpu, began = broker.cpu(), time.time()
        work.begin()
        while not work.is_done():
            left()
            time.sleep(0.02)
        took, used = time.time() - began, broker.cpu() - cpu
    tell(figure="compaction", system=system, bytes=work.bytes, left=work.left(), seconds=took,
         mb_per_s=work.bytes / took / 1e6, cpu_seconds=used, cpu_ms_per_mb=used * 1e9 / work.bytes)
    broker.end()


def clean_start(system, folder, args):
    broker = Broker(system, folder, {})
    broker.start()
    broker.wait_serving()
    for n in range(args.partitions // 1000):
        broker.create(f"figures-{n}", 1000)
    broker.wait_serving(args.partitions)
    # A record in some of them; the others are what most partitions of a large cluster are.
    bench(broker, "figures-0", "--records", "20000", "--record-size", "100", "--warm-up", "0")
    broker.end()
    with args.quiet():
        broker.start()
        took = broker.wait_serving(args.partitions)
        used = broker.cpu()
    tell(figure="clean-start", system=system, partitions=args.partitions, seconds=took,
         cpu_seconds=used)
    broker.end()


def unclean_start(system, folder, args):
    # Nothing is flushed but what is asked for: all of it must be gone through.
    hour = 3_600_000
    broker = Broker(system, folder, {"log.flush.offset.checkpoint.interval.ms": hour})
    broker.start()
    broker.wait_serving()
    broker.create("figures-much", 12, segment_bytes=1 << 30)
    bench(broker, "figures-much", "--records", str(int(args.gb * 2.5e6)), "--record-size", "1000",
          "--warm-up", "0")
    time.sleep(5)
    size = broker.log_bytes("figures-much")
    broker.end(signal.SIGKILL)
    with args.quiet():
        broker.start()
        took = broker.wait_serving(12)
        used = broker.cpu()
    tell(figure="unclean-start", system=system, bytes=size, seconds=took, cpu_seconds=used,
         mb_per_s=size / took / 1e6)
    broker.end(signal.SIGKILL)


def produce(system, folder, args):
    broker = Broker(system, folder, CLEANER)
    broker.start()
    broker.wait_serving()
    topics = [f"figures-keys{n}" for n in range(3)]
    load_to_compact(broker, topics, int(args.gb * 1e6))
    broker.create("figures-old", 1, segment_bytes=10 << 20, file_delete_delay_ms=0)
    bench(broker, "figures-old", "--records", str(int(args.gb * 0.5e6)), "--record-size", "1000",
          "--warm-up", "0")
    broker.create("figures-paced", 12)
    time.sleep(3)
    paced = ["--throughput", "2000", "--record-size", "1024", "--warm-up", "3", "--duration"]
    with args.quiet():
        cpu = [broker.cpu()]
        alone = bench(broker, "figures-paced", *paced, "10")
        cpu.append(broker.cpu())
        works = [Compacting(broker, topic) for topic in topics]
        for work in works:
            work.begin()
        broker.set("figures-old", "retention.bytes", "1000000")
        during = bench(broker, "figures-paced", *paced, "10")
        cpu.append(broker.cpu())
        done = sum(work.is_done() for work in works)
    tell(figure="produce", system=system, alone=alone["latency_ms"], during=during["latency_ms"],
         ratio_p99=during["latency_ms"]["p99"] / alone["latency_ms"]["p99"],
         cpu_seconds={"alone": cpu[1] - cpu[0], "during": cpu[2] - cpu[1]},
         topics_compacted_meanwhile=f"{done} of {len(works)}",
         deleted_bytes=int(args.gb * 0.5e9) - broker.log_bytes("figures-old"))
    broker.end(signal.SIGKILL)


def memory(system, folder, args):
    for granted in (128 << 20, 8 << 20):
        place = f"{folder}/{granted >> 20}"
        broker = Broker(system, place, dict(CLEANER, **{"log.cleaner.dedupe.buffer.size": granted}))
        broker.start()
        broker.wait_serving()
        load_to_compact(broker, ["figures-keys"], int(args.gb * 5e6))
        time.sleep(10)
        before, _ = broker.memory()
        broker.forget_peak()
        with args.quiet():
            work, began = Compacting(broker, "figures-keys"), time.time()
            work.begin()
            while not work.is_done():
                left()
                time.sleep(0.1)
            took, (_, most) = time.time() - began, broker.memory()
        with open(place + "/output") as lines:
            passes = sum("compacted a log" in line for line in lines)
        tell(figure="memory", system=system, granted_mb=granted >> 20, bytes=work.bytes,
             left=work.left(), passes=passes, seconds=took, before_mb=before, most_mb=most)
        broker.end(signal.SIGKILL)
        shutil.rmtree(place)


def fetch_body(topic, partitions, partition_bytes):
    """Fetch 4 from the beginning, with a consumer's default of 50 MiB for the whole answer."""
    body = struct.pack(">iiiibih", -1, 500, 1, 50 << 20, 0, 1, len(topic)) + topic.encode()
    each = [struct.pack(">iqi", index, 0, partition_bytes) for index in range(partitions)]
    return body + struct.pack(">i", partitions) + b"".join(each)


def stopped_reader(port, body):
    """A connection that sends a Fetch request and never reads."""
    reader = socket.socket()
    # With the large packets of loopback, the kernel would take megabytes off the broker's hands.
    reader.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
    reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
    reader.connect(("127.0.0.1", port))
    frame = struct.pack(">hhih", 1, 4, 7, -1) + body
    reader.sendall(struct.pack(">i", len(frame)) + frame)
    return reader


def stopped_readers(system, folder, args):
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    for count, answer_mb in ((12, 50), (1000, 1)):
        broker = Broker(system, f"{folder}/{count}", {})
        broker.start()
        broker.wait_serving()
        broker.create("figures-read", 1)
        load_keyed(broker, "figures-read", 60_000, 1000, 1000)
        # After a restart no record is in the broker's memory.
        broker.end()
        broker.start()
        broker.wait_serving(1)
        body = fetch_body("figures-read", 1, answer_mb << 20)
        before, _ = broker.memory()
        broker.forget_peak()
        with args.quiet():
            readers = [stopped_reader(broker.port, body) for _ in range(count)]
            began = time.time()
            served = exchange(broker.port, 1, 4, False, fetch_body("figures-read", 1, 1 << 20))
            took = time.time() - began
            time.sleep(15)
            after, most = broker.memory()
        tell(figure="stopped-readers", system=system, readers=count, answer_mb=answer_mb,
             before_mb=before, most_mb=most, after_mb=after, next_reader_seconds=took,
             next_reader_bytes=len(served))
        for reader in readers:
            reader.close()
        broker.end(signal.SIGKILL)


class Quiet:
    """Runs a command beside the measured phase: it begins when the command says so, and ends it."""

    def __init__(self, command):
        self.command = command

    def __enter__(self):
        if self.command:
            script = "echo ready; cat > /dev/null"
            self.process = begin([*self.command.split(), "sh", "-c", script],
                                 stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            self.process.stdout.readline()

    def __exit__(self, *_):
        if self.command:
            self.process.stdin.close()
            self.process.wait()


FIGURES = {"compaction": compaction, "clean-start": clean_start,
           "unclean-start": unclean_start, "produce": produce, "memory": memory,
           "stopped-readers": stopped_readers}


def measure(name, system, folder, args):
    """One figure of one system; false if there is none."""
    DEADLINE[0] = time.time() + args.limit
    try:
        FIGURES[name](system, folder, args)
        return True
    except (Exception, SystemExit) as error:
        why = f"not done after {args.limit} s" if isinstance(error, Late) else repr(error)
        tell(figure=name, system=system, failed=why)
        return False
    finally:
        end_all()
        shutil.rmtree(folder, ignore_errors=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figures", nargs="*", metavar="FIGURE", choices=[[], *FIGURES])
    parser.add_argument("--systems", default="kafka,millrace")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--gb", type=float, default=2)
    parser.add_argument("--partitions", type=int, default=10_000)
    parser.add_argument("--out")
    parser.add_argument("--hold", default="")
    parser.add_argument("--limit", type=int, default=600)
    args = parser.parse_args()
    args.quiet = lambda: Quiet(args.hold)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    out = args.out or tempfile.mkdtemp(prefix="millrace-figures-")
    done = True
    try:
        for name in args.figures or FIGURES:
            for number in range(args.rounds):
                for system in args.systems.split(","):
                    done &= measure(name, system, f"{out}/{name}-{system}-{number}", args)
    finally:
        end_all()
        if not args.out:
            shutil.rmtree(out, ignore_errors=True)
    sys.exit(not done)


if __name__ == "__main__":
    main()
