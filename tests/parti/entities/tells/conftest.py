import pytest

from parti.entities.testing import Sandbox
from tests.parti.entities.tells.post import ATTEMPTS, FAULTS, Post


@pytest.fixture(autouse=True)
def _without_faults():
    FAULTS.clear()
    ATTEMPTS.clear()


@pytest.fixture
async def box(store, monkeypatch):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    async with Sandbox(Post, store=store, partitions=2) as sandbox:
        yield sandbox
