"""Processes, ports and waits for all Python scripts of the tests. `tests/run` puts this folder on PYTHONPATH."""
import itertools, os, random, socket, subprocess, time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

Found = TypeVar("Found")

TOP = os.path.realpath(os.path.dirname(__file__) + "/../..")
# What was started and may still run.
STARTED: list[subprocess.Popen] = []
# When the present run has to be done.
DEADLINE = [float("inf")]
# Below the range of outgoing connections, which could take a port while its server is down. The tests in Rust
# take theirs from 20000 on.
PORTS = range(10000, 20000)
PORT_TURNS = itertools.count(random.randrange(len(PORTS)))


class Late(Exception):
    """A run took longer than it may."""


class Failed(Exception):
    """A command ended with another status than expected."""


def left():
    """Seconds that the present run may still take."""
    seconds = DEADLINE[0] - time.time()
    if seconds <= 0:
        raise Late
    return seconds


def begin(*args, **options):
    process = subprocess.Popen(*args, **options)
    STARTED.append(process)
    return process


def end_all():
    while STARTED:
        process = STARTED.pop()
        if process.poll() is None:
            process.kill()
            process.wait()


def run(command, **options):
    """Runs a command to its end and returns what it prints."""
    process = begin(command, stdout=subprocess.PIPE, text=True, **options)
    try:
        printed, _ = process.communicate(timeout=left())
    except subprocess.TimeoutExpired:
        raise Late from None
    if process.returncode:
        raise SystemExit(f"{' '.join(command)} ended with {process.returncode}")
    return printed


def output_of(*command: str | Path, stdin: str = "", seconds: int = 300, status: int = 0) -> str:
    """Runs a command within its own limit. Returns standard output, or standard error if the expected status is not 0."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds)
    if done.returncode != status:
        raise Failed(f"{' '.join(map(str, command))} ended with {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stderr if status else done.stdout


def free_port() -> int:
    """A port without a listener, which this process has not handed out lately. It is safe in any thread."""
    for _ in PORTS:
        port = PORTS[next(PORT_TURNS) % len(PORTS)]
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        return port
    raise OSError(f"no free port from {PORTS[0]} to {PORTS[-1]}")


def until(what: str, holds: Callable[[], Found | None], seconds: float = 60, pause: float = 0.05) -> Found:
    """Waits until `holds` gives a true value, and returns it. Raises TimeoutError if that takes too long."""
    deadline = time.monotonic() + seconds
    while not (found := holds()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(pause)
    return found


def until_none(what: str, wrong: Callable[[], object], seconds: float = 90, pause: float = 0.1) -> None:
    """Waits until `wrong` finds nothing. The TimeoutError shows what it found last."""
    deadline = time.monotonic() + seconds
    while found := wrong():
        if time.monotonic() > deadline:
            raise TimeoutError(f"after {seconds} s: {what}: {found}")
        time.sleep(pause)
