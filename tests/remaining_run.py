"""The pytest plugin of `.ci/full`, which keeps only the tests that `.ci/run` omits."""

from collections.abc import Collection, Sequence
from typing import Final

import pytest

from tests.short_run import changed_files, chosen

# `make kube` leaves out this file, and the tests with the marker `slow_on_kube`.
OUTAGE: Final = "tests/kube/scenarios/test_outage.py"


def remaining(items: Sequence[pytest.Item], changed: Collection[str]) -> list[pytest.Item]:
    """Return the tests that a short run omits.

    A file of Kubernetes tests stays whole, because its tests continue with each other's cluster.
    """
    done = {
        item.nodeid
        for item in chosen(items, changed)
        if not item.nodeid.startswith(OUTAGE)
        and all(marker.name != "slow_on_kube" for marker in item.iter_markers())
    }
    needed = {_unit(item.nodeid) for item in items if item.nodeid not in done}
    return [item for item in items if _unit(item.nodeid) in needed]


def _unit(test: str) -> str:
    return test.partition("::")[0] if test.startswith("tests/kube/") else test


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    kept = remaining(items, changed_files())
    config.hook.pytest_deselected(items=list(set(items) - set(kept)))
    items[:] = kept
