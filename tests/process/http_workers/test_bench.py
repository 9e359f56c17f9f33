"""A small run of the benchmark that compares the entry APIs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.bench.http_entry import measure, two_packets_ms

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(240)]


def test_every_entry_api_echoes_every_message(tmp_path: Path) -> None:
    """The load generator exits at the first failed message, also with 512 in flight."""
    assert all(measure(tmp_path, rounds=1, seconds=0.05).values())


def test_a_server_that_writes_head_and_body_separately_is_measured(tmp_path: Path) -> None:
    assert two_packets_ms(tmp_path) > 0
