"""Values of the standard library load, whichever version of Python has saved them."""

import json
import sys

import pytest

from tests.parti.entities.standard_values import TABLE, VALUES, kind_of, saved

STATES = json.loads(TABLE.read_text())


def loaded(value, state):
    kind = kind_of(value)
    return kind.state.decode(kind.restored(1, state)[0])


@pytest.mark.parametrize("name", VALUES)
def test_a_state_of_each_python_loads(name, monkeypatch):
    value = VALUES[name]
    for module in ("pathlib._local", "fractions"):  # a worker need not have imported them
        monkeypatch.delitem(sys.modules, module, raising=False)
    for state, versions in {**STATES[name], saved(value).hex(): "this one"}.items():
        fields = loaded(value, bytes.fromhex(state))
        assert fields == {"untyped": value, "typed": value}, versions
        assert repr(fields["typed"]) == repr(value), versions
        if (name, versions) != ("Monday", "3.11"):
            assert repr(fields["untyped"]) == repr(value), versions


def test_a_class_of_another_module_is_still_unknown():
    [state] = (x for x, versions in STATES["Path"].items() if versions == "3.13")
    with pytest.raises(TypeError, match=r"shoplib\._local\.PosixPath is not known"):
        loaded(VALUES["Path"], bytes.fromhex(state).replace(b"pathlib", b"shoplib"))
