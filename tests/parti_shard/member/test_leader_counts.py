"""The counters behind the alert about an unstable leader."""

import pytest

from tests.parti_shard.member_harness import A, B, C, Harness


@pytest.mark.parametrize(("how", "takeovers"), [("transfer", 0), ("crash", 1)])
def test_a_new_leader_counts_once_and_only_a_loss_as_a_takeover(how, takeovers):
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    old = harness.leader
    others = [harness.up(each) for each in (A, B, C) if each != old]
    before = [each.leader_changes for each in others]
    if how == "crash":
        harness.crash(old)
    else:
        harness.up(old).replica.raw.transfer_leader(others[0].me)
    harness.wait(lambda: harness.leader not in (None, old))
    harness.run(200)
    assert [each.leader_changes - 1 for each in others] == before
    assert sum(each.replica.raw.takeovers for each in others) == takeovers


def test_the_start_of_the_only_voter_is_no_takeover():
    harness = Harness(A)
    harness.wait(harness.settled)
    assert harness.up(A).replica.raw.takeovers == 0
