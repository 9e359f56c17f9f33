"""Releases of an application, each of which replaces the modules of the one before."""

from __future__ import annotations

import sys
import textwrap

import pytest

from tests.parti.entities.versions.series import imported

HEADER = """
import enum, attrs, msgspec, parti, pydantic
from collections import defaultdict, deque
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from decimal import Decimal
from typing import *
from zoneinfo import ZoneInfo
from pydantic import BaseModel, Field
"""
# The tests' own methods, which run code within a turn.
METHODS = """
class Scripted:
    async def run(self, code: str) -> None:
        exec(code, globals() | {"self": self})
    async def show(self, name: str) -> str:
        value = getattr(self, name)
        return repr(await value.read(0) if isinstance(value, parti.Log) else value)
"""


@pytest.fixture
def release():
    """Return a function that imports a source as `shop`, and returns its class `Account`.

    With `previous`, that source becomes the module `v1`, and the class becomes version 2.
    """

    def load(name, source, options="):"):
        source = source.replace("Account:", f"Account(Scripted, parti.Entity{options}")
        return imported(name, HEADER + METHODS + source).Account

    def deploy(source, functions="", *, previous=None):
        source = textwrap.dedent(source)
        if previous is None:
            return load("shop", source)
        load("shop_v1", textwrap.dedent(previous))
        source = f"import shop_v1 as v1\n{source}\n{textwrap.dedent(functions)}"
        return load("shop", source, ", previous=v1.Account):\n    version = 2")

    return deploy


@pytest.fixture(autouse=True)
def _remove_modules():
    yield
    for name in [name for name in sys.modules if name.startswith("shop")]:
        del sys.modules[name]
