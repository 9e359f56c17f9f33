"""Random store commands, most of which are valid for the current store."""

from random import Random

from parti_kv.commands import (
    ANY_REVISION,
    IF_FREE,
    CloseSession,
    Command,
    Configure,
    ExpireSession,
    Op,
    OpenSession,
    Writes,
)
from parti_kv.limits import (
    DEDUP_WINDOW,
    SESSION_TTL_MS_MAX,
    SESSION_TTL_MS_MIN,
    STORE_BYTES_MAX_MAX,
)
from parti_kv.store import KvStore
from parti_kv.txn import Action, Compare, Relation, Target, Txn, TxnOp
from parti_kv.values import NO_SESSION, SessionId
from tests.parti_kv.kv_commands import Item, acquire, delete, put, release, writes

KEYS = [b"a", b"a/x", b"a/y", b"b", b"c\xff"]
LOCKS = [b"l", b"m"]


def random_command(rng: Random, store: KvStore) -> Command:
    """Return a random command. The size limits that it sets are small, so the store often fills."""
    kind = rng.random()
    session = rng.choice([*store.sessions.open, NO_SESSION])
    if kind < 0.85:
        return _writes(rng, store, session)
    if kind < 0.92:
        ttl_ms = rng.choice((SESSION_TTL_MS_MIN, SESSION_TTL_MS_MAX, 10_000))
        return OpenSession(rng.randrange(50), ttl_ms)
    if kind < 0.96:
        return rng.choice((CloseSession, ExpireSession))(session)
    return Configure(rng.choice((1_000, 2_000, 3_000, STORE_BYTES_MAX_MAX)))


def _writes(rng: Random, store: KvStore, number: SessionId) -> Writes:
    items = [_item(rng, store, locks=number > 0) for _ in range(rng.randint(1, 4))]
    session = store.sessions.open.get(number)
    first = session.kept_from if session else 0
    seqs = tuple(first + rng.choice((0, 1, 2, 3, DEDUP_WINDOW - 1, DEDUP_WINDOW)) for _ in items)
    below = first + rng.choice((0, 0, 0, 1, 3))
    made = writes(*items, session=number, seqs=seqs, acknowledged_below=below)
    transactions = (at for at, item in enumerate(items) if item[0] == Op.TXN)
    made.txns = {at: _transaction(rng, store) for at in transactions}
    return made


def _item(rng: Random, store: KvStore, *, locks: bool) -> Item:
    key, value = rng.choice(KEYS), rng.randbytes(rng.choice((0, 3, 200)))
    at = rng.choice((ANY_REVISION, ANY_REVISION, _revision(store, key), store.revision))
    choices = [put(key, value, at), put(key, value, at), delete(key, at), (Op.TXN, b"", b"", at)]
    if locks:
        name = rng.choice(LOCKS)
        waits = rng.choice((ANY_REVISION, IF_FREE))
        choices += [acquire(name, value, waits), release(name)]
    return rng.choice(choices)


def _transaction(rng: Random, store: KvStore) -> Txn:
    key = rng.choice(KEYS)
    revision = Compare(key, Target.REVISION, rng.choice([*Relation]), _revision(store, key))
    value = Compare(key, Target.VALUE, rng.choice([*Relation]), value=b"T")
    branches = [
        tuple(
            Action(op, rng.choice(KEYS), b"T" * (op is TxnOp.PUT))
            for op in rng.choices([*TxnOp], k=rng.randint(0, 3))
        )
        for _ in range(2)
    ]
    return Txn(rng.choice(((), (revision,), (value,), (value, revision))), *branches)


def _revision(store: KvStore, key: bytes) -> int:
    record = store.get(key)
    return record.revision if record else 0
