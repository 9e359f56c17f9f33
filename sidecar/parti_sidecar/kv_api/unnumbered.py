"""Keeps different writes with `seq` 0 from being taken for repetitions of each other.

In proto3, an unset `seq` is 0. A client that counts from 0 sends that number with one write, and
must keep working. A client that forgets `seq` sends it with every write, and the store would
acknowledge all but the first without applying them.
"""

from __future__ import annotations

import hashlib

import msgspec

from parti_kv.limits import SESSIONS_MAX
from parti_kv.store import KvStore
from parti_kv.values import SessionId
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.kv_api.calls import Write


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
