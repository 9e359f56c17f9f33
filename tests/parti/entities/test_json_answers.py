"""An answer that JSON or MessagePack cannot hold fails its call, and names the field."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any

import msgspec
import pytest

import parti
from parti.entities.testing import Sandbox


@dataclass
class Reading:
    level: Any


class OffScaleError(parti.EntityError):
    pass


LEVELS = {"nan": math.nan, "surrogate": "\ud800", "none": None}


class Meter(parti.Entity):
    async def read(self, level: str) -> list[Reading]:
        return [Reading(LEVELS[level])]

    async def fail(self, level: str) -> None:
        raise OffScaleError(Reading(LEVELS[level]))


@pytest.mark.slow_cases
@pytest.mark.parametrize("method", ["read", "fail"])
@pytest.mark.parametrize("level", ["nan", "surrogate"])
async def test_a_json_caller_gets_no_changed_value(method, level):
    async with Sandbox(Meter) as box:
        payload = msgspec.json.encode({"call": f"Meter.{method}", "args": [level]})
        with pytest.raises(parti.HandlerFailed, match=r"at `\$\[0\].*level"):
            await box.client.send(key="a", payload=payload)


async def test_a_json_caller_still_gets_null_for_none():
    async with Sandbox(Meter) as box:
        reply = await box.client.send(key="a", payload='{"call": "Meter.read", "args": ["none"]}')
        assert msgspec.json.decode(reply.payload) == {"ok": [{"level": None}]}


async def test_a_python_caller_gets_nan_but_no_broken_text():
    async with Sandbox(Meter) as box:
        meter = box.entity(Meter, "a")
        assert math.isnan((await meter.read("nan"))[0].level)
        with pytest.raises(parti.HandlerFailed, match=r"OffScaleError .* at `\$\[0\].level`"):
            await meter.fail("surrogate")
