"""Load a code block of the manual as a module."""

import sys
from types import ModuleType

import pytest


def module(monkeypatch: pytest.MonkeyPatch, name: str, code: str) -> ModuleType:
    made = ModuleType(name)
    monkeypatch.setitem(sys.modules, name, made)
    exec(compile(code, name, "exec", dont_inherit=True), vars(made))
    return made
