"""Emulated network disks, one for each broker of a cluster. tests/support/slow-disk describes the model."""
import json, tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from processes import TOP, output_of

TOOL = TOP + "/tests/support/slow-disk"
# The journal takes at most a sixteenth of a disk.
DEFAULTS = ("size_mib=4096",)
# The folders at which disks are mounted now. The clusters of all systems share them, since only one has a load at a time.
MOUNTED: list[str] = []


@contextmanager
def mounted(settings: list[str], count: int = 3) -> Iterator[None]:
    """While this lasts, new clusters have their data on emulated disks."""
    with ExitStack() as stack:
        top = stack.enter_context(tempfile.TemporaryDirectory(prefix="millrace-disks-"))
        stack.callback(MOUNTED.clear)
        for folder in (f"{top}/{number}" for number in range(count)):
            output_of(TOOL, "start", folder, *DEFAULTS, *settings)
            stack.callback(output_of, TOOL, "stop", folder)
            MOUNTED.append(folder)
        yield


def counters() -> dict[str, float]:
    """What an average disk has done since it was mounted."""
    each = [json.loads(output_of(TOOL, "stats", folder)) for folder in MOUNTED]
    return {name: sum(disk[name] for disk in each) / len(each) for name in each[0]}
