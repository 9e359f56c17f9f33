"""Tests that need more than a clone and its virtual environment."""

import os
from collections.abc import Mapping
from typing import NoReturn

import pytest


def require_external(what: str) -> None:
    """Fail a test that uses `what` under `make test`, which must run with Python alone."""
    if os.environ.get("PARTI_VENV_ONLY") == "1":
        pytest.fail(f"this test uses {what}: mark it with pytest.mark.external", pytrace=False)


def cannot(
    reason: str, *, demanded_by: str, environment: Mapping[str, str] = os.environ
) -> NoReturn:
    """Skip the test with `reason`, or fail it if the variable `demanded_by` is 1, as in CI."""
    if environment.get(demanded_by) == "1":
        pytest.fail(f"{demanded_by}=1, and {reason}", pytrace=False)
    pytest.skip(reason)
