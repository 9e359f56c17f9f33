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


async def install_routines_of_0_8(url):
    await execute(url, released_text(RELEASES["0.8.0"], _ROUTINES))


async def install_routines_of_0_9(url):
    await execute(url, released_text(RELEASES["0.9.0"], _ROUTINES))
