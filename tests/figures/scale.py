"""A topic for each device: what three brokers need for very many topics of one partition and three replicas.

    tests/run figures scale [TOPICS ...] [--system millrace|kafka|...] [--records N] [--idle SECONDS] [--folder DIR] [--limit SECONDS]

For each size it starts a cluster and runs `millrace bench scale`. Between its steps it reads the memory and CPU of the
brokers, kills the active controller, and starts it again. Each figure is printed when it is known, and a table of all
beside their budgets at the end. The times until all leaders answer and until a client has seen the ISRs include one look at every
topic. A restarted Millrace also tells by itself when it is in all ISRs.
"""
import argparse, json, os, shutil, signal, subprocess, sys, tempfile, time, urllib.request

from harness.cluster import SYSTEMS, Cluster, Node, System, wait
from harness.wire import METADATA, array
from processes import DEADLINE, Failed, Late, begin, end_all, free_port, until
from single_broker import BINARY, Answer, exchange

STEPS = "pause,create,in-sync,pause,write,pause,failover,pause,in-sync,read,pause,delete"
WINDOW = 10_000

# Each figure with its budget at a million partitions.
BUDGETS = {
    "create, s": "",
    "create, µs of CPU a topic, all brokers": "100",
    "files and folders of a broker": "none for a topic",
    "memory of an idle broker, MiB": "100, and 1 KiB a partition",
    "CPU of all brokers when idle, cores": "0.05",
    "CPU of all brokers at one record a second, cores": "0.05",
    "records of 100 bytes a second, 10,000 topics at a time": "5,000",
    "µs of CPU a record, all brokers": "",
    "memory of a broker after the writes, MiB": "4 KiB more for each written topic",
    "kill -9 of the controller, until a sample takes writes, s": "3; 1.2 at 100,000",
    "the same, until all leaders have answered, s": "",
    "the same, CPU s of the others": "",
    "restart, until it serves, s": "10",
    "restart, until it is in all ISRs, s": "30",
    "the same, until a client has seen it, s": "",
    "acknowledged records, all read back": "",
    "delete, s": "",
}


class ProbedCluster(Cluster):
    """A cluster whose nodes answer readiness probes, if they are Millrace's."""

    def __init__(self, system: System, folder: str) -> None:
        self.http_ports = {node: free_port() for node in range(1, self.size + 1) if system.product == "millrace"}
        super().__init__(system, folder)

    def settings_of(self, node: int) -> dict[str, object]:
        return {"millrace.http.listener": f"127.0.0.1:{self.http_ports[node]}"} if self.http_ports else {}

    def is_in_sync(self, node: int) -> bool:
        """Whether the metadata that a node has show it in all its ISRs."""
        try:
            direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            direct.open(f"http://127.0.0.1:{self.http_ports[node]}/ready?in-sync").close()
        except OSError:
            return False
        return True


class Bench:
    """A run of `millrace bench scale`, which waits at each of its pauses."""

    def __init__(self, cluster: Cluster, options: str) -> None:
        command = [BINARY, "bench", "scale", "--bootstrap-server", cluster.bootstrap, "--output", "json"]
        self.process = begin(command + options.split(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def result(self, step: str) -> dict[str, float]:
        """Waits for the next result of a step."""
        assert self.process.stdout
        for line in self.process.stdout:
            if (result := json.loads(line))["step"] == step:
                return result
        raise Failed(f"the bench ended with {self.process.wait()} before its step {step}")

    def go_on(self) -> None:
        """Waits for the next pause, and ends it."""
        assert self.process.stdin
        self.result("pause")
        print(file=self.process.stdin, flush=True)


class Measurement:
    """The figures of one size."""

    def __init__(self, topics: int, idle_seconds: int) -> None:
        self.topics, self.idle_seconds = topics, idle_seconds
        self.figures: dict[str, str] = {}

    def note(self, name: str, value: float) -> None:
        assert name in BUDGETS
        self.figures[name] = f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
        print(f"{self.topics:,} topics: {name}: {self.figures[name]}", flush=True)

    def run(self, cluster: ProbedCluster, records: int) -> None:
        bench = Bench(cluster, f"--topics {self.topics} --window {WINDOW} --records {records} --steps {STEPS}")
        before = cpu(cluster.brokers)
        bench.go_on()
        self.note("create, s", bench.result("create")["seconds"])
        self.note("create, µs of CPU a topic, all brokers", (cpu(cluster.brokers) - before) / self.topics * 1e6)
        bench.result("in-sync")
        self.rest(cluster)
        before = cpu(cluster.brokers)
        bench.go_on()
        self.note("records of 100 bytes a second, 10,000 topics at a time", bench.result("write")["per_second"])
        self.note("µs of CPU a record, all brokers", (cpu(cluster.brokers) - before) / records * 1e6)
        self.note("memory of a broker after the writes, MiB", memory(cluster))
        self.lose_controller(cluster, bench)
        self.note("acknowledged records, all read back", bench.result("read")["records"])
        bench.go_on()
        self.note("delete, s", bench.result("delete")["seconds"])

    def rest(self, cluster: Cluster) -> None:
        """Measures the cluster after a pause, in which it finishes the work of the creation."""
        time.sleep(self.idle_seconds)
        before = cpu(cluster.brokers)
        time.sleep(self.idle_seconds)
        self.note("CPU of all brokers when idle, cores", (cpu(cluster.brokers) - before) / self.idle_seconds)
        self.note("memory of an idle broker, MiB", memory(cluster))
        entries = sum(len(folders) + len(files) for _, folders, files in os.walk(cluster.brokers[0].data))
        self.note("files and folders of a broker", entries)
        before = cpu(cluster.brokers)
        trickle = Bench(cluster, f"--topics 1 --records {self.idle_seconds} --throughput 1 --steps write")
        seconds = trickle.result("write")["seconds"]
        self.note("CPU of all brokers at one record a second, cores", (cpu(cluster.brokers) - before) / seconds)

    def lose_controller(self, cluster: ProbedCluster, bench: Bench) -> None:
        number = cluster.controller()
        victim = cluster.nodes[number]
        others = [broker for broker in cluster.brokers if broker is not victim]
        bench.go_on()
        bench.result("probe")
        before = cpu(others)
        victim.process.kill()
        victim.process.wait()
        failover = bench.result("failover")
        self.note("kill -9 of the controller, until a sample takes writes, s", failover["seconds"])
        self.note("the same, until all leaders have answered, s", failover["all_seconds"])
        self.note("the same, CPU s of the others", cpu(others) - before)
        began = time.monotonic()
        victim.start()
        wait("the broker serves again", lambda: lists_itself(victim, number))
        self.note("restart, until it serves, s", time.monotonic() - began)
        bench.go_on()
        if cluster.http_ports:
            until("the broker is in all ISRs", lambda: cluster.is_in_sync(number), 300, 0.05)
            self.note("restart, until it is in all ISRs, s", time.monotonic() - began)
        bench.result("in-sync")
        self.note("the same, until a client has seen it, s", time.monotonic() - began)


def cpu(brokers: list[Node]) -> float:
    return sum(broker.cpu() for broker in brokers)


def memory(cluster: Cluster) -> float:
    return max(broker.resident_mib() for broker in cluster.brokers)


def lists_itself(broker: Node, number: int) -> bool:
    """Whether a broker answers clients, and is not fenced."""
    if broker.process.poll() is not None:
        raise Failed(f"the broker has ended with {broker.process.returncode}")
    try:
        answer = Answer(exchange(broker.port, METADATA, 1, False, array([])))
    except (OSError, EOFError):
        return False
    return number in [(answer.take("i"), answer.text(), answer.take("i"), answer.text())[0] for _ in answer.items()]


def measure(system: System, topics: int, options: argparse.Namespace) -> tuple[dict[str, str], bool]:
    """The figures of one size as far as the cluster gets, and whether it got to the end."""
    DEADLINE[0] = time.time() + options.limit
    measurement = Measurement(topics, options.idle)
    folder = tempfile.mkdtemp(prefix="millrace-scale-", dir=options.folder)
    signal.alarm(options.limit)
    try:
        measurement.run(ProbedCluster(system, folder), options.records)
    except (Failed, Late, TimeoutError) as error:
        print(f"{topics:,} topics: {error}; data and logs stay in {folder}", flush=True)
        return measurement.figures, False
    finally:
        signal.alarm(0)
        end_all()
    shutil.rmtree(folder)
    return measurement.figures, True


def give_up(*_: object) -> None:
    raise Late("not within --limit")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("sizes", type=int, nargs="*", default=[1_000, 10_000, 100_000, 1_000_000])
    parser.add_argument("--system", choices=SYSTEMS, default="millrace")
    parser.add_argument("--records", type=int, default=100_000)
    parser.add_argument("--idle", type=int, default=10)
    parser.add_argument("--limit", type=int, default=3_600)
    parser.add_argument("--folder")
    options = parser.parse_args()
    signal.signal(signal.SIGALRM, give_up)
    runs = [measure(SYSTEMS[options.system], topics, options) for topics in options.sizes]
    print(f"\n| {SYSTEMS[options.system].title} | " + " | ".join(f"{size:,}" for size in options.sizes) + " | budget |")
    print("|---" * (len(runs) + 2) + "|")
    for name, budget in BUDGETS.items():
        print(f"| {name} | " + " | ".join(figures.get(name, "not reached") for figures, _ in runs) + f" | {budget} |")
    sys.exit(0 if all(is_whole for _, is_whole in runs) else 1)


if __name__ == "__main__":
    main()
