import pytest

from parti.entities.testing import Sandbox
from tests.parti.entities.maps.scripted import Box, Script


@pytest.fixture
async def box(store, monkeypatch):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    async with Sandbox(Box, store=store, partitions=1) as sandbox:
        yield sandbox


@pytest.fixture
def script(box):
    return Script(box)
