"""Mutants of the rules that keep a cluster serving through stops, slow disks and restarts."""

from __future__ import annotations

from typing import Final

from tests.mutants.mutant import Mutant

_SIM: Final = "tests/sim/test_outages.py::test_"
_STALLS: Final = "tests/sim/test_disk_stalls.py::test_"
_RETURNS: Final = "tests/parti_shard/leader/test_returns.py::test_"
_BACKOFF: Final = "tests/parti_raft/replica/test_election_backoff.py::test_"
_RULES: Final = (
    "tests/parti_shard/leader/test_voter_rules.py"
    "::test_votes_go_to_members_that_stay_and_are_spread_over_nodes"
)
_VOTER_RULES: Final = "parti_shard/leader/voter_rules.py"

OUTAGES: Final = (
    Mutant(
        "vote-kept-at-a-stop",
        "two graceful stops lose the quorum",
        "parti_shard/leader/voters.py",
        "Voters._candidate",
        "stopping=self._is_stopping(member),",
        "stopping=False,",
        (_SIM + "stopping_voters_fail_no_request",),
    ),
    Mutant(
        "vote-to-a-stopping-learner",
        "the vote leaves with its new holder",
        _VOTER_RULES,
        "_stays",
        "return given.members[member].reported and not given.members[member].stopping",
        "return given.members[member].reported",
        (_RULES,),
    ),
    Mutant(
        "vote-to-an-unheard-learner",
        "a new leader promotes a member that is shutting down",
        _VOTER_RULES,
        "_stays",
        "return given.members[member].reported and not given.members[member].stopping",
        "return not given.members[member].stopping",
        (_RULES,),
    ),
    Mutant(
        "vote-count-below-three",
        "graceful stops leave the log on a single disk",
        _VOTER_RULES,
        "_demote_stopping",
        "if not VOTERS_DESPITE_DEATHS <= len(voters) - 2 < staying * 2 <= len(voters):",
        "if not len(voters) - 2 < staying * 2 <= len(voters):",
        (_RULES,),
    ),
    Mutant(
        "vote-left-in-a-joint-change",
        "a voter exits while the old majority still needs it",
        "parti_shard/member/own_vote.py",
        "may_hand_over_vote",
        "if me in conf.voters_outgoing:",
        "if False:",
        (_SIM + "a_learner_that_is_promoted_as_it_stops_hands_the_vote_on",),
    ),
    Mutant(
        "vote-gained-while-closing",
        "a member exits with a vote that it has just got",
        "parti_sidecar/membership/drain.py",
        "Leaving.leave",
        "if not await self._wait_for_vote():",
        "if False:",
        (_SIM + "a_learner_that_is_promoted_as_it_stops_hands_the_vote_on",),
    ),
    Mutant(
        "vote-wait-without-end",
        "a stop under an older leader takes all its time",
        "parti_sidecar/membership/drain.py",
        "Leaving._wait_for_vote",
        "await self._until(lambda: is_settled() or self._sidecar.now_ms() >= self._vote_until_ms)",
        "await self._until(is_settled)",
        (_SIM + "a_stop_waits_for_the_vote_only_for_a_bounded_time",),
    ),
    Mutant(
        "vote-stop-never-reported",
        "the session closes before the leader hears of the stop",
        "parti_shard/leases/own_session.py",
        "OwnSession.next_frame",
        "if self._close_is_due(table, now_ms) and not must_report:",
        "if self._close_is_due(table, now_ms):",
        ("tests/parti_shard/leases/test_own_session.py::test_a_stop_is_reported_before_closing",),
    ),
    Mutant(
        "election-never-delayed",
        "slow disks elect no leader",
        "parti_raft/replica/replica.py",
        "Replica.tick",
        "self.raw.delay_elections(delay)",
        "pass",
        (_SIM + "a_lost_leader_is_replaced_within_eight_terms_on_slow_disks",),
    ),
    Mutant(
        "election-delay-stays",
        "elections stay slow after the disks have recovered",
        "parti_raft/replica/election_backoff.py",
        "ElectionBackoff.tick",
        "if applied_term == term:",
        "if False:",
        (
            _BACKOFF
            + "the_delay_grows_from_the_second_failed_term_to_a_limit_and_ends_with_a_commit",
        ),
    ),
    Mutant(
        "return-below-its-level",
        "the tables of members differ after a snapshot",
        "parti_shard/state_machine/table.py",
        "Table._grant",
        "if self.level >= FORMER_OWNERS_LEVEL:",
        "if True:",
        (_RETURNS + "no_former_owner_is_recorded_below_level_5_whose_snapshots_would_lose_it",),
    ),
    Mutant(
        "return-to-the-latest-owner",
        "a roll forgets where partitions began",
        "parti_shard/state_machine/table.py",
        "Table._remember_owner",
        "self.former.setdefault(partition, last)",
        "self.former[partition] = last",
        (_RETURNS + "partitions_return_after_a_roll_in_little_more_than_two_moves",),
    ),
    Mutant(
        "returns-urgent-after-a-crash",
        "partitions return to a crashing application at every start",
        "parti_shard/placement/planning.py",
        "_classify",
        "if cause is not Cause.REBALANCE or (returns and target not in given.crashed):",
        "if cause is not Cause.REBALANCE or returns:",
        (_RETURNS + "returns_to_a_crashing_application_obey_the_policy",),
    ),
    Mutant(
        "graceful-stop-taken-for-a-crash",
        "a restarted member waits for its partitions",
        "parti_shard/leader/standings.py",
        "Standings._has_crashed",
        "if intent is Intent.DRAIN or (report is not None and report.draining):",
        "if intent is Intent.DRAIN:",
        (_RETURNS + "only_returns_after_a_graceful_restart_ignore_the_policy",),
    ),
    Mutant(
        "return-from-a-cordon",
        "a cordoned member loses partitions",
        "parti_shard/placement/planning.py",
        "make_plan",
        "del targets[partition]",
        "pass",
        (_RETURNS + "a_cordoned_member_keeps_the_partitions_of_one_that_has_returned",),
    ),
    Mutant(
        "return-to-a-failing-worker",
        "a partition goes back to where it cannot start",
        "parti_shard/leader/coordinator.py",
        "Coordinator._make_plan",
        "failed=self._members.failed,",
        "failed={},",
        (_RETURNS + "a_partition_does_not_return_to_a_worker_that_could_not_start_it",),
    ),
    Mutant(
        "return-beyond-the-share",
        "a returning member is overloaded",
        "parti_shard/placement/returns.py",
        "_returned",
        "if all_fit or carried[member] <= shares[member]:",
        "if True:",
        (_RETURNS + "partitions_return_only_as_far_as_balance_allows_and_then_rest",),
    ),
    Mutant(
        "flapping-never-waits",
        "a member that comes and goes stalls partitions each time",
        "parti_shard/placement/flapping.py",
        "Flapping.expired",
        "elif before.session != session:",
        "elif False:",
        (_RETURNS + "a_flapping_member_waits_longer_each_time_and_explain_says_so",),
    ),
    Mutant(
        "flapping-majority-waits",
        "one member gets all partitions",
        "parti_shard/placement/flapping.py",
        "Flapping.reasons",
        "return found if len(found) * 2 <= len(able) else {}",
        "return found",
        (_RETURNS + "no_member_waits_if_most_have_lost_their_leases",),
    ),
    Mutant(
        "failover-among-slow-disks",
        "members lose their sessions although all disks are equally slow",
        "parti_shard/leases/own_session.py",
        "OwnSession.disks_measured",
        "elif self.holder.awaits_log and commit_ms < self._stall_ms:",
        "elif self.holder.awaits_log:",
        (_STALLS + "no_session_ends_because_one_disk_is_slow_or_all_stall",),
    ),
    Mutant(
        "slow-disk-keeps-its-partitions",
        "a member that never has a lease renews its session after each write",
        "parti_shard/leases/own_session.py",
        "OwnSession.disks_measured",
        "if self.holder.is_live(now_ms):",
        "if True:",
        (_STALLS + "a_disk_that_is_too_slow_for_a_lease_loses_its_partitions",),
    ),
    Mutant(
        "transfer-to-a-stalled-disk",
        "a stalled leader begins an election that cannot end",
        "parti_shard/leader/voters.py",
        "Voters._await_other_disks",
        "return not 0 < self._probe_index <= raw.commit_index",
        "return False",
        (_STALLS + "a_stalled_leader_stays_if_the_others_could_not_elect_a_successor",),
    ),
)
