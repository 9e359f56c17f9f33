"""Refuses a store that lacks a part of the contract, before a worker relies on it."""

import inspect
from typing import get_protocol_members

from parti.entities.stores._interface import ReceiptRows, Store


def check_complete(store: Store) -> None:
    """Raise TypeError, with the names of the missing methods, unless a store has all of them."""
    name = type(store).__name__
    # Such a store may encrypt its receipts, and would save the answers of calls in the clear.
    if callable(inspect.getattr_static(store, "receipts", None)):
        raise TypeError(
            f"{name} has the method `receipts`, which workers do not call: remove it. If the store "
            "encrypts answers, also encrypt `Write.calls`, and decrypt in `receipt_rows` and `kept`"
        )
    declared = ({"pending", "spans"} & vars(cls).keys() for cls in type(store).__mro__)
    if next(filter(None, declared), None) == {"pending"}:
        raise TypeError(
            f"{name} has its own `pending`, but not `spans`, through which workers also read "
            "reminders and tells: add it, and decrypt there each `Due.call` that is not empty"
        )
    missing = _missing(store, Store) or [
        f"receipt_rows().{method}" for method in _missing(store.receipt_rows(), ReceiptRows)
    ]
    if missing:
        raise TypeError(
            f"{name} lacks {', '.join(missing)}: implement every method of "
            "parti.entities.stores.Store, and test them with StoreContract"
        )


def _missing(given: object, protocol: type) -> list[str]:
    """Return the methods that are absent, or only inherited from the protocol."""
    methods = {name: getattr(given, name, None) for name in sorted(get_protocol_members(protocol))}
    return [
        name
        for name, method in methods.items()
        if not callable(method) or getattr(method, "__func__", None) is getattr(protocol, name)
    ]
