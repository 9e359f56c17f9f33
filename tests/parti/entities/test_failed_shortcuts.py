"""A bug in a shortcut is reported and changes no result. An invalid value is no such bug."""

from collections import OrderedDict
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import pytest

import parti
from parti.entities._model.values import rewriting, shortcuts, sizes
from parti.entities._model.values.decoding import Reader
from parti.entities.testing import Sandbox

NOON = datetime(2030, 1, 7, 12, tzinfo=ZoneInfo("Europe/Berlin"))


@dataclass
class Visit:
    at: datetime
    notes: OrderedDict[str, Any]


class Diary(parti.Entity):
    visits: list[Visit] = []

    async def add(self, count: int) -> list[Visit]:
        self.visits += [Visit(NOON, OrderedDict(a=1)) for _ in range(count)]
        return self.visits[-1:]


def broken(*_):
    raise TypeError("a bug")


@pytest.fixture(autouse=True)
def _report_again(monkeypatch):
    monkeypatch.setattr(shortcuts, "_REPORTED", set())


@pytest.mark.slow
@pytest.mark.parametrize("name", ["decode_changes", "_picked"])
async def test_a_bug_in_rewriting_is_logged_once(name, monkeypatch, caplog, failed_shortcuts):
    monkeypatch.setattr(rewriting, name, broken)
    async with Sandbox(Diary, partitions=1) as box:
        for count in (100, 1, 1, 1, 1):
            [last] = await box.entity(Diary, "a").add(count)
            assert last.at.tzinfo is NOON.tzinfo
    assert len(failed_shortcuts) > 1
    assert caplog.text.count("TypeError: a bug") == 1
    failed_shortcuts.clear()


@pytest.mark.parametrize("name", ["_beginning", "_estimate"])
def test_a_bug_in_measuring_is_logged(name, monkeypatch, caplog, failed_shortcuts):
    monkeypatch.setattr(sizes, name, broken)
    assert sizes.least_bytes([1], Reader(list[int]), 100) <= 2
    assert "TypeError: a bug" in caplog.text
    failed_shortcuts.clear()


@pytest.mark.parametrize("value", [[range(1)], ["many"]])
def test_an_invalid_value_has_no_size_and_is_not_reported(value, failed_shortcuts):
    assert sizes.least_bytes(value, Reader(list[int]), 100) == 0
    assert not failed_shortcuts
