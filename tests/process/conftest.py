"""What all tests of real processes have in common."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from parti_cli.dev import launching
from tests.process.forking import spawn


@pytest.fixture(scope="package", autouse=True)
def _forks() -> Iterator[None]:
    """Local clusters start their processes in a tenth of the time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(launching, "spawn", spawn)
        yield
