"""Ensures that all workers of a cluster use the same database.

Otherwise an entity would restart from its defaults after a move. The first worker that takes a
partition records its database's id in the cluster's key-value store.
"""

from collections.abc import Callable
from typing import Final

from parti._client import Client
from parti._errors import PartiError, Reason
from parti.entities._runtime.common import Common
from parti.entities.stores._interface import LATE_IDENTITY

KEY: Final = "parti/entities/database"
# What releases up to 0.4 recorded for a database that had no id.
_NO_IDENTITY: Final = b"None"


class DatabaseCheck:
    """Compares this worker's database with the one that the cluster has recorded."""

    def __init__(
        self, common: Common, address: Callable[[], str], cluster_id: Callable[[], str]
    ) -> None:
        # Whether the last check found that the cluster had not recorded this database's id.
        self.unconfirmed = False
        self._common = common
        self._address = address
        self._cluster_id = cluster_id

    async def conflict(self, *, record: bool) -> str:
        """Return why this database must not be used, or "" if it may be.

        With `record`, a cluster that has no record yet gets this database's id.
        """
        own = await self._common.database.identity(self._cluster_id())
        async with Client(self._address()) as client:
            if record and (refusal := await _record(client, own)):
                return refusal
            entry = await client.kv.get(KEY)
            if entry is not None and entry.value == _NO_IDENTITY and own.startswith(LATE_IDENTITY):
                # Replace it at once, because older workers now read the new id as well.
                await client.kv.cas(KEY, own, expect=entry.revision)
                entry = await client.kv.get(KEY)
        self.unconfirmed = entry is None or entry.value != own.encode()
        if entry is None or not self.unconfirmed:
            return ""
        return (
            f"this worker's database has the id {own}, but the cluster's entities are in database "
            f"{entry.value.decode(errors='replace')}: give all workers the same store. To abandon "
            f"that database, stop its workers and run: parti kv delete {KEY}"
        )


async def _record(client: Client, own: str) -> str:
    """Record a database's id unless the cluster has one; return why that is impossible, or ""."""
    try:
        await client.kv.cas(KEY, own, expect=0)
    except PartiError as error:
        if error.reason is not Reason.STORE_FULL:
            raise
        return (
            f"the key-value store has no room for the database's id in {KEY}, which keeps workers "
            "from using different databases: delete keys, or raise kv_bytes_max"
        )
    return ""
