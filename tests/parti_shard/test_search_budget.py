"""The rates at which searches for detours begin."""

import pytest

from parti_shard.search_budget import SearchBudget


def begun(budget, now_ms, *, seems_dead=False):
    return sum(budget.take(now_ms, seems_dead=seems_dead) for _ in range(50))


@pytest.mark.parametrize(("seems_dead", "later"), [(False, 20), (True, 5)])
def test_three_searches_begin_at_once_and_then_few(seems_dead, later):
    budget = SearchBudget()
    assert begun(budget, 100_000, seems_dead=not seems_dead) == 3
    counts = [begun(budget, ms, seems_dead=seems_dead) for ms in range(100_000, 120_001, 500)]
    assert (counts[0], sum(counts[1:])) == (3, later)


def test_a_success_allows_more_searches_only_for_a_moment():
    budget = SearchBudget()
    budget.note_success(0)
    assert begun(budget, 10_000) == 3
    budget.note_success(10_000)
    budget.note_success(10_000)
    assert begun(budget, 10_000) == 16
