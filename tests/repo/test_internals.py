"""Undocumented names that parti relies on, and whose loss would raise no error."""

import asyncio
import dataclasses
from typing import Protocol

import attrs
import pytest
import uvloop
from kopf._cogs.clients import watching

from parti.entities._model.values import hints, records
from tests.parti_common.streams.stream_harness import pair


def test_the_watches_of_kopf_log_below_the_name_that_the_operator_silences():
    assert watching.logger.name.startswith("kopf._cogs.clients.")


def test_protocols_and_frozen_dataclasses_are_recognized():
    class Named(Protocol):
        name: str

    assert hints.options(Named) == (hints.ANYTHING,)
    assert records.is_frozen(dataclasses.make_dataclass("Point", ["x"], frozen=True))
    assert records.is_frozen(attrs.make_class("Point", ["x"], frozen=True))
    assert not records.is_frozen(attrs.make_class("Point", ["x"]))


@pytest.mark.parametrize("loop", [asyncio, uvloop], ids=["asyncio", "uvloop"])
def test_a_frame_stream_recognizes_uvloop(loop):
    async def is_recognized():
        async with pair() as (one, _):
            return one.stream._on_uvloop

    assert loop.run(is_recognized()) == (loop is uvloop)
