"""Fixtures shared by all tests of real processes."""

from collections.abc import Iterator

import pytest

from parti_cli.dev import launching
from tests.process.forking import spawn


@pytest.fixture(scope="package", autouse=True)
def _forks() -> Iterator[None]:
    """Start the processes of local clusters by forking, which takes a tenth of the time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(launching, "spawn", spawn)
        yield
