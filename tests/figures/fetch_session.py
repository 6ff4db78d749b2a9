"""What one record costs a broker whose consumer has a fetch session of few or of many partitions.

    tests/run figures fetch-session [PARTITIONS ...] [--seconds 30]

One broker has a topic of each size. In turn, a consumer follows all partitions of one topic, while the first partition
gets one record a second. The figure is the broker's CPU in that time, beside its CPU without clients.
"""
import argparse, socket, struct, tempfile, threading, time
from pathlib import Path

from harness.cluster import SYSTEMS, Cluster, Node
from harness.wire import FETCH, PRODUCE, array, frame, one_record, text
from processes import DEADLINE, Failed, end_all
from single_broker import Answer

# The first version with sessions.
FETCH_VERSION = 7
WAIT_MS = 500


class OneBroker(Cluster):
    size = 1


class Connection:
    """Requests to one broker, one at a time."""

    def __init__(self, broker: Node) -> None:
        self.socket = socket.create_connection(("127.0.0.1", broker.port), 30)
        self.answers = self.socket.makefile("rb")

    def ask(self, key: int, version: int, body: bytes) -> Answer:
        self.socket.sendall(frame(key, version, body))
        size, _ = struct.unpack(">ii", self.answers.read(8))
        return Answer(self.answers.read(size - 4))


class Consumer:
    """A fetch session of all partitions of a topic."""

    def __init__(self, broker: Node, topic: str, partitions: int) -> None:
        self.connection = Connection(broker)
        self.topic = topic
        self.session = 0
        self.epoch = 0
        self.records = 0
        # The offsets that the next request names.
        self.changed = dict.fromkeys(range(partitions), 0)

    def poll(self) -> None:
        named = [struct.pack(">iqqi", index, offset, -1, 1 << 20) for index, offset in self.changed.items()]
        head = struct.pack(">iiiibii", -1, WAIT_MS, 1, 1 << 20, 0, self.session, self.epoch)
        topics = array([text(self.topic) + array(named)] if named else [])
        answer = self.connection.ask(FETCH, FETCH_VERSION, head + topics + array([]))
        _, error, self.session = answer.take("i"), answer.take("h"), answer.take("i")
        if error or not self.session:
            raise Failed(f"the broker keeps no session: error {error}")
        self.epoch += 1
        self.changed = {}
        for _ in answer.items():
            answer.text()
            for _ in answer.items():
                self.read_partition(answer)

    def read_partition(self, answer: Answer) -> None:
        index, error, end = answer.take("i"), answer.take("h"), answer.take("q")
        if error:
            raise Failed(f"partition {index} has error {error}")
        answer.rest.read(16)
        answer.rest.read(16 * len(answer.items()))
        if answer.rest.read(max(answer.take("i"), 0)):
            self.changed[index] = self.records = end


def cpu_ms(broker: Node) -> float:
    """The CPU of the broker's threads, more exactly than in ticks."""
    threads = Path(f"/proc/{broker.process.pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e6


def produce(broker: Node, topic: str, records: int) -> None:
    connection = Connection(broker)
    partitions = array([struct.pack(">i", 0) + one_record()])
    for _ in range(records):
        time.sleep(1)
        connection.ask(PRODUCE, 3, text(None) + struct.pack(">hi", -1, 30_000) + array([text(topic) + partitions]))


def follow(broker: Node, topic: str, partitions: int, seconds: int) -> float:
    """Milliseconds of the broker's CPU for each second."""
    consumer = Consumer(broker, topic, partitions)
    # The first record makes the partition's files.
    threading.Thread(target=produce, args=(broker, topic, seconds + 1), daemon=True).start()
    while not consumer.records:
        consumer.poll()
    before = cpu_ms(broker)
    while consumer.records <= seconds:
        consumer.poll()
    return (cpu_ms(broker) - before) / seconds


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("sizes", type=int, nargs="*", default=[10, 3_000])
    parser.add_argument("--seconds", type=int, default=30)
    options = parser.parse_args()
    DEADLINE[0] = time.time() + 60 + (len(options.sizes) + 1) * (options.seconds + 10)
    with tempfile.TemporaryDirectory(prefix="millrace-session-") as folder:
        try:
            cluster = OneBroker(SYSTEMS["millrace-page-cache"], folder)
            broker = cluster.brokers[0]
            for size in options.sizes:
                cluster.create(f"session-{size}", f"--partitions {size}")
            print("| partitions of the session | broker CPU, ms a second |\n|---|---|")
            for size in options.sizes:
                print(f"| {size:,} | {follow(broker, f'session-{size}', size, options.seconds):.2f} |", flush=True)
            before = cpu_ms(broker)
            time.sleep(options.seconds)
            print(f"| no clients | {(cpu_ms(broker) - before) / options.seconds:.2f} |")
        finally:
            end_all()


main()
