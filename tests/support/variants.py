"""The tests that only `tests/run soak` runs. `tests/variants.tsv` lists them."""
import os
from pathlib import Path

TABLE = Path(__file__).resolve().parent.parent / "variants.tsv"


def left_out(program: str) -> dict[str, str]:
    """The variants that this run leaves out, each with the test that checks the same kind of case.

    A run with MILLRACE_TEST_VARIANTS=all or with a filter leaves out none."""
    if os.environ.get("MILLRACE_TEST_VARIANTS") == "all" or "MILLRACE_TEST_FILTER" in os.environ:
        return {}
    rows = [line.split("\t") for line in TABLE.read_text().splitlines() if line and not line.startswith("#")]
    return {variant: kept for name, variant, kept in rows if name == program}


def select(program: str, tests: list[str]) -> list[str]:
    """Those of a program's tests that this run includes. A variant runs if the test that stands for it is gone."""
    variants = left_out(program)
    staying = set(tests) - set(variants)
    return [test for test in tests if variants.get(test) not in staying]
