"""The source folders stay small, and their modules import without cycles."""

from __future__ import annotations

import graphlib
from collections import Counter

import grimp
import pytest

from tests.support.layout import ROOT, SOURCE_FOLDERS

MODULES_MAX = 20
PACKAGES = [path for folder in SOURCE_FOLDERS for path in (ROOT / folder).glob("parti*/")]


def test_no_source_folder_has_too_many_modules():
    modules = (path for package in PACKAGES for path in package.rglob("*.py"))
    counts = Counter(path.parent for path in modules if path.name != "__init__.py")
    assert counts
    assert {str(folder): count for folder, count in counts.items() if count > MODULES_MAX} == {}


@pytest.mark.slow
def test_modules_import_without_cycles():
    """Imports under `TYPE_CHECKING` and inside functions count too."""
    names = [package.name for package in PACKAGES if (package / "__init__.py").exists()]
    graph = grimp.build_graph(*names, cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    order = list(graphlib.TopologicalSorter(imports).static_order())  # raises CycleError
    assert "parti_shard.levels" in order
