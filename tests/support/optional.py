"""Tests that need more than a clone and its virtual environment."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import NoReturn

import pytest


def cannot(
    reason: str, *, demanded_by: str, environment: Mapping[str, str] = os.environ
) -> NoReturn:
    """Skip, with one line that says why; fail where a variable is 1, as CI sets it."""
    if environment.get(demanded_by) == "1":
        pytest.fail(f"{demanded_by}=1, and {reason}", pytrace=False)
    pytest.skip(reason)
