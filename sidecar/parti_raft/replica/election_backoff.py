"""Lengthen the election timeout while elections take longer than it.

An election needs two syncs in a row: the candidate's vote, and then a voter's. If the timeout ends
first, the next candidacy discards those votes, and no leader is ever elected. So the timeout grows
by the time that this member's own writes take during an election, and for the sake of other
members' disks also with each term that fails. It is back to normal once a leader has committed an
entry. Raft's safety depends on no timeout, and neither do leases depend on this one.
"""

FAILED_TERMS_IGNORED = 1  # a split vote happens on healthy disks too
TICKS_PER_WRITING_TICK = 3  # this member's sync, another member's, and a margin
DELAY_TIMEOUTS_MAX = 32  # the longest delay, in election timeouts


class ElectionBackoff:
    """Computes the ticks to add to the election timeout."""

    def __init__(self, election_ticks: int, term: int) -> None:
        self._election_ticks = election_ticks
        self._term = term
        self._terms_begun = 0  # since a leader last committed an entry
        self._for_terms = 0
        self._for_writes = 0

    def tick(self, term: int, applied_term: int, *, is_writing_vote: bool) -> int:
        """Let one tick pass, and return the delay."""
        longest = DELAY_TIMEOUTS_MAX * self._election_ticks
        if term != self._term:
            if self._terms_begun > FAILED_TERMS_IGNORED:
                self._for_terms = min(longest, 2 * (self._for_terms + self._election_ticks))
            self._term = term
            self._terms_begun += 1
            self._for_writes = 0
        if applied_term == term:
            self._terms_begun = self._for_terms = self._for_writes = 0
        elif is_writing_vote:
            self._for_writes += TICKS_PER_WRITING_TICK
        return min(longest, self._for_terms + self._for_writes)
