"""Runs workloads on the systems, which take turns round by round. `all.py` describes the options."""
import argparse, os, resource, shutil, signal, subprocess, sys, tempfile, time
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path

from processes import DEADLINE, STARTED, Failed, Late, end_all, output_of
from single_broker import BINARY, KIT

from . import slow_disks
from .book import Book
from .cluster import SYSTEMS, Cluster
from .cost import Cost, Meter, warm_up

DEFAULT_DURABILITIES = ("kafka", "millrace")
WITH_PAGE_CACHE = (*DEFAULT_DURABILITIES, "millrace-page-cache")
MILLRACE_ALONE = ("millrace",)
# Other work on so many cores gets a remark.
DISTURBING_CORES = 0.2
REPEATS = 5


@dataclass(frozen=True)
class Run:
    """What a workload works with. In a warm-up it is shorter, and nothing is written down."""

    cluster: Cluster
    sizes: argparse.Namespace
    # How long a measured phase lasts.
    seconds: float
    write: Callable[..., None] | None

    def flush(self) -> None:
        """Writes to the disk what earlier workloads left in the page cache, so that this one does not meet it."""
        if self.write:
            os.sync()

    def rehearsal(self) -> "Run":
        """The same run as a pass of a warm-up."""
        return replace(self, seconds=self.seconds / 2, write=None)

    def meter(self) -> Meter:
        return Meter(self.cluster.brokers)

    def note(self, workload: str, figures: Mapping[str, float], cost: Cost | None = None) -> None:
        """Writes figures down, with a remark if `cost` shows that they were disturbed."""
        if self.write:
            self.write(workload=workload, figures={name: round(value, 4) for name, value in figures.items()})
        # Linux counts in ticks, which says little about a moment.
        if cost and cost.seconds >= 0.5:
            if not cost.is_warm:
                self.remark(f'JVM compilers took {cost.compilers / cost.seconds:.2f} cores during "{workload}"')
            if cost.others / cost.seconds >= DISTURBING_CORES:
                self.remark(f'other work took {cost.others / cost.seconds:.1f} cores during "{workload}"')

    def remark(self, words: str) -> None:
        if self.write:
            self.write(remark=words)


@dataclass(frozen=True)
class Workload:
    name: str
    table: str
    measure: Callable[[Run], None]
    # One pass of the warm-up. Workloads with the same pass on the same cluster share their warm-up.
    rehearse: Callable[[Run], None] | None = None
    # Where it runs without --systems.
    systems: Sequence[str] = DEFAULT_DURABILITIES
    # Workloads with the same kind of cluster share one, unless they need one that has done nothing yet.
    cluster: type[Cluster] = Cluster
    needs_new_cluster: bool = False
    # It stops or kills a broker. A JVM is cold after a restart, so such workloads come last on their cluster.
    is_fault: bool = False
    # Builds or fetches a load program, before anything is measured.
    prepare: Callable[[], object] | None = None
    # Whether the figures so far are so doubtful that the workload gets REPEATS more rounds.
    is_doubtful: Callable[[Book], bool] = lambda _: False

    def runs_on(self, system: str, chosen: Sequence[str] | None) -> bool:
        """--systems can choose any durability, but not Kafka for a figure of Millrace alone."""
        if not chosen:
            return system in self.systems
        return system in chosen and (self.systems != MILLRACE_ALONE or SYSTEMS[system].product == "millrace")


class Turn:
    """The workloads that share a cluster, on one system."""

    def __init__(self, book: Book, sizes: argparse.Namespace, system: str, folder: str) -> None:
        self.book, self.sizes, self.system, self.folder = book, sizes, system, folder
        self.cluster: Cluster | None = None
        # How each warm-up of the cluster ended.
        self.warm_ups: dict[Callable[[Run], None], str | None] = {}
        self.has_restarted = False
        self.processes: list[subprocess.Popen] = []

    def end(self) -> None:
        """Ends the cluster and its load programs. Those of the other systems go on."""
        for process in self.processes:
            process.kill()
            process.wait()
        if self.cluster:
            self.cluster.remove_data()
        shutil.rmtree(self.folder, ignore_errors=True)
        self.cluster, self.warm_ups, self.has_restarted, self.processes = None, {}, False, []

    def attempt(self, workload: Workload, number: int) -> bool:
        """Measures a workload in the round of this number. If it fails, the table says so."""
        def write(**entry: object) -> None:
            self.book.add(table=workload.table, system=self.system, round=number, **entry)

        began = time.time()
        # A warm-up ends with the pass in which its time runs out.
        DEADLINE[0] = began + self.sizes.limit + 2 * self.sizes.warm_up
        earlier = len(STARTED)
        try:
            try:
                self.measure(workload, write)
            finally:
                self.processes += STARTED[earlier:]
            print(f"== {workload.name} on {self.system} took {time.time() - began:.0f} s", file=sys.stderr)
            return True
        # The helpers of tests/support end with SystemExit.
        except (Exception, SystemExit) as error:
            why = "it was not done within --limit" if isinstance(error, Late) else " ".join(str(error).split())
            write(remark=f"{workload.name} FAILED: {why[:400] or repr(error)}")
            for output in Path(self.folder).glob("*/output"):
                shutil.copy(output, self.book.folder / f"{workload.name}-{self.system}-{output.parent.name}.log")
            # A warm cluster is dear, so it stays if only a command has failed.
            if not (isinstance(error, Failed) and self.cluster and self.cluster.is_whole()):
                self.end()
            return False

    def measure(self, workload: Workload, write: Callable[..., None]) -> None:
        self.cluster = self.cluster or workload.cluster(SYSTEMS[self.system], self.folder)
        self.has_restarted |= self.cluster.heal()
        run = Run(self.cluster, self.sizes, self.sizes.seconds, write)
        if rehearse := workload.rehearse:
            if rehearse not in self.warm_ups:
                # The first warm-up compiles the code of every request, in each JVM.
                most_seconds = self.sizes.warm_up / 3 * (1 if self.warm_ups else self.cluster.size)
                self.warm_ups[rehearse] = warm_up(lambda: rehearse(run.rehearsal()), most_seconds)
            if (outcome := self.warm_ups[rehearse]) and SYSTEMS[self.system].product == "kafka":
                run.remark(f"{workload.name} met JVMs that were cold after a restart" if self.has_restarted else outcome)
        workload.measure(run)


def turns(workloads: list[Workload], rounds: range) -> list[list[tuple[Workload, int]]]:
    """What each cluster measures: workloads with the numbers of their rounds.

    A JVM takes longer to warm up than a round takes. So where there is a warm-up, all rounds share one cluster of each
    system. Elsewhere each round has its own.
    """
    warmed = {workload.cluster for workload in workloads if workload.rehearse}
    by_cluster: dict[object, list[tuple[Workload, int]]] = {}
    for workload, number in product(workloads, rounds):
        kind = workload.name if workload.needs_new_cluster else workload.cluster
        by_cluster.setdefault(kind if kind in warmed else (kind, number), []).append((workload, number))
    return [sorted(steps, key=lambda step: step[0].is_fault) for steps in by_cluster.values()]


def take_turns(book: Book, sizes: argparse.Namespace, steps: list[tuple[Workload, int]], systems: list[str]) -> list[bool]:
    """Measures each step on all systems before the next one, in the opposite order in every second round."""
    with tempfile.TemporaryDirectory(prefix="millrace-figures-") as folder:
        all_turns = [Turn(book, sizes, system, f"{folder}/{system}") for system in systems]

        def measure(steps: list[tuple[Workload, int]]) -> list[bool]:
            return [turn.attempt(workload, number) for workload, number in steps for turn in all_turns[::1 if number % 2 else -1]
                    if workload.runs_on(turn.system, sizes.systems)]

        try:
            outcomes = measure(steps)
            last = max(number for _, number in steps)
            doubtful = [workload for workload, number in steps if number == last and workload.is_doubtful(book)]
            return outcomes + measure([(workload, last + 1 + more) for more in range(REPEATS) for workload in doubtful])
        finally:
            end_all()
            for turn in all_turns:
                turn.end()


def measure_all(book: Book, sizes: argparse.Namespace, workloads: list[Workload]) -> bool:
    """Returns whether every workload gave its figures."""
    tables = {workload.table for workload in workloads}
    first = 1 + max((entry["round"] for entry in book.entries if entry.get("table") in tables), default=0)
    outcomes = []
    for steps in turns(workloads, range(first, first + sizes.rounds)):
        # Only warm clusters wait beside each other. A JVM that has just started would take CPU from the other system.
        is_warmed = any(workload.rehearse for workload, _ in steps)
        for systems in [list(SYSTEMS)] if is_warmed else [[system] for system in SYSTEMS]:
            outcomes += take_turns(book, sizes, steps, systems)
    return all(outcomes)


def positive(word: str) -> float:
    if not 0 < float(word) < 1e9:
        raise ValueError
    return float(word)


def count(word: str) -> int:
    return int(positive(str(int(word))))


def parse(usage: str | None, names: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=usage, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME")
    parser.add_argument("--systems", type=lambda words: words.split(","), default=[])
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--out", type=Path)
    parser.add_argument("--slow-disks", type=lambda words: words.split(","))
    for option, default in {"seconds": 5, "warm-up": 900, "limit": 300, "gb": 0.5, "tier-gib": 10}.items():
        parser.add_argument(f"--{option}", type=positive, default=default)
    for option, default in {"partitions": 1000, "connections": 2000, "groups": 1000, "commits": 1_000_000,
                            "ids": 10_000, "acls": 10_000}.items():
        parser.add_argument(f"--{option}", type=count, default=default)
    sizes = parser.parse_intermixed_args()
    for given, known in ((sizes.names, names), (sizes.systems, SYSTEMS)):
        for name in given:
            if name not in known:
                parser.exit(2, f"there is no '{name}': choose from {', '.join(known)}\n")
    return sizes


def prepare(book: Book, sizes: argparse.Namespace, workloads: list[Workload]) -> None:
    """Finds what is missing before the first minutes are spent."""
    if not os.access(BINARY, os.X_OK):
        raise SystemExit(f"{BINARY} is missing: set MILLRACE_BIN, or let `tests/run figures` build it")
    if "millrace-old" in sizes.systems and not SYSTEMS["millrace-old"].binary:
        raise SystemExit("the system millrace-old needs its binary in MILLRACE_OLD_BIN")
    book.sign(sizes.slow_disks)
    try:
        if any(workload.runs_on(system, sizes.systems) for workload in workloads for system in ("kafka", "kafka-fsync")):
            fetch_kafka()
        for step in {workload.prepare for workload in workloads if workload.prepare}:
            step()
    except Failed as error:
        raise SystemExit(str(error)) from None
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))


def fetch_kafka() -> None:
    output_of(KIT + "/fetch", seconds=1800)


def main(usage: str | None, choices: Mapping[str, Sequence[Workload]], conclude: Callable[[Book], bool] = lambda _: True) -> None:
    """Measures what the command line chooses, by default everything, and prints the tables. `conclude` judges the figures."""
    sizes = parse(usage, list(choices))
    workloads = [workload for name in choices if name in (sizes.names or choices) for workload in choices[name]]
    book = Book(sizes.out or Path(tempfile.mkdtemp(prefix="millrace-results-")))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if sizes.rounds > 0:
        prepare(book, sizes, workloads)
    elif not book.entries:
        raise SystemExit(f"{book.folder} has no figures to print: give --out the folder of a run")
    try:
        with slow_disks.mounted(sizes.slow_disks) if sizes.slow_disks and sizes.rounds > 0 else nullcontext():
            outcomes = [measure_all(book, sizes, workloads)]
    except KeyboardInterrupt:
        outcomes = [False]
    print(book.tables(), end="", flush=True)
    outcomes.append(conclude(book))
    print(f"== the results are in {book.folder}", file=sys.stderr)
    sys.exit(not all(outcomes))


def by_name(workloads: Sequence[Workload]) -> dict[str, list[Workload]]:
    return {workload.name: [workload] for workload in workloads}
