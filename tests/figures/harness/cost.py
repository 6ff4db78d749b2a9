"""What processor time a stretch of work takes, and the warm-up that waits for a JVM's compilers."""
import os, time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from processes import STARTED, Failed
from single_broker import TICK, Broker

# The compilers of all JVMs together rest if they take fewer cores than this.
RESTING_CORES = 0.08
# PF_KTHREAD in the flags of /proc/PID/stat.
KERNEL_THREAD_FLAG = 0x200000


class NothingDone(Failed):
    """A timed load ended before its first record was done, as it can on a cold JVM."""


@dataclass(frozen=True)
class Cost:
    """Seconds of the clock, and seconds of CPU by who took them."""

    seconds: float
    # With the kernel's threads, which write the brokers' files. Without compiling, which a JVM stops doing in the long run.
    brokers: float
    # Of the brokers and of a load program in Java.
    compilers: float
    # Other programs, and what the host of a virtual machine withheld.
    others: float

    @property
    def cores(self) -> float:
        return self.brokers / self.seconds

    @property
    def is_warm(self) -> bool:
        """Whether the compilers rested. They also rest while too few requests come to make code hot."""
        return self.compilers / self.seconds < RESTING_CORES


class Meter:
    """Counts from its creation on. The brokers must live until it is read."""

    def __init__(self, brokers: Iterable[Broker] = ()) -> None:
        self.pids = [broker.process.pid for broker in brokers]
        self.compiling = {pid: compiler_seconds(pid) for pid in running()}
        self.others = machine_seconds() - own_seconds()
        self.kernel = kernel_thread_seconds()
        self.brokers = sum(map(process_seconds, self.pids))
        self.began = time.monotonic()

    def read(self) -> Cost:
        seconds = time.monotonic() - self.began
        brokers = sum(map(process_seconds, self.pids)) - self.brokers
        kernel = sum(max(now - self.kernel.get(pid, 0), 0) for pid, now in kernel_thread_seconds().items())
        others = machine_seconds() - own_seconds() - self.others - kernel
        compiling = {pid: compiler_seconds(pid) - self.compiling.get(pid, 0) for pid in running()}
        return Cost(seconds, brokers + kernel - sum(compiling[pid] for pid in self.pids), sum(compiling.values()), others)


def warm_up(load: Callable[[], object], most_seconds: float) -> str | None:
    """Repeats a load until the compilers rest during it, or until a pass ends after `most_seconds`.

    Returns a sentence that says which of the two happened. Where no JVM runs, there is one pass and no sentence.
    """
    began = time.monotonic()
    while True:
        meter = Meter()
        try:
            load()
        except NothingDone:
            if time.monotonic() - began < most_seconds:
                continue
        cost, took = meter.read(), time.monotonic() - began
        cores = cost.compilers / cost.seconds
        if not any(map(compiler_seconds, running())):
            return None
        if cost.is_warm:
            return f"the JVM compilers rested after a warm-up of {took:.0f} s ({cores:.2f} cores in its last pass)"
        if took >= most_seconds:
            return f"the JVM compilers DID NOT REST in a warm-up of {took:.0f} s ({cores:.2f} cores in its last pass)"


def running() -> list[int]:
    return [process.pid for process in STARTED if process.returncode is None]


def process_seconds(pid: int) -> float:
    """The CPU of all threads by the process's CPU clock, which is finer than the ticks of /proc."""
    return time.clock_gettime(~pid << 3 | 2)


def kernel_thread_seconds() -> dict[int, float]:
    """The CPU of each thread of the kernel. A container with its own process ids shows none."""
    seconds = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            if int(stat.read_text().rpartition(")")[2].split()[6]) & KERNEL_THREAD_FLAG:
                seconds[int(stat.parent.name)] = process_seconds(int(stat.parent.name))
    return seconds


def compiler_seconds(pid: int) -> float:
    """The CPU of HotSpot's compiler threads. Linux cuts their names short."""
    ticks = 0
    for stat in Path(f"/proc/{pid}/task").glob("*/stat"):
        with suppress(OSError):
            name, _, fields = stat.read_text().rpartition(")")
            if "CompilerThre" in name:
                ticks += sum(map(int, fields.split()[11:13]))
    return ticks / TICK


def own_seconds() -> float:
    """The CPU of this script and of every process that it has started."""
    return sum(os.times()[:4]) + sum(map(process_seconds, running()))


def machine_seconds() -> float:
    """Interrupts are left out: on loopback they are a part of the load that is charged to no process."""
    user, nice, system, _, _, _, _, stolen = map(int, Path("/proc/stat").read_text().split()[1:9])
    return (user + nice + system + stolen) / TICK
