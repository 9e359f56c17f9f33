"""Fails if a change could misread saved data.

To record a safe change: python -m examples.agent.test_shapes
"""

from pathlib import Path

from examples.agent.chat import Chat
from parti.entities.testing import check_shapes

FILE = Path(__file__).with_name("shapes.json")


def test_shapes() -> None:
    check_shapes(FILE, Chat)


if __name__ == "__main__":
    check_shapes(FILE, Chat, record=True)
