"""Runs the cases of the gateways; with a WORD, those whose names contain it. MILLRACE_BIN names the binary.

MILLRACE_TEST_FOLDER names another folder of cases, which may import the modules of this one."""
import os, signal, sys, time
from collections import Counter
from pathlib import Path

import pytest

from processes import DEADLINE, end_all


class Tally:
    """Counts the outcomes for the line that `tests/run` reads."""

    def __init__(self) -> None:
        self.outcomes: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" or report.failed:
            self.outcomes[report.outcome] += 1


def main() -> None:
    DEADLINE[0] = time.time() + 900
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    tally = Tally()
    options = ["-q", "--tb=short", "--durations=5", "-p", "no:cacheprovider", "-k", " or ".join(sys.argv[1:])]
    try:
        status = pytest.main([os.environ.get("MILLRACE_TEST_FOLDER", str(Path(__file__).parent)), *options], plugins=[tally])
    finally:
        end_all()
    print(f"test result: {'FAILED' if status else 'ok'}. {tally.outcomes['passed']} passed; {tally.outcomes['failed']} failed")
    sys.exit(status)


main()
