"""An application of one client library: a driver's process, and all that it has reported.

A driver starts as `DRIVER CLIENT BROKERS TOPIC GROUP OPTION`. It has one producer and one consumer, with the
library's defaults, except that the consumer starts at the earliest offset. OPTION changes one thing more:

    defaults, acks-all, read-committed, create-topic (the producer may create its topic);
    for Java, librdkafka and franz-go also idempotent, and transactional (a transaction for each record)

On standard input it gets `consume`, which starts the consumer, or a number to send as key and value. It prints:

    ready                               the producer exists
    acknowledged NUMBER, failed NUMBER WHY
    received PARTITION OFFSET START     START is the first eight bytes of the value, in hexadecimal
    error WHY                           the library has handed the consumer an error
    joined                              the consumer has got an assignment
    metadata                            kafka-go only: a broker has answered the producer's request for Metadata
"""
import contextlib, dataclasses, os, shutil, subprocess, sys, threading, time

from processes import begin, run
from single_broker import KIT

DRIVERS = os.path.dirname(os.path.realpath(__file__)) + "/drivers"
CACHE = os.environ.get("MILLRACE_TEST_CACHE", os.path.expanduser("~/.cache/millrace-tests"))
CLIENTS = ["java", "librdkafka", "franz-go", "sarama", "kafka-go", "kafkajs", "kafka-python-2.0", "kafka-python",
           "aiokafka"]
RECORDS_PER_SECOND = 25
PARTITIONS = 3


def build_drivers() -> dict[str, list[str]]:
    """The command of each client."""
    built = CACHE + "/matrix-drivers"
    os.makedirs(built, exist_ok=True)
    libraries = run([KIT + "/fetch"]).strip()
    jars = [f"{libraries}/{name}" for name in os.listdir(libraries) if name.startswith(("kafka-clients-", "slf4j-api-"))]
    classes = ":".join([built, *jars])
    quick_start = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx128m"]
    run(["javac", *("-J" + option for option in quick_start), "-proc:none", "-cp", classes, "-d", built,
         DRIVERS + "/Driver.java"])
    run(["go", "build", "-buildvcs=false", "-o", built + "/go-driver", "."], cwd=DRIVERS + "/go")
    for name in ("package.json", "driver.js"):
        shutil.copy(f"{DRIVERS}/{name}", built)
    run(["npm", "install", "--prefix", built, "--prefer-offline", "--ignore-scripts", "--no-package-lock", "--no-audit",
         "--no-fund", "--loglevel", "error"])
    python_driver = DRIVERS + "/python_driver.py"
    return {"java": ["java", *quick_start, "-cp", classes, "Driver"],
            "kafkajs": ["node", built + "/driver.js"],
            "kafka-python-2.0": [CACHE + "/matrix-old-venv/bin/python", python_driver],
            **dict.fromkeys(["franz-go", "sarama", "kafka-go"], [built + "/go-driver"]),
            **dict.fromkeys(["librdkafka", "kafka-python", "aiokafka"], [sys.executable, python_driver])}


@dataclasses.dataclass
class Sent:
    """A record that the producer was given. Times are those of `time.monotonic`."""

    at: float
    answered_at: float = float("inf")
    is_acknowledged: bool = False
    failure: str | None = None


@dataclasses.dataclass
class Received:
    """A record that the consumer was given. A value that is no number has the number -1."""

    at: float
    partition: int
    offset: int
    number: int


@dataclasses.dataclass
class Report:
    """What one application saw in one scenario."""

    client: str
    # By number.
    sent: list[Sent] = dataclasses.field(default_factory=list)
    # The records that were in the topic before, and that a consumer must get.
    history: set[int] = dataclasses.field(default_factory=set)
    received: list[Received] = dataclasses.field(default_factory=list)
    # Of the consumer, each with its time.
    errors: list[tuple[float, str]] = dataclasses.field(default_factory=list)
    joins: int = 0
    # When the producer of kafka-go got Metadata.
    refreshes: list[float] = dataclasses.field(default_factory=list)


class Application:
    """A running driver. Its lines, with their times, and its library's log are kept in `folder`."""

    def __init__(self, client: str, command: list[str], topic: str, group: str, folder: str) -> None:
        self.topic = topic
        self.group = group
        self.report = Report(client)
        self.is_ready = False
        # Whether a wait for it has ended in vain. Later waits pass it over.
        self.is_stuck = False
        self.numbers_received: set[int] = set()
        self.highest_received = dict.fromkeys(range(PARTITIONS), -1)
        self.is_sending = False
        self.is_ending = False
        with open(f"{folder}/{client}.log", "w") as log:
            self.process = begin(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0,
                                 start_new_session=True)
        self.listener = threading.Thread(target=self.listen, args=[f"{folder}/{client}.lines"], daemon=True)
        self.listener.start()
        self.sender = threading.Thread(target=self.send, daemon=True)

    def tell(self, line: str) -> None:
        with contextlib.suppress(BrokenPipeError):
            os.write(self.process.stdin.fileno(), line.encode() + b"\n")

    def has_caught_up(self, count: int) -> bool:
        """Whether the history is received, and each of the first `count` records has failed, is received, or is lost.

        A record is lost if every partition has delivered a record that was sent after its acknowledgement.
        """
        records = self.report.sent[:count]
        passed = min(self.highest_received.values())
        passed_at = self.report.sent[passed].at if passed >= 0 else 0
        return len(records) == count and self.report.history <= self.numbers_received and all(
            sent.failure is not None or sent.answered_at < passed_at
            or (sent.is_acknowledged and number in self.numbers_received)
            for number, sent in enumerate(records))

    def start_sending(self) -> None:
        self.is_sending = True
        self.sender.start()

    def stop_sending(self) -> None:
        if self.is_sending:
            self.is_sending = False
            self.sender.join()

    def end(self) -> None:
        self.is_ending = True
        self.process.kill()
        self.process.wait()
        self.stop_sending()
        self.listener.join()

    def send(self) -> None:
        while self.is_sending:
            self.report.sent.append(Sent(time.monotonic()))
            self.tell(f"{len(self.report.sent) - 1:08}")
            time.sleep(1 / RECORDS_PER_SECOND)

    def listen(self, path: str) -> None:
        with open(path, "w") as copy, open(self.process.stdout.fileno(), errors="replace", closefd=False) as lines:
            for line in lines:
                now = time.monotonic()
                copy.write(f"{now:.3f} {line}")
                if line.endswith("\n"):
                    self.note(now, *line.strip().split(" ", 1))
        if not self.is_ending:
            self.report.errors.append((time.monotonic(), "the process has ended"))

    def note(self, now: float, event: str, rest: str = "") -> None:
        if event == "ready":
            self.is_ready = True
        elif event == "joined":
            self.report.joins += 1
        elif event == "metadata":
            self.report.refreshes.append(now)
        elif event == "error":
            self.report.errors.append((now, rest))
        elif event in ("acknowledged", "failed"):
            number, _, why = rest.partition(" ")
            sent = self.report.sent[int(number)]
            sent.answered_at = now
            sent.is_acknowledged = event == "acknowledged"
            sent.failure = why if event == "failed" else None
        elif event == "received":
            partition, offset, start = rest.split(" ")
            digits = bytes.fromhex(start)
            record = Received(now, int(partition), int(offset), int(digits) if digits.isdigit() else -1)
            self.report.received.append(record)
            self.numbers_received.add(record.number)
            if record.number < len(self.report.sent):
                self.highest_received[record.partition] = max(self.highest_received[record.partition], record.number)
