"""Every example with Python entities has a test of shapes, and passes it."""

from __future__ import annotations

import pytest

from tests.manual.pages import ROOT
from tests.manual.terminal import type_in

MODULES = sorted(
    x for x in (ROOT / "examples").rglob("*.py") if b"(parti.Entity)" in x.read_bytes()
)


@pytest.mark.process
@pytest.mark.parametrize("module", MODULES, ids=lambda path: path.stem)
def test_the_recorded_shapes_are_those_of_the_classes(module):
    package = ".".join(module.parent.relative_to(ROOT).parts)
    # A process of its own, because a shape has the subclasses that other tests have imported.
    type_in(ROOT, f"python -c 'import {package}.test_shapes as x; x.test_shapes()'")
