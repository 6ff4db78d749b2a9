"""What clients, commands and the console do on three brokers with very many topics of one partition and three replicas.

    tests/run figures scale-tools [TOPICS] [--only REGEX] [--limit SECONDS] [--folder DIR] [--pause]

All steps use one cluster. Each row is printed when its step ends: the result, the seconds, what the command and the brokers
needed, and whether a broker was fenced or a controller elected. A command that reaches `--limit` is interrupted, and the row
has its last progress. At the end all acknowledged records are read back, and all topics deleted. `--pause` waits for a line
before that. It ends with 1 if the cluster was harmed or a record lost; the folder with all outputs then stays.
`3000 --only "partition limit"` only fills the cluster, and follows the advice of doctor.
"""
import argparse, json, math, os, re, shlex, shutil, signal, subprocess, sys, tempfile, time, urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import slow_disks
from harness.cluster import SYSTEMS, Node
from processes import DEADLINE, begin, end_all, free_port, output_of, until, until_none
from scale import Bench, ProbedCluster, lists_itself
from single_broker import BINARY, KIT

PREFIX = "millrace-scale-"
WRITTEN_TOPICS = 3_000
# MAX_CLUSTER_PARTITIONS of the brokers.
MAX_PARTITIONS = 1_200_000
# How long an interrupted command may take to end in order.
GRACE_SECONDS = 20
COLUMNS = ["step", "result", "s", "command: CPU s", "MiB", "brokers: CPU s", "peak MiB", "fences, elections"]


class WatchedCluster(ProbedCluster):
    """A cluster whose nodes have metrics and a console."""

    def __init__(self, folder: str) -> None:
        self.consoles: dict[int, str] = {}
        super().__init__(SYSTEMS["millrace"], folder)

    def settings_of(self, node: int) -> dict[str, object]:
        self.consoles[node] = f"http://127.0.0.1:{free_port()}"
        return super().settings_of(node) | {"millrace.console.listener": self.consoles[node]}

    def scrape(self) -> str:
        return get(f"http://127.0.0.1:{self.http_ports[1]}/metrics")

    def add_broker(self) -> str:
        """Starts a broker that is no controller, and waits until it serves."""
        number, port = len(self.nodes) + 1, free_port()
        listener = f"PLAINTEXT://127.0.0.1:{port}"
        own = {"node.id": number, "process.roles": "broker", "listeners": listener, "advertised.listeners": listener}
        if disks := slow_disks.MOUNTED:
            own["log.dirs"] = tempfile.mkdtemp(dir=disks[number % len(disks)])
        broker = self.nodes[number] = Node("millrace", f"{self.folder}/{number}", self.common | own)
        broker.start()
        self.brokers.append(broker)
        broker.port = port
        until("the new broker serves", lambda: lists_itself(broker, number), 300, 0.2)
        return "serves"

    def upheavals(self) -> tuple[int, int]:
        """How often a broker was fenced, and the epoch of the active controller."""
        fences = re.findall(r"^millrace_lost_brokers_total (\d+)", self.scrape(), re.M)
        epoch = re.findall(r"LeaderEpoch:\s*(\d+)", self.command("metadata-quorum describe --status"))
        return int(fences[0]), int(epoch[0])


@dataclass
class Outcome:
    """What a step did, and what its own process needed, if it has one."""

    result: str
    cpu_seconds: float | None = None
    peak_mib: float | None = None


class Tour:
    """The steps, in the order in which they run."""

    def __init__(self, cluster: WatchedCluster, options: argparse.Namespace) -> None:
        self.cluster, self.options = cluster, options
        self.server = f"--bootstrap-server {cluster.bootstrap}"
        self.is_harmed = False
        self.commands = 0

    def run(self) -> None:
        topics = self.options.topics
        writes = f"--window {WRITTEN_TOPICS} --records {WRITTEN_TOPICS}"
        bench = Bench(self.cluster, f"--topics {topics} {writes} --steps pause,create,pause,write,pause,read,pause,delete")

        def bench_step(step: str, unit: str) -> None:
            def work() -> Outcome:
                bench.go_on()
                return Outcome(f"{bench.result(step)[unit]:,} {unit}")
            self.measure(f"bench scale: {step}", work)

        bench_step("create", "topics")
        bench_step("write", "records")
        self.own_commands()
        self.console()
        self.clients()
        self.backups()
        self.moves()
        if self.options.pause:
            input(f"Paused. The brokers are {self.cluster.bootstrap}, the console is {self.cluster.consoles[1]}.\n")
        self.beyond_the_limit()
        bench_step("read", "records")
        bench_step("delete", "topics")
        self.millrace("topics --list", "after the deletion")

    def own_commands(self) -> None:
        for words in topic_commands("ours"):
            self.millrace(f"topics {words}")
        self.millrace("doctor --skip-partitions")
        self.millrace("doctor")
        self.step("scrape", lambda: Outcome(f"{len(self.cluster.scrape()):,} bytes"))

    def console(self) -> None:
        def fetch(path: str) -> Outcome:
            answer = get(f"{self.cluster.consoles[1]}/api/{path}")
            return Outcome(f"{len(answer):,} bytes: {answer[:60]}")

        for path in ("cluster", "health", "topics", "topics?q=0000777", f"messages?topic={PREFIX}0000001"):
            self.step(f"console: {path}", lambda: fetch(path))

    def clients(self) -> None:
        topic, pattern = f"{PREFIX}0000001", f"{PREFIX}000001[0-9]"
        kcat = f"kcat -b {self.cluster.bootstrap}"
        self.command("kcat: produce", f"{kcat} -P -t {topic}", "kcat\n")
        self.command("kcat: consume", f"{kcat} -C -t {topic} -e")
        self.command("kcat: group", f"{kcat} -G kcat -o beginning -c 1 {topic}")
        self.command("kcat: -L", f"{kcat} -L -m 30")
        self.command("kcat: regular expression", f"{kcat} -G kcat-pattern -X auto.offset.reset=earliest -c 10 ^{pattern}")
        self.millrace(f"consume --include {pattern} --from-beginning --max-messages 10")
        self.millrace(f"consume --include {PREFIX}.* --from-beginning --max-messages {WRITTEN_TOPICS}")
        self.java("producer", "ConsoleProducer", f"--topic {topic}", "java\n")
        consumer = "consumer.ConsoleConsumer"
        self.java("consumer", consumer, f"--topic {topic} --from-beginning --max-messages 2")
        for heap in ("512M", "3G"):
            words = f"--include {pattern} --from-beginning --max-messages 10"
            self.java(f"regular expression, classic, heap of {heap}", consumer, words, heap=heap)
        self.command("Java: regular expression, consumer protocol", f"{KIT}/run-class {Path(__file__).parent}/PatternConsumer.java "
                     f"{self.cluster.bootstrap} {pattern} 10")
        for words in topic_commands("stock"):
            self.java(f"kafka-topics.sh {words}", "TopicCommand", words)
        for words in ("--list", f"--describe --topic {topic}"):
            self.java(f"kafka-topics.sh {words}, heap of 2 GiB", "TopicCommand", words, heap="2G")

    def backups(self) -> None:
        self.millrace(f"backup some --topic {PREFIX}0003[0-9]{{3}}")
        self.millrace(f"topics --delete --topic {PREFIX}0003[0-9]{{3}}")
        self.millrace("restore some --skip settings")
        self.millrace("backup all")

    def moves(self) -> None:
        self.step("a fourth broker starts", lambda: Outcome(self.cluster.add_broker()))
        self.millrace("rebalance --dry-run")
        self.millrace("broker drain 3 --yes --stop-timeout 0")
        self.millrace("rebalance --yes")

    def beyond_the_limit(self) -> None:
        """Fills the cluster with wide topics, which takes fewer requests than narrow ones."""
        def fill() -> Outcome:
            for number in range((MAX_PARTITIONS - self.options.topics) // 10_000 + 1):
                outcome = self.execute(f"{BINARY} topics {self.server} --create --topic wide-{number} --partitions 10000")
                if not outcome.result.startswith("ok"):
                    return Outcome(f"topic {number + 1}: {outcome.result}")
            return Outcome("not refused")

        self.step("partition limit: topics of 10,000 partitions, until one is refused", fill)
        self.step("partition limit: doctor's advice is followed", self.cure_limit)
        self.millrace("topics --delete --topic wide-.*")

    def cure_limit(self) -> Outcome:
        """Deletes as many partitions as doctor asks for. Its finding must go."""
        def findings() -> list[Any]:
            done = subprocess.run(shlex.split(f"{BINARY} doctor {self.server} -o json --timeout 60000"), capture_output=True, timeout=600)
            report = json.loads(done.stdout)
            assert not report["unchecked"], report["unchecked"]
            return [finding for finding in report["findings"] if finding["check"] == "partition-limit"]

        [finding] = findings()
        [step] = finding["steps"]
        listed = "".join(output_of(BINARY, *shlex.split(line)[1:]) for line in step["commands"])
        excess = int(re.findall(r"at least (\d+) partition", step["advice"])[0])
        unused = re.findall(r"^wide-\d+$", listed, re.M)[:math.ceil(excess / 10_000)]
        self.cluster.command(f"topics --delete --topic {'|'.join(unused)}")
        until_none("the finding goes", findings, 300)
        return Outcome(f"cured by deleting {len(unused)} topics")

    def millrace(self, words: str, remark: str = "") -> None:
        self.command(f"millrace {words} {remark}".strip(), f"{BINARY} {words} {self.server}")

    def java(self, name: str, tool: str, words: str, stdin: str = "", heap: str = "") -> None:
        """Runs a stock tool, by default with the heap that its script gives it."""
        heap = heap or ("512M" if "Console" in tool else "256M")
        line = f"env KAFKA_HEAP_OPTS=-Xmx{heap} {KIT}/run-class org.apache.kafka.tools.{tool} {self.server} {words}"
        self.command(f"Java: {name}", line, stdin)

    def command(self, name: str, line: str, stdin: str = "") -> None:
        self.step(name, lambda: self.execute(line, stdin))

    def execute(self, line: str, stdin: str = "") -> Outcome:
        """Runs a command in the cluster's folder, where its outputs stay."""
        self.commands += 1
        printed, errors = (Path(self.cluster.folder, f"{self.commands}.{kind}") for kind in ("out", "err"))
        with printed.open("w") as out, errors.open("w") as err:
            process = begin(shlex.split(line), stdin=subprocess.PIPE, stdout=out, stderr=err, cwd=self.cluster.folder)
        process.stdin.write(stdin.encode())
        process.stdin.close()
        began = time.monotonic()
        is_late = False
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            overdue = time.monotonic() - began - self.options.limit
            if overdue > GRACE_SECONDS or (overdue > 0 and not is_late):
                os.kill(process.pid, signal.SIGKILL if is_late else signal.SIGTERM)
                is_late = True
            time.sleep(0.01)
        _, status, usage = ended
        process.returncode = os.waitstatus_to_exitcode(status)
        verdict = "interrupted" if is_late else f"exit {process.returncode}" if process.returncode else "ok"
        # A child's peak of memory begins at that of this process, so no output is read whole.
        with printed.open("rb") as lines:
            count = sum(1 for _ in lines)
        result = f"{verdict}, {count:,} lines{remark_of(errors.read_text(errors='replace'))}"
        return Outcome(result, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)

    def step(self, name: str, work: Callable[[], Outcome]) -> None:
        if re.search(self.options.only, name):
            self.measure(name, work)

    def measure(self, name: str, work: Callable[[], Outcome]) -> None:
        """Does a step, and prints its row."""
        brokers = self.cluster.brokers
        earlier = self.cluster.upheavals()
        for broker in brokers:
            broker.forget_peak()
        cpu_before = sum(broker.cpu() for broker in brokers)
        began = time.monotonic()
        try:
            outcome = work()
        except OSError as error:
            outcome = Outcome(f"failed: {error}")
        seconds = time.monotonic() - began
        cpu = sum(broker.cpu() for broker in brokers) - cpu_before
        peak = max(broker.memory()[1] for broker in brokers)
        fences, elections = (now - then for now, then in zip(self.cluster.upheavals(), earlier))
        self.is_harmed |= bool(fences or elections)
        figures = [seconds, outcome.cpu_seconds, outcome.peak_mib, cpu, peak]
        print_row([name, outcome.result, *map(rounded, figures), f"{fences}, {elections}"])


def topic_commands(new_topic: str) -> list[str]:
    return [f"--create --topic {new_topic}", "--list", f"--describe --topic {PREFIX}0000001", "--describe",
            "--describe --under-replicated-partitions"]


def remark_of(errors: str) -> str:
    """What says most on a command's standard error: its first error, else its last progress, else its last line."""
    lines = errors.splitlines()
    failures = [line for line in lines if re.search("error|exception|fail", line, re.I)]
    progress = [line for line in lines if line.startswith("Moved ")]
    return "".join(f": {line[:160]}" for line in failures[:1] or progress[-1:] or lines[-1:])


def get(url: str) -> str:
    request = urllib.request.Request(url, headers={"X-Millrace-Console": "1"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=120) as answer:
        return answer.read().decode()


def rounded(figure: float | None) -> str:
    return "" if figure is None else f"{figure:,.{0 if figure >= 10 else 1}f}"


def print_row(cells: list[str]) -> None:
    print("| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("topics", type=int, nargs="?", default=1_000_000)
    parser.add_argument("--only", default="")
    parser.add_argument("--limit", type=int, default=120)
    parser.add_argument("--folder")
    parser.add_argument("--pause", action="store_true")
    options = parser.parse_args()
    DEADLINE[0] = time.time() + 24 * 3_600
    folder = tempfile.mkdtemp(prefix="millrace-scale-", dir=options.folder)
    print(f"Data, logs and outputs are in {folder}.", file=sys.stderr)
    try:
        tour = Tour(WatchedCluster(folder), options)
        print_row(COLUMNS)
        print("|---" * len(COLUMNS) + "|")
        tour.run()
    finally:
        end_all()
    if tour.is_harmed:
        sys.exit(1)
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
