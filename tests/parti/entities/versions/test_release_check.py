"""What the test of shapes says about results and functions, and about a copy's imports."""

from __future__ import annotations

import importlib
import json
import re
import shutil
import sys

import msgspec
import pytest

from parti.entities._model.kinds import kind_for
from parti.entities._model.values.plain import pack
from parti.entities.testing import check_shapes
from tests.parti.entities.versions.answer_kinds import FUNCTION, NEW, OLD
from tests.parti.entities.versions.two_sources import both

CHANGED = dict.fromkeys(("Account.drive", "Account.replay", "Account.watch", "Account.summary"), 2)


@pytest.fixture
def file(tmp_path):
    return tmp_path / "shapes.json"


def as_of_0_6(file):
    """Leave in a file what release 0.6 records. `tests/released` has real ones."""
    file.write_text(
        json.dumps({x: y for x, y in json.loads(file.read_text()).items() if ":" not in x})
    )


@pytest.mark.parametrize("of_0_6", [False, True])
def test_a_new_version_has_to_accept_each_changed_result(release, file, of_0_6):
    check_shapes(file, release(OLD), record=True)
    if of_0_6:
        as_of_0_6(file)
    new = release(NEW, FUNCTION, previous=OLD)
    for accepted in ({}, dict.fromkeys(CHANGED, 1), {"Account.drive": 2}):
        with pytest.raises(TypeError) as raised:
            check_shapes(file, new, record=True, accept_results=accepted)
        named = re.findall(r"accept_results={'(.*)': 2}", str(raised.value))
        assert {*named} == {title for title, _ in CHANGED.items() - accepted.items()}
    check_shapes(file, new, record=True, accept_results=CHANGED)
    check_shapes(file, new)


RESULTS = """
@dataclass
class Renamed:
    <a~b>: int = 0
@dataclass
class Grown:
    a: int = 0
    <~b: int = 0>
@dataclass
class Same:
    a: int = 0
class Account:
    async def m(self) -> {}
"""


@pytest.mark.parametrize(
    ("result", "in_one_version", "in_a_new_one"),
    [
        ("dict[str, Same]: ...", "", ""),
        ("Any: ...", "", ""),
        ("Grown: ...", "", "version 2 changes"),
        ("int<~ | None>: ...", "", "version 2 changes"),
        ("list[Renamed]: ...", "Renamed.a is gone", "version 2 changes"),
        ("AsyncIterator[Renamed]: yield", "Renamed.a is gone", "version 2 changes"),
        ("<int~str>: ...", "was int and is str", "version 2 changes"),
        ("<int: ...~AsyncIterator[int]: yield>", "m(yield) is new", "version 2 changes"),
    ],
)
def test_the_verdict_on_a_result(release, tmp_path, result, in_one_version, in_a_new_one):
    before, after = both(RESULTS.format(result))
    for version, refusal in enumerate((in_one_version, in_a_new_one), 1):
        check_shapes(file := tmp_path / f"{version}.json", release(before), record=True)
        new = release(after, previous=before if version == 2 else None)
        if refusal:
            with pytest.raises(TypeError, match=rf"result of Account\.m, .*{re.escape(refusal)}"):
                check_shapes(file, new, record=True)
        check_shapes(
            file, new, record=True, accept_results={"Account.m": version} if refusal else {}
        )
        check_shapes(file, new)


DECODED = """
@dataclass
class Required:
    <a~b>: int
@dataclass
class Tree:
    children: list["Tree"]
    a: <int~str> = 0
class Color(enum.Enum):
    RED = 1
    <~BLUE = 2>
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("result", "sent"),
    [
        ("list[Required]", [{"b": 1}]),
        ("list[Renamed]", [{"b": 1}]),
        ("Grown", {"a": 1, "b": 1}),
        ("<Same~Grown>", {"a": 1, "b": 1}),
        ("Tree", {"children": [], "a": "x"}),
        ("Color", 2),
        ("<int~str>", "x"),
        ("<float~int>", 1),
        ("<None~int>", 1),
        ("<Any~int>", 1),
        ("int<~ | None>", None),
        ("int< | None~>", 1),
        ("<list~set>[int]", [1]),
        ("tuple[int<~, int>]", [1, 2]),
        ("Literal['a'<~, 'b'>]", "b"),
        ("Literal['a'<, 'b'~>]", "a"),
    ],
)
def test_an_accepted_result_gets_a_warning_if_older_callers_fail(
    release, file, caplog, result, sent
):
    before, after = both(DECODED + RESULTS.format(f"{result}: ..."))
    check_shapes(file, old := release(before), record=True)
    fails = False
    try:
        kind_for(old).methods["m"].result.unpack(pack(sent))
    except msgspec.ValidationError:
        fails = True
    new = release(after, previous=before)
    check_shapes(file, new, record=True, accept_results={"Account.m": 2})
    assert ("decode the result of Account.m" in caplog.text) == fails


def test_a_file_of_0_6_passes_with_a_warning_until_it_is_recorded(release, file, caplog):
    new = release(NEW, FUNCTION, previous=OLD)
    check_shapes(file, new, record=True, accept_results=CHANGED)
    complete = file.read_text()
    as_of_0_6(file)
    check_shapes(file, new)
    assert "lacks the results and functions of Account" in caplog.text
    check_shapes(file, new, record=True)
    assert file.read_text() == complete


UNITS = """
@dataclass
class Trip:
    distance: int
class Account:
    odometer: int = 0
    trips: list[Trip] = []
    history: parti.Log[int]
"""
FUNCTIONS = {
    "Trip": "@parti.converts(Account)\ndef trip(old: v1.Trip, new: Trip): ...",
    "the fields of Account": "@parti.converts(Account)\ndef f(old: v1.Account, new: Account): ...",
    "Account.history": "parti.converts(Account, 'history')(lambda miles: miles)",
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("lost", FUNCTIONS)
def test_a_function_can_be_added_but_not_lost(release, file, lost):
    def deploy(*names):
        return release(UNITS, "\n".join(FUNCTIONS[x] for x in names), previous=UNITS)

    check_shapes(file, deploy(*FUNCTIONS.keys() - {lost}), record=True)
    with pytest.raises(TypeError, match="lacks the current shape"):
        check_shapes(file, deploy(*FUNCTIONS))
    check_shapes(file, deploy(*FUNCTIONS), record=True)
    with pytest.raises(TypeError, match=f"function for {lost} in version 2 of Account is gone"):
        check_shapes(file, deploy(*FUNCTIONS.keys() - {lost}), record=True)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "member",
    ["x: list[Trip] = []", "async def m(self, x: Trip): ...", "async def m(self) -> Trip: ..."],
)
@pytest.mark.parametrize("is_raised", [False, True])
def test_a_function_has_to_cover_each_kind_that_has_its_class(release, file, member, is_raised):
    def check(account, **options):
        module = sys.modules["shop"]
        check_shapes(file, account, module.Driver, module.Other, record=True, **options)

    source = f"class Other(parti.Entity): ...{UNITS}".replace(
        "class Account:", f"class Driver(parti.Entity):\n    {member}\nclass Account:"
    )
    raised = source.replace(
        "Driver(parti.Entity):", "Driver(parti.Entity, previous=v1.Driver):\n    version = 2"
    )
    check(release(source))
    with pytest.raises(TypeError, match="converts Trip for Account, but not for Driver"):
        check(release(raised if is_raised else source, FUNCTIONS["Trip"], previous=source))
    complete = release(raised, f"@parti.converts(Driver)\n{FUNCTIONS['Trip']}", previous=source)
    check(complete, accept_results={"Driver.m": 2})


MODELS = "import dataclasses as d\n@d.dataclass\nclass Trip:\n    <miles~km>: int = 0"
ENTITIES = """
import parti
from shop.models import Trip
<~import COPY.entities, COPY.models>
class Account(parti.Entity<~, previous=COPY.entities.Account>):
    <~version = 2>
    trips: list[Trip] = []
"""


@pytest.mark.parametrize("copy", ["shop_v1", "shop.v1", "shop_old"])
@pytest.mark.parametrize("function", ["", FUNCTION.replace("v1.", "COPY.models.")])
def test_a_copy_that_imports_a_live_class_is_told_so(tmp_path, monkeypatch, file, copy, function):
    def deploy(number):
        for name, text in {"models": MODELS, "entities": ENTITIES + function * number}.items():
            (tmp_path / "shop" / f"{name}.py").write_text(both(text)[number].replace("COPY", copy))
        for name in [name for name in sys.modules if name.startswith("shop")]:
            del sys.modules[name]
        importlib.invalidate_caches()
        check_shapes(file, importlib.import_module("shop.entities").Account, record=True)

    (tmp_path / "shop").mkdir()
    monkeypatch.syspath_prepend(tmp_path)
    deploy(0)
    shutil.copytree(tmp_path / "shop", tmp_path / copy.replace(".", "/"))
    with pytest.raises(TypeError, match=f"{copy}.entities still imports shop.models.Trip"):
        deploy(1)
