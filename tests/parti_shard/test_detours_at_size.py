"""The detour planners of a large cluster open few tunnels. `pytest -s` prints the figures."""

import sys

import pytest

from parti_shard import detours
from parti_shard.ids import NO_MEMBER
from tests.parti_shard.detour_cluster import Cluster, S

pytestmark = pytest.mark.slow

OPENED_MAX, RELAYED_MAX = 16, 40  # by one member in one second


def after_66_of_200_have_died(zones, how):
    """Return the most tunnels a second that a member has opened, and that one has relayed."""
    dead = range(1, 67)
    cluster = Cluster(detours, zones, NO_MEMBER, lambda _, target: target in dead, how, dead)
    cluster.run(500)
    cluster.leader = 200  # which gives every session a whole lease more
    cluster.run(4 * S)
    cluster.end_sessions(dead)
    cluster.run(3 * S)
    peaks = max(cluster.opened.values()), max(cluster.relayed.values())
    sys.stdout.write(f"tunnels a second, opened and relayed: {peaks}\n")
    return peaks


THREE_ZONES = "a" * 66 + "bc" * 67


@pytest.mark.parametrize(
    ("zones", "how"),
    [(THREE_ZONES, "SILENT"), ("a" * 200, "REFUSED"), ("a" * 66 + "b" * 133 + "c", "SILENT")],
    ids=["a zone vanishes", "crashes in one zone", "the leader is alone in the third zone"],
)
def test_dead_members_cause_few_tunnels_at_each_member(zones, how):
    opened, relayed = after_66_of_200_have_died(zones, how)
    assert 0 < opened <= OPENED_MAX
    assert 0 < relayed <= RELAYED_MAX
