"""Saved texts get their annotated type only in a class that uses its arguments as keys."""

import linecache

import pytest

from parti.entities._model.values.codec import warn_once
from parti.entities.testing import Sandbox
from tests.parti.entities.findings import checked, having
from tests.parti.entities.spellings.programs import imported
from tests.parti.entities.spellings.styles import AS_GIVEN, AS_TEXT, counts, source

pytestmark = pytest.mark.slow


async def filled_as_by_0_8(style, folder, row="Row"):
    """Return a database with one visit of the first key. `Any` saves what that release did."""
    url = f"sqlite:///{folder}/visits.db"
    with imported(source(style, "UUID", row, "object, object")) as module:
        assert await counts(module, url, "UUID", [1]) == [1]
    warn_once.cache_clear()
    return url


@pytest.mark.parametrize("style", AS_GIVEN | AS_TEXT)
async def test_a_program_finds_its_saved_rows_and_its_new_ones(style, tmp_path):
    url = await filled_as_by_0_8(style, tmp_path)
    with imported(source(style, "UUID", "Row")) as module:
        assert await counts(module, url, "UUID", [1, 2, 1]) == [2, 1, 3]
        assert await counts(module, url, "UUID", [2, 1]) == [2, 4]


@pytest.mark.parametrize("cause", ["texts", "no source", "deep code"])
async def test_keys_that_are_kept_are_named_by_a_warning_and_by_check(cause, tmp_path, caplog):
    style = "str" if cause == "texts" else "directly"
    url, code = await filled_as_by_0_8(style, tmp_path), source(style, "UUID", "Row")
    if cause == "deep code":
        code = code.replace("return count(self.rows[key])", "return 1" + " * 1" * 500)
    with imported(code) as module:
        if cause == "no source":
            del linecache.cache[module.visit.__code__.co_filename]
        assert having(await checked(module, url), "changes", "keys in Visits.rows are kept")
        assert await counts(module, url, "UUID", [2]) == [1]
    assert "keys in Visits.rows are kept" in caplog.text


@pytest.mark.parametrize(("style", "is_named"), [("str", True), ("directly", False)])
async def test_computed_keys_are_named_if_loading_converts_them(style, is_named, tmp_path, caplog):
    url, text = await filled_as_by_0_8(style, tmp_path, "int"), "keys in Visits.rows are loaded"
    with imported(source(style, "UUID", "int")) as module:
        assert (text in "".join(await checked(module, url))) == is_named
        await counts(module, url, "UUID", [2])
    assert (text in caplog.text) == is_named


async def test_an_attribute_of_a_key_is_another_form_even_if_a_record_has_its_name():
    code = source("directly", "Size", "Row").replace("self.rows[key]", "self.rows[key.value]")
    code = code.replace("self.rows.get(key)", "self.rows.get(key.value)")
    code = code.replace("    n: int", "    n: int\n    value: int = 0")
    with imported(f"import enum\nSize = enum.Enum('Size', {{'S': 's'}}){code}") as module:
        async with Sandbox(module.Visits, partitions=1) as box:
            visits = box.entity(module.Visits, "a")
            assert [await visits.visit(module.Size.S, "") for _ in range(2)] == [1, 2]
