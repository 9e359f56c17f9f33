"""Mutants of announced moves, which would cut a call off, stall a drain or break older members."""

from typing import Final

from tests.mutants.mutant import Mutant

_OWNER: Final = "tests/parti_shard/owner/test_quiet_moves.py::test_"
_LEADER: Final = "tests/parti_shard/leader/test_announcements.py::test_"
_LOAD: Final = "tests/parti_shard/owner/test_reported_load.py::test_"
_QUIET_MOVES: Final = "parti_shard/owner/quiet_moves.py"
_ANNOUNCEMENTS: Final = "parti_shard/leader/announcements.py"

MOVES: Final = (
    Mutant(
        "move-during-a-call",
        "the owner revokes its epoch while a long call runs",
        _QUIET_MOVES,
        "QuietMoves.hand_over_idle",
        "and not move.holding.running_calls()",
        "and True",
        (_OWNER + "a_partition_with_a_long_call_keeps_serving_and_moves_when_that_call_ends",),
    ),
    Mutant(
        "move-pause-behind-a-long-call",
        "messages are delayed although a long call rules out a quiet moment",
        _QUIET_MOVES,
        "QuietMoves._pause_some",
        "slow = self._with_old_calls() if free else set()",
        "slow = set()",
        (_OWNER + "a_partition_with_a_long_call_keeps_serving_and_moves_when_that_call_ends",),
    ),
    Mutant(
        "move-pause-never-ends",
        "messages wait for the whole patience",
        _QUIET_MOVES,
        "QuietMoves._forget",
        "holding.paused = False",
        "pass",
        (_OWNER + "an_abandoned_pause_keeps_the_order_and_lasts_at_most_a_tick_longer",),
    ),
    Mutant(
        "move-unpaced",
        "all announced partitions are handed over at once",
        _QUIET_MOVES,
        "QuietMoves._has_room",
        "begun = len(self._paused) + len(self._revoked)",
        "begun = len(self._paused)",
        (_OWNER + "slow_handovers_count_against_the_limit_until_the_next_grant",),
    ),
    Mutant(
        "move-outlasts-the-shutdown",
        "the process exits in the middle of a handover",
        _QUIET_MOVES,
        "QuietMoves._last_start_ms",
        "return now_ms + within_ms - self._core.limits.handover_ms - MOVE_MARGIN_MS",
        "return now_ms + within_ms",
        (_OWNER + "a_shutdown_leaves_time_for_a_whole_handover",),
    ),
    Mutant(
        "move-announced-to-old-members",
        "the leader proposes a command that members of 0.2 cannot read",
        _ANNOUNCEMENTS,
        "Announcements.begin",
        "patient = table.level >= ANNOUNCED_MOVES_LEVEL and table.policy.move_patience_ms > 0",
        "patient = table.policy.move_patience_ms > 0",
        (_LEADER + "nothing_is_announced_below_level_3_or_without_patience",),
    ),
    Mutant(
        "move-patience-restarts",
        "changes of the target keep a drain from ending",
        _ANNOUNCEMENTS,
        "Announcements.follow",
        "self.since_ms.setdefault(partition, now_ms)",
        "self.since_ms[partition] = now_ms",
        (_LEADER + "a_drain_gets_another_target_without_new_patience",),
    ),
    Mutant(
        "move-to-a-leaving-member",
        "an announcement keeps a target that can no longer receive",
        _ANNOUNCEMENTS,
        "Announcements._is_wanted",
        "if target not in receivers and standings.get(target) is not Standing.UNHEARD:",
        "if False:",
        (_LEADER + "a_drain_gets_another_target_without_new_patience",),
    ),
    Mutant(
        "load-of-zero-reported",
        "the leader takes a light partition for one that the worker cannot start",
        "parti_shard/owner/reported_load.py",
        "ReportedLoad.take",
        "whole = {partition: int(each) for partition, each in self._unsent.items() if each >= 1}",
        "whole = {partition: int(each) for partition, each in self._unsent.items()}",
        (_LOAD + "fractions_are_carried_over_and_no_zero_is_reported",),
    ),
)
