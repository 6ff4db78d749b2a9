"""Load programs. Every system gets the same one."""
import json, os, select, shutil, subprocess, time
from collections.abc import Callable, Sequence
from functools import cache
from typing import Any

from processes import TOP, Failed, Late, begin, left, output_of

from .cluster import Cluster
from .cost import Cost, NothingDone
from .runner import Run


class Bench:
    """A running `millrace bench`. It asks the cluster's PLAINTEXT listeners, unless `words` name a server."""

    def __init__(self, cluster: Cluster, words: str) -> None:
        self.words = words
        server = [] if "--bootstrap-server" in words else ["--bootstrap-server", cluster.bootstrap]
        self.process = begin([cluster.binary, "bench", *words.split(), "-o", "json", "--quiet", *server],
                             stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def result(self) -> dict[str, Any]:
        """Waits for the end. Fails if a record failed or was lost."""
        try:
            printed, complaint = self.process.communicate(timeout=left())
        except subprocess.TimeoutExpired:
            raise Late from None
        if self.process.returncode:
            raise Failed(f"bench {self.words.split()[0]} ended with {self.process.returncode}: {complaint}")
        return dict(json.loads(printed))


def timed_bench(run: Run, words: str, seconds: float | None = None,
                at_start: Callable[[], None] = lambda: None) -> tuple[dict[str, Any], Cost]:
    """Runs `millrace bench`, and meters the time that it counts. Connecting and the first records come before that."""
    seconds = seconds or run.seconds
    lead_in = run.seconds / 5
    run.flush()
    bench = Bench(run.cluster, f"{words} --warm-up {lead_in} --duration {seconds}")
    time.sleep(lead_in)
    meter = run.meter()
    at_start()
    time.sleep(max(meter.began + seconds - time.monotonic(), 0))
    cost, result = meter.read(), bench.result()
    if not result["records"]:
        raise NothingDone("no record was done in time: raise --seconds")
    return result, cost


def latency_figures(result: dict[str, Any], cost: Cost) -> dict[str, float]:
    """The latency of a bench, and beside it the CPU that the brokers took."""
    return {"p50, ms": result["latency_ms"]["p50"], "p99, ms": result["latency_ms"]["p99"],
            "broker CPU, cores": cost.cores, "broker CPU a record, µs": cost.cores * 1e6 / result["records_per_second"]}


@cache
def go_program(name: str) -> str:
    """Builds the load program in a folder of tests/figures, and returns its path."""
    folder = os.environ.get("MILLRACE_TEST_CACHE", os.path.expanduser("~/.cache/millrace-tests"))
    go = shutil.which("go", path=f"{folder}/go/bin:{os.environ['PATH']}")
    if not go:
        raise SystemExit(f"{name} needs Go 1.27: install it from go.dev/dl and run again")
    program = f"{folder}/{name.replace('_', '-')}"
    output_of("env", "CGO_ENABLED=0", go, "-C", f"{TOP}/tests/figures/{name}", "build", "-buildvcs=false", "-o", program, seconds=900)
    return program


class Program:
    """A load program that answers each line of its input with a line of JSON."""

    def __init__(self, command: Sequence[str], environment: dict[str, str] | None = None) -> None:
        self.process = begin(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment)

    def ask(self, *words: object) -> dict[str, float]:
        print(*words, file=self.process.stdin, flush=True)
        if not select.select([self.process.stdout], [], [], left())[0]:
            raise Late
        if not (line := self.process.stdout.readline()):
            raise Failed(f"the load program ended at '{words[0]}'; its reason is on standard error")
        return dict(json.loads(line))

    def measure(self, run: Run, *words: object) -> tuple[dict[str, float], Cost]:
        run.flush()
        meter = run.meter()
        return self.ask(*words), meter.read()

    def end(self) -> None:
        self.process.communicate(timeout=left())
