"""Fails if a change could misread saved data.

To record a safe change: python -m examples.embeddings.test_shapes
"""

from pathlib import Path

from examples.embeddings.library import Library
from parti.entities.testing import check_shapes

FILE = Path(__file__).with_name("shapes.json")


def test_shapes() -> None:
    check_shapes(FILE, Library)


if __name__ == "__main__":
    check_shapes(FILE, Library, record=True)
