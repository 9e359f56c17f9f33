"""The contract of `Store`, checked on SQLite and PostgreSQL."""

from __future__ import annotations

import asyncio

import pytest
from click.testing import CliRunner

from parti.entities.__main__ import main
from parti.entities.stores import Fence, Store, store_at
from parti.entities.stores.testing import StoreContract

pytestmark = pytest.mark.parametrize(
    "url", ["sqlite", pytest.param("postgres", marks=pytest.mark.process)], indirect=True
)


async def takes(store: Store, fence: Fence, cluster: str = "c") -> bool:
    return fence.token in (await store.take(cluster, [fence])).tokens


class TestBuiltInStores(StoreContract):
    pass


async def test_the_contract_fails_for_a_store_that_ignores_fences(store: Store) -> None:
    async def commit(writes):
        await store.real.adopt("c")
        await store.real.take("c", [one.fence for one in writes])
        return await store.real.commit(writes)

    store.commit = commit
    with pytest.raises(AssertionError, match=r"instead of \{200\}"):
        await StoreContract().test_a_fenced_write_changes_nothing_and_does_not_fail_the_others(
            store
        )


async def test_the_command_adopt_transfers_a_database_that_was_used(store: Store, url: str) -> None:
    adopt = (CliRunner().invoke, main, ["adopt", url, "d"])
    assert "no cluster has used" in (await asyncio.to_thread(*adopt)).output
    assert await takes(store, Fence(2, 0, 1, 100))
    assert "CLUSTER_ID is empty" in CliRunner().invoke(main, ["adopt", url, " "]).output
    assert (await asyncio.to_thread(*adopt)).exit_code == 0
    assert await takes(store, Fence(2, 0, 1, 200), "d")


async def test_a_url_from_a_secret_or_sqlalchemy_opens_the_same_database(
    store: Store, url: str
) -> None:
    await takes(store, Fence(1, 0, 1, 0))
    scheme, _, rest = url.partition(":")
    same = store_at(f"{scheme.upper()}+driver:{rest}\r\n")
    try:
        assert (await same.take("d", [Fence(1, 0, 1, 0)])).cluster_id == "c"
    finally:
        await same.close()
