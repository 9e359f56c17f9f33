"""The argument and result types of the key-value store."""

from dataclasses import dataclass
from typing import Final, NamedTuple

from parti._arguments import checked_key, checked_value, revision_or_none
from parti_proto import kv_pb2

_RELATIONS: Final = {
    "==": kv_pb2.KvCompare.RELATION_EQUAL,
    "!=": kv_pb2.KvCompare.RELATION_NOT_EQUAL,
    "<": kv_pb2.KvCompare.RELATION_LESS,
    ">": kv_pb2.KvCompare.RELATION_GREATER,
}


class Entry(NamedTuple):
    """A key's value, the revision of its last change, and the revision that created it."""

    value: bytes
    revision: int
    created: int


class Item(NamedTuple):
    """A key and its entry, as returned by a range read."""

    key: bytes
    entry: Entry


class Page(NamedTuple):
    """One page of a range read, in key order. `more` is true if further keys follow."""

    items: tuple[Item, ...]
    more: bool
    revision: int  # the store's revision when the page was read


class CasResult(NamedTuple):
    """The result of a compare-and-set; truthy if `ok`.

    `revision` is the new revision on success, and otherwise the key's current one (0 if absent).
    """

    ok: bool
    revision: int

    def __bool__(self) -> bool:
        return self.ok


class Change(NamedTuple):
    """One change of a key; `value` is None when it was deleted."""

    key: bytes
    value: bytes | None
    revision: int


class LockState(NamedTuple):
    """A lock's holder (token, value and session; 0 and empty if free) and its number of waiters."""

    token: int
    value: bytes
    waiting: int
    session: int


@dataclass(frozen=True, slots=True)
class Compare:
    """A condition of a transaction. Set exactly one of `value`, `revision` and `created`.

    An absent key has revision 0, and only `!=` holds for its value.
    """

    key: bytes | str
    relation: str = "=="
    value: bytes | str | None = None
    revision: int | None = None
    created: int | None = None

    def message(self) -> kv_pb2.KvCompare:
        """Validate the condition and convert it to protobuf."""
        if sum(each is not None for each in (self.value, self.revision, self.created)) != 1:
            raise ValueError("compare exactly one of value, revision and created")
        if self.relation not in tuple(_RELATIONS):
            raise ValueError(f"invalid relation {self.relation!r}: use {' '.join(_RELATIONS)}")
        return kv_pb2.KvCompare(
            key=checked_key(self.key),
            relation=_RELATIONS[self.relation],
            value=None if self.value is None else checked_value(self.value),
            revision=revision_or_none(self.revision, "revision"),
            created=revision_or_none(self.created, "revision"),
        )


@dataclass(frozen=True, slots=True)
class Get:
    """Read a key within a transaction."""

    key: bytes | str

    def message(self) -> kv_pb2.KvAction:
        """Validate the action and convert it to protobuf."""
        return kv_pb2.KvAction(get=checked_key(self.key))


@dataclass(frozen=True, slots=True)
class Put:
    """Set a key within a transaction."""

    key: bytes | str
    value: bytes | str

    def message(self) -> kv_pb2.KvAction:
        """Validate the action and convert it to protobuf."""
        pair = kv_pb2.KvPair(key=checked_key(self.key), value=checked_value(self.value))
        return kv_pb2.KvAction(put=pair)


@dataclass(frozen=True, slots=True)
class Delete:
    """Delete a key within a transaction."""

    key: bytes | str

    def message(self) -> kv_pb2.KvAction:
        """Validate the action and convert it to protobuf."""
        return kv_pb2.KvAction(delete=checked_key(self.key))


Action = Get | Put | Delete
ACTIONS: Final = (Get, Put, Delete)
ACTIONS_NAMED: Final = "kv.Get, kv.Put or kv.Delete"


class ActionResult(NamedTuple):
    """The result of one action: whether the key existed and, for a Get, its value and revision."""

    found: bool
    value: bytes
    revision: int


class TxnResult(NamedTuple):
    """The result of a transaction: which branch ran, its actions' results, and the revision.

    It is truthy if `succeeded`.
    """

    succeeded: bool
    actions: tuple[ActionResult, ...]
    revision: int

    def __bool__(self) -> bool:
        return self.succeeded


def txn_result(reply: kv_pb2.KvTxnReply) -> TxnResult:
    """Convert a protobuf reply to a `TxnResult`."""
    actions = tuple(ActionResult(each.found, each.value, each.revision) for each in reply.actions)
    return TxnResult(reply.succeeded, actions, reply.revision)


def lock_state(state: kv_pb2.KvLockState) -> LockState:
    """Convert a protobuf lock state to a `LockState`."""
    return LockState(state.token, state.value, state.waiting, state.session)


def item_of(item: kv_pb2.KvItem) -> Item:
    """Convert a protobuf range item to an `Item`."""
    return Item(item.key, Entry(item.value, item.revision, item.created))


def changes_of(reply: kv_pb2.KvWatchReply) -> list[Change]:
    """Convert the changes of a protobuf watch reply to `Change` values."""
    return [
        Change(each.key, None if each.deleted else each.value, each.revision)
        for each in reply.changes
    ]
