"""A class that the program imports lazily is found, and data alone imports nothing."""

import importlib
import itertools
import sys
from typing import Any

import pytest

import parti
from parti.entities._model.answers import Answer
from parti.entities._model.values.codec import Codec
from parti.entities._model.values.plain import pack

pytestmark = pytest.mark.skipif(sys.version_info < (3, 15), reason="`lazy` needs Python 3.15")

CLASSES = """
import dataclasses, parti
class SoldOut{n}(parti.EntityError): pass
@dataclasses.dataclass
class Card{n}: pass
"""
IMPORTS = [
    "lazy from shop{n}.classes import SoldOut{n}, Card{n}",
    "lazy from shop{n}.classes import SoldOut{n} as Gone, Card{n} as Plastic",
    "lazy from shop{n} import classes",
    "lazy import shop{n}.classes",
    "lazy import shop{n}",
    "lazy from api{n} import SoldOut{n}, Card{n}",
]
_numbers = itertools.count()


@pytest.fixture
def program(tmp_path, monkeypatch):
    """Return a function that imports a program with one statement, and returns its number."""
    n = next(_numbers)
    monkeypatch.syspath_prepend(tmp_path)

    def start(statement):
        (tmp_path / f"shop{n}").mkdir()
        files = {f"shop{n}/__init__": IMPORTS[0], f"api{n}": IMPORTS[0], f"main{n}": statement}
        for name, source in {**files, f"shop{n}/classes": CLASSES}.items():
            (tmp_path / f"{name}.py").write_text(source.format(n=n))
        importlib.invalidate_caches()
        importlib.import_module(f"main{n}")
        assert f"shop{n}.classes" not in sys.modules
        return n

    return start


def raised(n):
    return Answer(error=(f"SoldOut{n}", []), module=f"shop{n}.classes").raised(parti.Entity)


def read(n, module="shop{n}.classes"):
    node = {"t": "record", "c": [module.format(n=n), f"Card{n}", False], "v": {}}
    return Codec(Any, "it").read_exact(pack(node))


@pytest.mark.parametrize("statement", IMPORTS)
@pytest.mark.parametrize("decode", [raised, read])
def test_the_first_value_has_its_class(program, statement, decode):
    n = program(statement)
    assert type(decode(n)).__module__ == f"shop{n}.classes"


def test_a_former_module_may_import_a_moved_class_lazily(program):
    n = program(IMPORTS[0])
    assert type(read(n, "main{n}")).__module__ == f"shop{n}.classes"


def test_a_module_that_only_the_data_names_is_not_imported(program):
    n = program("lazy import json")
    assert type(raised(n)) is parti.EntityError
    with pytest.raises(TypeError, match="is not known"):
        read(n)
    assert f"shop{n}" not in sys.modules
