"""A worker with maps starts only in a database that can hold and order all of their keys."""

import pytest

from parti.entities._runtime.releases import EncodingError
from parti.entities.testing import Sandbox
from tests.parti.entities.maps.scripted import Box, Script, Scripted

pytestmark = pytest.mark.process


def database(postgres, encoding):
    name = f"maps_{encoding.lower()}"
    postgres.sql(f"CREATE DATABASE {name} ENCODING '{encoding}' TEMPLATE template0")
    return postgres.url.replace("/postgres?", f"/{name}?")


@pytest.mark.parametrize("encoding", ["LATIN1", "EUC_JP"])
async def test_only_kinds_without_maps_start_in_a_database_that_lacks_characters(
    postgres, encoding
):
    url = database(postgres, encoding)
    with pytest.raises(EncodingError, match=rf"Box\.items.*{encoding}.*ENCODING 'UTF8'"):
        async with Sandbox(Box, store=url, partitions=1):
            pass
    async with Sandbox(Scripted, store=url, partitions=1) as box:
        assert await Script(box).turn(lambda entity: entity.key) == "k"


@pytest.mark.parametrize("encoding", ["UTF8", "SQL_ASCII"])
async def test_pages_are_in_order_in_a_database_that_holds_all_characters(postgres, encoding):
    keys = ["a", "\xe9", "\u20ac", "\U0010ffff"]
    async with Sandbox(Box, store=database(postgres, encoding), partitions=1) as box:
        await Script(box).put("texts", dict.fromkeys(reversed(keys), ""))
        await box.restart()
        assert [*await Script(box).all("texts")] == keys
