"""Values stay immutable under `make test-compiled`: mypyc silently drops `frozen=True`."""

import importlib
import re

import pytest

from tests.support.layout import ROOT

SOURCES = ROOT / "sidecar"
FROZEN = [
    (".".join(path.relative_to(SOURCES).with_suffix("").parts), name)
    for package in ("parti_gateway", "parti_http2")
    for path in sorted((SOURCES / package).rglob("*.py"))
    for name in re.findall(r"^class (\w+)\(.*\bfrozen=True", path.read_text(), re.MULTILINE)
]


def test_every_value_that_is_declared_frozen_is_frozen():
    assert {"Settings", "Revoke", "Hello", "Limits"} <= {name for _, name in FROZEN}
    for module, name in FROZEN:
        kind = getattr(importlib.import_module(module), name)
        value = kind(**dict.fromkeys(kind.__struct_fields__))
        with pytest.raises(AttributeError, match="immutable"):
            setattr(value, next(iter(kind.__struct_fields__), "anything"), 1)
