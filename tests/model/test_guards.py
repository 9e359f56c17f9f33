"""The models' guards name code and mutants that exist, and a cut-off search does not pass."""

import re

import pytest

from tests.model.search import MODELS, guards_of, judge_whole
from tests.mutants.table import MUTANTS

COMPLETE = "State-vector 92 byte, depth reached 37, errors: 0\n   767935 states, stored\n"


@pytest.mark.parametrize("model", MODELS, ids=lambda model: model.name)
def test_each_guard_names_a_mutant_of_its_function(model):
    functions = {mutant.name: mutant.inside for mutant in MUTANTS}
    in_code = [guard for guard in guards_of(model) if guard.function]
    assert len(in_code) >= {"worker": 8, "suspects": 4}.get(model.stem, 10)
    for guard in in_code:
        assert functions.get(guard.mutant) == guard.function, guard


@pytest.mark.parametrize("model", MODELS, ids=lambda model: model.name)
def test_the_table_lists_every_guard_that_the_model_uses(model):
    used = set(re.findall(r"KEPT\((\w+)\)", model.read_text())) - {"name"}
    assert used == {guard.name for guard in guards_of(model)}


@pytest.mark.parametrize(
    "output",
    [
        COMPLETE.replace("errors: 0", "errors: 1"),
        f"Warning: Search not completed\n{COMPLETE}",
        f"error: max search depth too small\n{COMPLETE}",
        "spin: turn.pml:120, Error: syntax error",
    ],
)
def test_only_a_complete_search_without_an_error_passes(output):
    assert judge_whole("turn", COMPLETE)[0]
    assert not judge_whole("turn", output)[0]
