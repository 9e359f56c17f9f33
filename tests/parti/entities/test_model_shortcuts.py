"""The shortcuts for pydantic models change no verdict, byte or warning."""

from __future__ import annotations

import copy

import pytest

from parti.entities._model.values import records
from tests.parti.entities.generated_models import case, outcome
from tests.support.seeds import chosen_seeds

CASES = 90


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(3, new=20))
def test_saving_has_the_same_outcome_without_the_shortcuts(seed, monkeypatch):
    cases = [case(seed * CASES + number) for number in range(CASES)]
    quick = [outcome(hint, copy.deepcopy(value)) for hint, value in cases]
    monkeypatch.setattr(records, "attributes_of_all", lambda x: [*map(records.attributes, x)])
    for (hint, value), found in zip(cases, quick, strict=True):
        assert found == outcome(hint, copy.deepcopy(value)), f"PARTI_SEED={seed}: {value!r}"
    assert {state is None for state, *_ in quick} == {True, False}
