"""Single requests to the key-value store, as unary RPCs and HTTP handlers await them.

The member guarantees every request an outcome by its deadline. A refusal raises PartiError; a
failed comparison is a normal answer.
"""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

import msgspec

from parti_kv.commands import ANY_REVISION, Op, Writes
from parti_kv.errors import MalformedKvError, TooLargeError
from parti_kv.limits import KEY_BYTES_MAX
from parti_kv.store import KvStore
from parti_kv.txn import Answers, Txn, TxnResult
from parti_kv.values import NO_SESSION, SessionId, Status
from parti_shard.errors import Executed, Failure, PartiError, Reason, refuse
from parti_shard.kv.refusals import REFUSALS
from parti_shard.kv.stats import Kind
from parti_sidecar.running.sidecar import NOT_READY
from parti_sidecar.running.store_access import StoreAccess, StoreMember, StoreSidecar


class Write(msgspec.Struct, frozen=True):
    """One write to the key-value store, with the fields of `parti_kv.commands.Writes`."""

    op: Op
    key: bytes
    value: bytes = b""
    expect: int = ANY_REVISION
    txn: Txn | None = None


class Once(msgspec.Struct, frozen=True):
    """A write's deduplication key. Without a session, each attempt may be applied separately."""

    session: SessionId = NO_SESSION
    seq: int = 0
    acknowledged_below: int = 0


class Written(NamedTuple):
    """The answer to one write."""

    status: Status
    revision: int
    result: bytes | TxnResult  # the result of the transaction, if the write is one


class KvCalls:
    """Async access to the store for one sidecar's gRPC and HTTP handlers."""

    def __init__(self, sidecar: StoreSidecar) -> None:
        self._sidecar = sidecar

    def store(self) -> KvStore:
        """Return the local, possibly stale store. Raise PartiError before the member exists."""
        return self._member().store

    async def read(self, timeout_ms: int, *, stale: bool = False) -> KvStore:
        """Return the store once it has all writes acknowledged before this call, or at once if
        stale.
        """
        member = self._member()
        if stale:
            member.kv.stats.succeed(Kind.STALE_READ, 1)
        else:
            now_ms = self._sidecar.now_ms()
            await self._ask(lambda kv, tag: kv.read(tag, now_ms, timeout_ms))
        return member.store

    async def write(self, write: Write, timeout_ms: int, once: Once | None = None) -> Written:
        """Apply one write and return its answer."""
        once = once or Once()
        batch = Writes(
            ops=(write.op,),
            keys=(write.key,),
            values=(write.value,),
            expects=(write.expect,),
            seqs=(once.seq,),
            session=once.session,
            acknowledged_below=once.acknowledged_below,
            txns={} if write.txn is None else {0: write.txn},
        )
        now_ms = self._sidecar.now_ms()
        answers = await self._ask(lambda kv, tag: kv.write(tag, batch, now_ms, timeout_ms))
        return _only_answer(answers)

    async def open_session(self, nonce: int, ttl_ms: int, timeout_ms: int) -> SessionId:
        """Open a client session."""
        now_ms = self._sidecar.now_ms()
        answers = await self._ask(
            lambda kv, tag: kv.open_session(tag, nonce, ttl_ms, now_ms, timeout_ms)
        )
        return SessionId(_only_answer(answers).revision)

    async def close_session(self, session: SessionId, timeout_ms: int) -> None:
        """Close a client session."""
        now_ms = self._sidecar.now_ms()
        answers = await self._ask(
            lambda kv, tag: kv.close_session(tag, session, now_ms, timeout_ms)
        )
        _only_answer(answers)

    async def keep_alive(self, sessions: tuple[SessionId, ...]) -> tuple[bool, ...]:
        """Renew client sessions; return for each whether it is still alive."""
        now_ms = self._sidecar.now_ms()
        alive = await self._ask(lambda kv, tag: kv.keep_alive(tag, sessions, now_ms))
        assert isinstance(alive, tuple), alive
        return alive

    async def _ask(self, ask: Callable[[StoreAccess, asyncio.Future[object]], None]) -> object:
        member = self._member()
        outcome: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        try:
            ask(member.kv, outcome)
        except MalformedKvError as error:
            raise PartiError(malformed(error)) from error
        self._sidecar.touch()
        try:
            return await outcome
        finally:
            del outcome  # its exception references this frame, and the cycle would keep the request

    def _member(self) -> StoreMember:
        member = self._sidecar.member
        if member is None:
            raise PartiError(NOT_READY)
        return member


def malformed(error: MalformedKvError) -> Failure:
    """Return the failure for a malformed or oversized request."""
    large = isinstance(error, TooLargeError)
    reason = Reason.PAYLOAD_TOO_LARGE if large else Reason.INVALID_ARGUMENT
    return Failure(reason, Executed.NO, str(error))


def checked_key(key: bytes) -> bytes:
    """Return the key; raise PartiError if it is empty or too long."""
    if not 0 < len(key) <= KEY_BYTES_MAX:
        reason = Reason.PAYLOAD_TOO_LARGE if key else Reason.INVALID_ARGUMENT
        refuse(reason, f"a key must have 1 to {KEY_BYTES_MAX} bytes, not {len(key)}")
    return key


def refusal_of(status: Status) -> Failure:
    """Return the failure that corresponds to a refusal status."""
    reason, text = REFUSALS[status]
    return Failure(reason, Executed.NO, text)


def _only_answer(answers: object) -> Written:
    assert isinstance(answers, Answers), answers
    status = Status(answers.statuses[0])
    if status.refused:
        raise PartiError(refusal_of(status))
    return Written(status, answers.revisions[0], answers.results.get(0, b""))
