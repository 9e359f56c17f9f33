"""Every spelling of a type behaves as its plain expansion does, in every place.

Replay a seed with `PARTI_SEED=7`, or run more with `PARTI_SEED=0-999`.
"""

import re

import msgspec
import pytest

from parti.entities._checks import release_check
from parti.entities._model.kinds import kind_for
from parti.entities._model.values.plain import to_json
from parti.entities._model.wire import Call
from parti.entities.testing import check_shapes
from tests.parti.entities.spellings.places import PLACES, REFUSALS, read, write
from tests.parti.entities.spellings.programs import Program, imported
from tests.support.seeds import chosen_seeds

SEEDS = chosen_seeds(100, new=200)
BATCH = 5


def shown(place, value):
    """Return a value's text. In an error's record, a generic model may lose its arguments."""
    if place == "error" and "(part=" in repr(value):
        return without_arguments(repr(value))
    return repr(value)


def without_arguments(text):
    return re.sub(r"(?<=Model)\[.*?\](?=\(items)", "", text)


def outcome(module, place, value):
    try:
        return shown(place, read(module, place, write(module, place, value)))
    except REFUSALS:
        return "refused"


def from_json(module):
    call = Call("put", [msgspec.Raw(to_json(module.value()))], {})
    return repr(kind_for(module.Shop).methods["put"].read(call, msgpack=False))


def behaviour(module, program):
    kind = kind_for(module.Shop)
    found = {place: outcome(module, place, module.value()) for place in PLACES}
    shapes = {"shape": kind.described().shape, "results": release_check.shape_of(kind)}
    return found | shapes | {"JSON": program.has_clear_plain_form and from_json(module)}


def misfits(module):
    try:
        given = repr(module.misfit())
    except ValueError:  # pydantic refuses it
        return "", {}
    return given, {place: outcome(module, place, module.misfit()) for place in PLACES}


def check(program, file):
    with imported(program.plain) as module:
        expected, expected_misfits = behaviour(module, program), misfits(module)[1]
        assert expected["field"] == repr(module.value())
        saved = {place: write(module, place, module.value()) for place in PLACES}
    with imported(program.spelled) as module:
        assert behaviour(module, program) == expected
        # The spelling may change between two releases.
        for place, data in saved.items() if program.has_clear_plain_form else ():
            assert shown(place, read(module, place, data)) == expected[place], place
        # Release 0.8 may have accepted a value that the plain expansion refuses.
        given, outcomes = misfits(module)
        for place, found in outcomes.items() if expected_misfits else ():
            is_as_given = given in (found, without_arguments(found))
            assert is_as_given or found == expected_misfits[place], place
        check_shapes(file, module.Shop, record=True)
    if "Order" in expected["shape"]:
        renamed = program.spelled.replace("rebate: int", "discount: int")
        with imported(renamed) as module, pytest.raises(TypeError, match=r"Order\.rebate is gone"):
            check_shapes(file, module.Shop)


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")  # of a value that does not fit
@pytest.mark.filterwarnings("ignore:Item .* is using the `ReadOnly` qualifier")  # of pydantic
@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("first", SEEDS[::BATCH])
def test_a_spelling_behaves_as_its_plain_expansion(first, tmp_path):
    for seed in range(first, min(first + BATCH, SEEDS.stop)):
        program = Program(seed)
        try:
            check(program, tmp_path / f"{seed}.json")
        except BaseException as error:
            source = program.spelled.partition("rows: list[T]")[2]
            error.add_note(f"replay with PARTI_SEED={seed}{source}")
            raise
