"""A file of shapes holds on every Python, although pydantic names generic models differently."""

import re
from typing import Generic, TypeVar

import pydantic
import pytest

import parti
from parti.entities.testing import check_shapes

T = TypeVar("T")
U = TypeVar("U")


class Page(pydantic.BaseModel, Generic[T]):
    rows: list[T] = []
    size: int = 0


class Shelf(parti.Entity):
    page: Page[U] | None = None

    async def first(self) -> Page[U] | None:
        return self.page


def recorded(file, name):
    """Record the shapes, with the name that a Python gives the model."""
    check_shapes(file, Shelf, record=True)
    text, count = re.subn(r"Page<(~U|TypeVar)>", name, file.read_text())
    assert count > 1
    file.write_text(text)
    return text


@pytest.mark.parametrize("name", ["Page<~U>", "Page<TypeVar>"], ids=["3.11", "later"])
def test_the_file_of_any_python_passes_and_still_shows_a_change(tmp_path, name):
    text = recorded(file := tmp_path / "shapes.json", name)
    check_shapes(file, Shelf)
    file.write_text(text.replace('"size": ["int"', '"size": ["str"'))
    with pytest.raises(TypeError, match="size"):
        check_shapes(file, Shelf)


@pytest.mark.parametrize("name", ["Page<int>", "Book<TypeVar>", "Book<~U>"])
def test_another_model_is_a_change(tmp_path, name):
    recorded(file := tmp_path / "shapes.json", name)
    with pytest.raises(TypeError, match="misread"):
        check_shapes(file, Shelf)
