"""Untraced contexts in a program that loads OpenTelemetry late. tests/traced has the tracers."""

import sys
from contextvars import ContextVar, copy_context
from types import ModuleType

import pytest

from parti_common.untraced import untraced


@pytest.mark.parametrize("begun", [("trace",), ("trace", "context")], ids="+".join)
def test_a_context_is_returned_while_a_thread_imports_opentelemetry(monkeypatch, begun):
    monkeypatch.delitem(sys.modules, "opentelemetry.context", raising=False)
    for name in begun:  # an import registers its module before it runs the module's code
        monkeypatch.setitem(sys.modules, f"opentelemetry.{name}", ModuleType(name))
    user, context = ContextVar("user"), copy_context()
    context.run(user.set, "alice")

    assert context.run(untraced)[user] == "alice"
