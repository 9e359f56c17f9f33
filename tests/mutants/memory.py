"""Mutants of warm moves, which would let a worker start with stale or partial memory."""

from typing import Final

from tests.mutants.mutant import Mutant

_OWNER: Final = "tests/parti_shard/owner/test_memory.py::test_"
_HTTP: Final = "tests/parti_sidecar/http_worker/test_warm.py::test_"
_INCOMING: Final = "parti_shard/owner/incoming_memory.py"

MEMORY: Final = (
    Mutant(
        "memory-any-epoch",
        "memory is used although another owner has served since",
        _INCOMING,
        "why_cold",
        "if memory.epoch + 1 != epoch:",
        "if memory.epoch >= epoch:",
        (_OWNER + "memory_is_cold_after_an_owner_in_between",),
    ),
    Mutant(
        "memory-partial",
        "a worker starts with a part of the memory",
        _INCOMING,
        "why_cold",
        "if not memory.complete:",
        "if False:",
        (_OWNER + "memory_is_cold_after_a_partial_transfer",),
    ),
    Mutant(
        "memory-any-format",
        "a worker gets memory that it cannot read",
        _INCOMING,
        "why_cold",
        "if worker_format not in (memory.format, ANY_FORMAT):",
        "if False:",
        (_OWNER + "memory_of_another_format_is_cold",),
    ),
    Mutant(
        "memory-late",
        "memory that arrives after the grant is kept",
        _INCOMING,
        "IncomingMemory._begin",
        "if memory.epoch < max(granted, kept.memory.epoch if kept else 0):",
        "if False:",
        (_OWNER + "memory_that_arrives_after_the_grant_is_refused",),
    ),
    Mutant(
        "memory-unbounded",
        "other members can fill a sidecar with memory",
        _INCOMING,
        "IncomingMemory._begin",
        "if memory.size_bytes > room_bytes + (kept.memory.size_bytes if kept else 0):",
        "if False:",
        (_OWNER + "all_held_memory_counts_towards_the_limit",),
    ),
    Mutant(
        "memory-of-parent-again",
        "a child gets its parent's memory long after the split",
        _INCOMING,
        "IncomingMemory._source",
        "if splits.born.get(partition) == epoch:",
        "if partition in splits.born:",
        (_OWNER + "each_child_of_a_split_gets_the_memory_of_its_parent_once",),
    ),
    Mutant(
        "memory-before-revoke",
        "memory is passed on although messages were admitted after it",
        "parti_shard/owner/warm_moves.py",
        "WarmMoves.worker_input",
        "revoked = holding is not None and holding.stage is Stage.REVOKING",
        "revoked = True",
        (_OWNER + "memory_that_is_given_before_the_revocation_is_ignored",),
    ),
    Mutant(
        "memory-overtaken",
        "the grant overtakes the memory",
        "parti_shard/owner/owner.py",
        "Owner._release",
        "if not self.warm.holds_back(holding.partition, holding.epoch):",
        "if True:",
        (_OWNER + "the_release_is_reported_when_the_memory_has_arrived",),
    ),
    Mutant(
        "memory-cut-off",
        "a worker leaves memory that its cancelled handlers had half changed",
        "parti/_serving/assignments.py",
        "Assignments._release",
        "if memory is None or assignment.cut:",
        "if memory is None:",
        ("tests/parti/test_warm.py::test_an_epoch_that_is_cut_off_sends_no_memory",),
    ),
    Mutant(
        "memory-beside-lost-request",
        "an HTTP worker leaves memory while a handler may still change it",
        "parti_sidecar/http_worker/schedule.py",
        "Schedule._note_memory",
        "elif answer.memory_format and call.sent_ms >= owned.doubtful_until_ms:",
        "elif answer.memory_format:",
        (_HTTP + "memory_is_cold_while_a_request_may_still_run",),
    ),
)
