"""The broker that the quick cases share, and their random numbers."""
import os, random
from collections.abc import Iterator

import pytest

from registry import Registry


@pytest.fixture(scope="session")
def registry(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Registry]:
    started = Registry(tmp_path_factory.mktemp("registry"))
    yield started
    started.broker.end()


@pytest.fixture
def dice(request: pytest.FixtureRequest) -> random.Random:
    return random.Random(f"{os.environ.get('MILLRACE_TEST_SEED', 0)} {request.node.name}")
