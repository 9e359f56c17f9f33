"""The election timeout grows only while elections fail or writes are slow."""

from parti_raft.replica.election_backoff import ElectionBackoff


def test_the_delay_grows_from_the_second_failed_term_to_a_limit_and_ends_with_a_commit():
    backoff = ElectionBackoff(election_ticks=10, term=1)
    delays = [backoff.tick(term, 1, is_writing_vote=False) for term in range(2, 10)]
    assert delays == [0, 0, 20, 60, 140, 300, 320, 320]
    assert backoff.tick(9, 9, is_writing_vote=False) == 0
    assert backoff.tick(10, 9, is_writing_vote=False) == 0


def test_a_slow_write_of_a_vote_leaves_time_for_as_slow_a_write_of_another_member():
    backoff = ElectionBackoff(election_ticks=10, term=1)
    for _ in range(60):
        backoff.tick(2, 1, is_writing_vote=True)
    assert backoff.tick(2, 1, is_writing_vote=False) > 2 * 60
