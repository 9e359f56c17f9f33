"""Mutants of the search for detours, and of the move of a stream to another path."""

from typing import Final

from tests.mutants.mutant import Mutant

_PLANNER: Final = "tests/parti_shard/test_detours.py::test_"
_MOVES: Final = "tests/parti_sidecar/peer_api/test_movable_stream.py::test_"

DETOURS: Final = (
    Mutant(
        "relay-behind-a-detour",
        "a search tries a relay that this member cannot dial",
        "parti_shard/detours.py",
        "DetourPlanner._ways",
        "unfit = {self._me, target, search.replaced, *self._detours}",
        "unfit = {self._me, target, search.replaced}",
        (_PLANNER + "a_member_that_needs_a_detour_itself_is_not_tried_as_a_relay",),
    ),
    Mutant(
        "searches-without-a-budget",
        "dead members overload the leader",
        "parti_shard/search_budget.py",
        "SearchBudget.take",
        "if full_at_ms > now_ms + SEARCHES_AT_ONCE * every_ms:",
        "if False:",
        (_PLANNER + "the_leader_searches_for_dead_members_slowly_and_in_turn",),
    ),
    Mutant(
        "stream-moves-before-its-frames",
        "the return from a detour loses messages",
        "parti_sidecar/peer_api/movable_stream.py",
        "MovableStream._advance",
        "if move.peer_has_sent is None or self._received < move.peer_has_sent:",
        "if move.peer_has_sent is None:",
        (_MOVES + "moves_in_a_row_keep_every_frame_in_order",),
    ),
)
