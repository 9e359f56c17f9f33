"""Mutants of the order of an entity's reads and turns."""

from typing import Final

from tests.mutants.mutant import Mutant

_READS: Final = "parti_shard/messages/ordered_reads.py"
_TESTS: Final = "tests/parti_shard/member/test_shared_calls.py::test_"

READS: Final = (
    Mutant(
        "read-passes-its-own-turns",
        "a read misses its client's earlier turns",
        _READS,
        "OrderedReads.group",
        "if has_queue and (key, sender) not in by_key.senders:",
        "if has_queue:",
        (_TESTS + "a_read_follows_its_turns_although_many_calls_of_others_are_between",),
    ),
    Mutant(
        "read-waits-for-other-clients",
        "a read waits behind another client's backlog",
        _READS,
        "OrderedReads.group",
        "if has_queue and (key, sender) not in by_key.senders:",
        "if not has_queue:",
        (_TESTS + "other_reads_pass_at_once",),
    ),
    Mutant(
        "turn-recalls-no-reads",
        "a turn overtakes its client's earlier reads",
        _READS,
        "OrderedReads.group",
        "self._recall(by_key, key, sender)",
        "pass",
        (_TESTS + "a_turn_follows_its_senders_reads_that_pass_another_backlog",),
    ),
    Mutant(
        "turn-of-a-free-key-recalls-no-reads",
        "a turn overtakes its client's reads once the other backlog is gone",
        "parti_shard/owner/delivery.py",
        "_next_by_key",
        "if by_key.may_pass(item.key, limit) and not worker.ordered_reads.follows_reads(item):",
        "if by_key.may_pass(item.key, limit):",
        (_TESTS + "a_turn_follows_its_senders_reads_that_pass_another_backlog",),
    ),
    Mutant(
        "recalled-reads-ignore-reports",
        "recalled reads wait behind turns that await",
        _READS,
        "OrderedReads._recall",
        "self._queues[read] = by_key",
        "pass",
        (_TESTS + "a_report_releases_the_reads_that_a_turn_has_recalled",),
    ),
    Mutant(
        "report-releases-every-key",
        "a read passes turns that never await",
        _READS,
        "OrderedReads.release",
        "for read in [read for read in self._queues if read.key in awaiting_keys]:",
        "for read in list(self._queues):",
        (_TESTS + "reads_pass_in_order_when_their_entitys_turn_awaits",),
    ),
    Mutant(
        "released-read-waits-again",
        "a read needs a report for each queue of a member",
        _READS,
        "OrderedReads._move",
        "read.passes = Passes.ALL",
        "pass",
        (_TESTS + "one_report_takes_a_read_through_all_queues_of_a_member",),
    ),
    Mutant(
        "released-turn-loses-its-place",
        "a call that a new worker runs as a turn changes its place",
        _READS,
        "OrderedReads._move",
        "moving = [(group, read) for group, read in groups if group is not key]",
        "moving = groups",
        (_TESTS + "a_waiting_read_whose_method_becomes_a_turn_keeps_its_place",),
    ),
)
