"""The entity database of a test's `archive`, on each store."""

import pytest

from tests.released.archives import unpack
from tests.released.databases import postgres_url, restore, sqlite_url
from tests.support.postgres import running_postgres


@pytest.fixture(scope="package")
def postgres():
    with running_postgres("fsync=off") as server:
        yield server


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.process)])
def url(request, archive, tmp_path):
    """Unpack the archive into `tmp_path`, and return the URL of its database."""
    unpack(archive, tmp_path)
    if request.param == "sqlite":
        return sqlite_url(tmp_path)
    restore(tmp_path, server := request.getfixturevalue("postgres"))
    return postgres_url(server)
