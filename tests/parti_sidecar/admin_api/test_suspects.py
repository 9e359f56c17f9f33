"""How the admin API lists the partitions that may have killed a worker."""

from parti_shard.protocol.suspects import Activity, Suspect
from parti_sidecar.admin_api.suspects import LISTED_MAX, suspect_messages


def test_a_confined_partition_comes_first_with_its_time_and_cause():
    others = [Suspect(each, Activity.RUNNING, 1, 5, is_confined=False) for each in range(300)]
    confined = Suspect(900, Activity.LOADING, 2, 4_000, is_confined=True)
    first, *rest = suspect_messages([*others, confined], 10_000)
    assert (first.partition, first.confined, first.since_unix_ms) == (900, True, 6_000)
    assert "2 times" in first.cause
    assert "loaded" in first.cause
    assert [each.partition for each in rest] == list(range(LISTED_MAX - 1))
