"""A large cluster heals cuts about as fast as with the last release. `pytest -s` prints times."""

import sys
from types import ModuleType

import pytest

from parti_shard import detours
from tests.parti_shard.detour_cluster import Cluster, S
from tests.released.programs import LAST_RELEASE, released_text

pytestmark = pytest.mark.slow


@pytest.fixture
def last_release(monkeypatch):
    module = ModuleType("released_detours")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(released_text(LAST_RELEASE, "sidecar/parti_shard/detours.py"), vars(module))
    return module


@pytest.mark.parametrize(
    ("size", "third", "labelled", "how"),
    [
        (60, 60, True, "SILENT"),
        (20, 20, True, "REFUSED"),
        (20, 20, False, "SILENT"),
        (10, 1, True, "SILENT"),
        (10, 1, False, "SILENT"),
    ],
)
def test_a_cut_between_zones_heals_within_a_second_of_the_last_release(
    last_release, size, third, labelled, how
):
    zones = "ab" * size + "c" * third
    labels = zones if labelled else [""] * len(zones)

    def is_cut(me, target):
        return zones[me - 1] + zones[target - 1] in ("ab", "ba")

    old, new = (Cluster(each, labels, len(zones), is_cut, how) for each in (last_release, detours))
    old_ms, new_ms = old.healed_after_ms(), new.healed_after_ms()
    sys.stdout.write(f"zones of {size}: healed after {new_ms} ms, released: {old_ms} ms\n")
    assert new_ms <= old_ms + S
    assert third == 1 or new.opened.total() <= 1.05 * old.opened.total()


def test_the_leader_finds_a_zone_whose_sessions_have_ended(last_release):
    """Only the leader's direction is cut, so it gets no sign of life."""
    far, took_ms = range(1, 61), []
    for module in (last_release, detours):
        cluster = Cluster(module, "a" * 60 + "bc" * 60, 61, lambda a, b: a == 61 and b in far)
        cluster.end_sessions(far)
        took_ms.append(cluster.healed_after_ms())
    assert took_ms[1] <= took_ms[0] + S
