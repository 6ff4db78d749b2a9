"""Results: added to FOLDER/figures.jsonl as they come, and shown as Markdown tables in FOLDER/tables.md."""
import hashlib, json, math, os, platform, re, subprocess, sys, tempfile
from pathlib import Path
from statistics import median
from typing import Any

from processes import TOP, output_of
from single_broker import BINARY

from .cluster import SYSTEMS

LEGEND = """\
A cell is the median of its values, with the least and the most where there are several. A ratio is Millrace / Kafka, and is
**bold** where Kafka is ahead. In a table without Kafka, the older Millrace takes its place.
"Kafka" and "Millrace" have their default durability: Kafka acknowledges from the page cache,
Millrace after fsync. CPU is that of all brokers and of all the kernel's threads, which also work for other programs,
without the JVM's compilers. The systems take turns round by round, so a drift of the machine meets all of them."""

# A figure is behind if it is worse by more than this share.
MARGIN = 0.1
WORST_ROWS = 10


class Book:
    """The results of one binary on one machine. Later runs add to them."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.file = folder, folder / "figures.jsonl"
        folder.mkdir(parents=True, exist_ok=True)
        self.entries = list(map(json.loads, self.file.read_text().splitlines())) if self.file.exists() else []

    def sign(self, slow_disks: list[str] | None) -> None:
        """Says what is measured, and where. Refuses a folder with figures of another binary or of other disks."""
        binary = hashlib.sha256(Path(BINARY).read_bytes()).hexdigest()
        if not self.entries:
            disks = f"\nEach broker has an emulated network disk with {', '.join(slow_disks)}." if slow_disks else ""
            self.add(binary=binary, slow_disks=slow_disks, heading=heading() + disks)
        elif (self.entries[0]["binary"], self.entries[0].get("slow_disks")) != (binary, slow_disks):
            raise SystemExit(f"{self.file} has figures of other disks, or of another binary than {BINARY}: give --out a new folder")

    def add(self, **entry: object) -> None:
        self.entries.append(entry)
        line = json.dumps(entry, ensure_ascii=False)
        print(line, file=sys.stderr, flush=True)
        with self.file.open("a") as out:
            print(line, file=out)
        (self.folder / "tables.md").write_text(self.tables())

    def tables(self) -> str:
        by_table: dict[str, list[dict[str, Any]]] = {}
        for entry in self.entries[1:]:
            by_table.setdefault(entry["table"], []).append(entry)
        sections = [f"## {title}\n\n{table(entries)}" for title, entries in by_table.items()]
        return "\n\n".join([self.entries[0]["heading"], LEGEND, *sections]) + "\n"


def heading() -> str:
    """The versions and the machine."""
    kafka = re.findall(r"<kafka\.version>(.*)<", Path(TOP, "tests/compat/pom.xml").read_text())[0]
    if jars := os.environ.get("MILLRACE_TEST_KAFKA_JARS"):
        versions = re.findall(r"kafka-clients-(\S+)\.jar", " ".join(map(str, Path(jars).glob("*.jar"))))
        if len(versions) != 1:
            raise SystemExit(f"{jars} has not the jars of one Kafka release: set MILLRACE_TEST_KAFKA_JARS to its folder libs")
        kafka = versions[0]
    java = os.path.join(os.environ["JAVA_HOME"], "bin/java") if os.environ.get("JAVA_HOME") else "java"
    jvm = subprocess.run(["env", java, "--version"], capture_output=True, text=True).stdout.partition("\n")[0]
    models = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text()) or [platform.machine()]
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    disk = output_of("df", "--output=fstype", tempfile.gettempdir()).split()[-1]
    return (f"`{output_of(BINARY, '--version').strip()}` beside Apache Kafka {kafka} ({jvm or 'no Java'}, 1 GiB of heap a broker).\n"
            f"{len(os.sched_getaffinity(0))} cores of {models[0]}, {memory:.0f} GiB, Linux {platform.release()}, {disk}.")


def values_of(entries: list[dict[str, Any]]) -> dict[str, dict[str, dict[str, list[float]]]]:
    """The values of all rounds by workload, figure and system."""
    rows: dict[str, dict[str, dict[str, list[float]]]] = {}
    for entry in entries:
        for figure, value in entry.get("figures", {}).items():
            rows.setdefault(entry["workload"], {}).setdefault(figure, {}).setdefault(entry["system"], []).append(value)
    return rows


def worst_rows(entries: list[dict[str, Any]], system: str) -> tuple[str, int]:
    """A table of the figures in which `system` does worst beside Kafka, and how many of their medians are behind."""
    rated = []
    for workload, figures in values_of(entries).items():
        for figure, values in figures.items():
            ours, kafka = values.get(system), values.get("kafka")
            if ours and kafka:
                # The first should be the smaller one.
                less, more = (kafka, ours) if is_more_better(figure) else (ours, kafka)
                is_behind = median(less) > median(more) * (1 + MARGIN)
                cells = [workload, figure, spread(kafka), spread(ours), ratio(figure, ours, kafka), "behind" * is_behind]
                rated.append((is_behind, median(less) / median(more) if median(more) else math.inf, cells))
    rated.sort(reverse=True)
    behind = sum(is_behind for is_behind, _, _ in rated)
    head = ["workload", "figure", "Kafka", SYSTEMS[system].title, "ratio", "verdict"]
    lines = [row(cells) for _, _, cells in rated[:max(behind, WORST_ROWS)]]
    count = f"Of {len(rated)} figures that both systems have, {behind} are behind."
    return "\n".join([row(head), "|---" * len(head) + "|", *lines, "", count]), behind


def table(entries: list[dict[str, Any]]) -> str:
    """A row for each figure and a column for each system, and below them the remarks."""
    rows = values_of(entries)
    measured = {entry["system"] for entry in entries if "figures" in entry}
    systems = [name for name in SYSTEMS if name in measured]
    peer = next((name for name in ("kafka", "millrace-old") if name in systems), "")
    with_ratio = [name for name in systems if peer and name != peer and SYSTEMS[name].product == "millrace"]
    head = ["workload", "figure"]
    for name in systems:
        head += [SYSTEMS[name].title, "ratio"] if name in with_ratio else [SYSTEMS[name].title]
    lines = [row(head), "|---" * len(head) + "|"] if rows else []
    for workload, figures in rows.items():
        for place, (figure, values) in enumerate(figures.items()):
            cells = ["" if place else workload, figure]
            for name in systems:
                cells.append(spread(values.get(name, [])))
                if name in with_ratio:
                    cells.append(ratio(figure, values.get(name, []), values.get(peer, [])))
            lines.append(row(cells))
    remarks = [f"- {SYSTEMS[entry['system']].title}, round {entry['round']}: {entry['remark']}."
               for entry in entries if "remark" in entry]
    return "\n".join([*lines, "", *dict.fromkeys(remarks)]).strip()


def row(cells: list[str]) -> str:
    return f"| {' | '.join(cells)} |"


def spread(values: list[float]) -> str:
    if not values:
        return ""
    middle = number(median(values))
    return f"{middle} ({number(min(values))}–{number(max(values))})" if min(values) < max(values) else middle


def is_more_better(figure: str) -> bool:
    return figure.endswith("/s")


def ratio(figure: str, ours: list[float], kafka: list[float]) -> str:
    if not ours or not kafka or median(kafka) <= 0:
        return ""
    value = median(ours) / median(kafka)
    is_kafka_ahead = value < 1 if is_more_better(figure) else value > 1
    return f"**{number(value)}**" if is_kafka_ahead else number(value)


def number(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.{3 if abs(value) >= 1 else 2}g}"
