"""Fails if a change could misread saved data.

To record a safe change: python -m examples.metering.test_shapes
"""

from pathlib import Path

from examples.metering.metering import Tenant
from parti.entities.testing import check_shapes

FILE = Path(__file__).with_name("shapes.json")


def test_shapes() -> None:
    check_shapes(FILE, Tenant)


if __name__ == "__main__":
    check_shapes(FILE, Tenant, record=True)
