"""A small run of the benchmark of tracing overhead."""

from pathlib import Path

import pytest

from tests.bench.tracing import CASES, measure

pytestmark = [pytest.mark.process, pytest.mark.external]


async def test_every_case_gets_its_figures(tmp_path: Path) -> None:
    found = await measure(tmp_path, messages=640, rounds=1)
    assert list(found) == list(CASES)
    assert all(application_us > 0 for _, application_us in found.values())
