"""Keeps different writes with the same `seq` from being taken for repetitions of each other.

The store remembers only an answer for each number. It would acknowledge all but the first of such
writes without applying them.

In proto3, an unset `seq` is 0. A client that counts from 0 sends that number with one write, and
must keep working. A client that forgets `seq` sends it with every write.
"""

import hashlib
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import msgspec

from parti_kv.limits import SESSIONS_MAX
from parti_kv.store import KvStore
from parti_kv.values import SessionId
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.kv_api.calls import Write

NUMBERS_KEPT_MAX: Final = 8_192  # the newest, of all sessions together


class UnnumberedWrites:
    """Remembers which write each session has sent with `seq` 0 through this sidecar."""

    def __init__(self) -> None:
        self._digests: dict[SessionId, bytes] = {}

    def check(self, store: KvStore, session: SessionId, write: Write) -> None:
        """Raise PartiError unless this is the session's first write with `seq` 0, or repeats it."""
        digest = hashlib.sha256(msgspec.msgpack.encode(write)).digest()
        known, opened = self._digests.get(session), store.sessions.open.get(session)
        if known == digest:
            return
        if known is not None or (opened is not None and 0 in opened.answers):
            # Without a digest, this may repeat a write that went through another sidecar.
            executed = Executed.NO if known else Executed.UNKNOWN
            text = f"session {session} has already used seq 0: give each write its own `once.seq`"
            raise PartiError(Failure(Reason.INVALID_ARGUMENT, executed, text))
        if len(self._digests) >= SESSIONS_MAX:
            del self._digests[next(iter(self._digests))]
        self._digests[session] = digest


class NumberedWrites:
    """Remembers the operation and the keys of the latest numbered writes through this sidecar.

    Values are not compared, because a retry may build them again, for example with a new time.
    """

    def __init__(self) -> None:
        self._hashes: OrderedDict[tuple[SessionId, int], int] = OrderedDict()

    @contextmanager
    def using(self, store: KvStore, session: SessionId, seq: int, write: Write) -> Iterator[None]:
        """Record a write while it runs; raise PartiError if another one has used its number."""
        actions = (*write.txn.then, *write.txn.otherwise) if write.txn else ()
        own = hash((write.op, write.key, frozenset(action[:2] for action in actions)))
        known, opened = self._hashes.get((session, seq)), store.sessions.open.get(session)
        # The store itself refuses the writes of an ended session, and acknowledged numbers.
        if known not in (None, own) and opened is not None and seq >= opened.kept_from:
            text = f"session {session} has already used seq {seq}: give each write its own"
            raise PartiError(Failure(Reason.INVALID_ARGUMENT, Executed.NO, text))
        self._hashes[session, seq] = own
        if len(self._hashes) > NUMBERS_KEPT_MAX:
            self._hashes.popitem(last=False)
        try:
            yield
        except PartiError as error:
            if known is None and error.failure.executed is Executed.NO:
                self._hashes.pop((session, seq), None)  # the number is still free
            raise
