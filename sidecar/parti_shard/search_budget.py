"""Limits how many searches for a detour a member begins, and how many reach one relay.

Many dead members look like a cut between zones, until a probe passes. So searches begin slowly, and
each one that finds a way allows several more. The cost of a crash then does not grow with the
number of dead members, while a large cut takes only two or three probes longer than a small one.
"""

from typing import Final
from zlib import crc32

from parti_shard.ids import MemberId

SEARCHES_AT_ONCE: Final = 3  # after a quiet time, at each of the two rates
SEARCH_EVERY_MS: Final = 1_000
SEARCH_FOR_DEAD_EVERY_MS: Final = 4_000
SEARCHES_PER_SUCCESS: Final = 8
SUCCESS_COUNTS_MS: Final = 2_000
SEARCHES_PER_RELAY: Final = 32  # in a turn; one relay could not carry a cut between more members
TURN_MS: Final = 1_000


def has_turn(me: MemberId, relay: MemberId, members: int, now_ms: int, *, is_in_use: bool) -> bool:
    """Return whether a search may prefer this relay, which another of this member may be using.

    In a large cluster only a random share of the members may, or all searches would meet at the
    leader or in a small zone. The relay cannot protect itself: a refusal costs a TLS handshake too.
    """
    if is_in_use:
        return members * SEARCHES_AT_ONCE <= SEARCHES_PER_RELAY
    return crc32(b"%d %d %d" % (me, relay, now_ms // TURN_MS)) % members < SEARCHES_PER_RELAY


class SearchBudget:
    """Two token buckets, so that members which seem dead never delay the search for another."""

    def __init__(self) -> None:
        self._full_at_ms = {False: 0, True: 0}  # by `seems_dead`
        self._earned = 0
        self._earned_until_ms = 0

    def has_succeeded(self, now_ms: int) -> bool:
        """Return whether a search has just found a way."""
        return now_ms < self._earned_until_ms

    def note_success(self, now_ms: int) -> None:
        """Allow further searches, because one has found a way."""
        self._earned = SEARCHES_PER_SUCCESS + (self._earned if self.has_succeeded(now_ms) else 0)
        self._earned_until_ms = now_ms + SUCCESS_COUNTS_MS

    def take(self, now_ms: int, *, seems_dead: bool) -> bool:
        """Return whether a search may begin now, and count it if so."""
        if self._earned and self.has_succeeded(now_ms):
            self._earned -= 1
            return True
        every_ms = SEARCH_FOR_DEAD_EVERY_MS if seems_dead else SEARCH_EVERY_MS
        full_at_ms = max(self._full_at_ms[seems_dead], now_ms) + every_ms
        if full_at_ms > now_ms + SEARCHES_AT_ONCE * every_ms:
            return False
        self._full_at_ms[seems_dead] = full_at_ms
        return True
