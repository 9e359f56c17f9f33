"""The argument and result types of `client.kv`.

    from parti import kv

    entry = await client.kv.get("config")
    await client.kv.txn(
        compare=[kv.Compare("config", value="old")],
        then=[kv.Put("config", "new")],
    )

`Kv` is the class of `client.kv` itself.
"""

from parti._kv.client import Kv
from parti._kv.values import (
    Action,
    ActionResult,
    CasResult,
    Change,
    Compare,
    Delete,
    Entry,
    Get,
    Item,
    LockState,
    Page,
    Put,
    TxnResult,
)

__all__ = [
    "Action",
    "ActionResult",
    "CasResult",
    "Change",
    "Compare",
    "Delete",
    "Entry",
    "Get",
    "Item",
    "Kv",
    "LockState",
    "Page",
    "Put",
    "TxnResult",
]
