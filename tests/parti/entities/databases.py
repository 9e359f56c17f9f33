"""Marks that run a test of entities on each database, and the routines of an earlier release."""

import pytest

from tests.parti.entities.tapped import execute
from tests.released.programs import RELEASES, released_text

_ROUTINES = "sdk/python/parti/entities/stores/postgres_routines.sql"  # stored in old databases
DATABASES = ["sqlite", pytest.param("postgres", marks=pytest.mark.process)]

on_both = pytest.mark.parametrize("url", DATABASES, indirect=True)
on_postgres = pytest.mark.parametrize(
    "url", [pytest.param("postgres", marks=pytest.mark.process)], indirect=True
)


def with_servers(test):
    return pytest.mark.process(pytest.mark.external(test))


async def install_routines_of_0_8(url, *, replaceable=True):
    """Install them. Another comment hides their age, as if the worker's role could not act."""
    sql = released_text(RELEASES["0.8.0"], _ROUTINES)
    await execute(url, sql if replaceable else sql.replace("'routines of parti 0.5'", "'kept'"))


async def install_routines_of_0_9(url, *, replaceable=True):
    """Like `install_routines_of_0_8`, for the next release."""
    sql = released_text(RELEASES["0.9.0"], _ROUTINES)
    await execute(url, sql if replaceable else sql.replace("'routines of parti 0.9'", "'kept'"))
