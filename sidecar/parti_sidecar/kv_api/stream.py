"""`KV.Stream`: batches of reads and writes of one client.

A frame's writes are one command of the log, and its reads share one read round with all others of
the turn. Answers that are ready at the same time share a frame, and large ones are divided: each
frame is made when it is taken, and only then the store is read. A client that sends faster than it
is answered, or than it takes the answers, is not read any further: that is all the flow control
there is.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence

from parti_kv.errors import MalformedKvError
from parti_kv.limits import DEDUP_WINDOW
from parti_kv.txn import Answers
from parti_proto import kv_pb2
from parti_shard.errors import Failure, MalformedFrameError, PartiError
from parti_shard.kv.stats import Kind
from parti_shard.limits import PROTOCOL_VERSION
from parti_sidecar.app_api.stream_transports import KV_STREAM, Wire
from parti_sidecar.host.outcomes import Caller
from parti_sidecar.host.store_host import StoreHost, StoreMember
from parti_sidecar.kv_api.calls import checked_key, malformed
from parti_sidecar.kv_api.messages import read_answers, refusal, write_answers, writes_of
from parti_sidecar.rpc.meter import RpcMeter

REQUESTS_OPEN_MAX = 256  # frames of one stream that are not answered
ANSWERS_WAITING_MAX = 32  # to writes of one frame each; one may hold a batch that is replaced
READS_MAX = 4_096  # told to the client: unanswered reads of one stream


class KvStream:
    """One open stream (an `AppStream`)."""

    executes = True

    def __init__(self, host: StoreHost, member: StoreMember, meter: RpcMeter, wire: Wire) -> None:
        self._host = host
        self._member = member
        self._meter = meter
        self._wire = wire
        welcome = kv_pb2.KvWelcome(
            protocol_version=PROTOCOL_VERSION, window=DEDUP_WINDOW, reads_max=READS_MAX
        )
        # Of the writes of one frame each, in parts that are made when they are taken.
        self._answers = deque([iter([kv_pb2.KvAnswers(welcome=welcome)])])
        self._read_ids: list[int] = []  # of reads that may be done
        self._read_keys: list[bytes] = []
        self._open = 0  # requests under way
        self._half_closed = False
        self._closed = False

    def received(self, frame: kv_pb2.KvFrame) -> None:
        """Begin what a frame asks for."""
        self._meter.frame_in(KV_STREAM, len(frame.seq) + len(frame.read_id))
        if len(frame.read_id) != len(frame.read_key) or len(frame.read_id) > READS_MAX:
            text = f"{len(frame.read_key)} keys for {len(frame.read_id)} reads"
            raise MalformedFrameError(text)  # before its writes begin
        now_ms = self._host.now_ms()
        if frame.seq or frame.acknowledged_below:
            self._begin_writes(frame, now_ms)
        if frame.read_id:
            self._begin_reads(frame, now_ms)
        self._host.touch()
        if self._is_full():
            self._wire.hold()

    def half_closed(self) -> None:
        """Answer what was asked, then end."""
        self._half_closed = True
        self._end_when_answered()

    def close(self) -> None:
        """What is still under way has its effect, and nobody is told."""
        self._closed = True
        self._answers.clear()
        self._read_ids.clear()
        self._read_keys.clear()

    def _begin_reads(self, frame: kv_pb2.KvFrame, now_ms: int) -> None:
        ids, keys = frame.read_id[:], frame.read_key[:]
        try:
            checked_key(min(keys, key=len))
            checked_key(max(keys, key=len))
        except PartiError as error:
            self._add(refusal(error.failure, read_ids=ids))
            return
        if frame.stale:
            self._member.kv.stats.succeed(Kind.STALE_READ, len(ids))
            self._add_reads(ids, keys)
        else:
            self._open += 1
            self._member.kv.read(_Reads(self, ids, keys), now_ms, frame.timeout_ms, len(ids))

    def _begin_writes(self, frame: kv_pb2.KvFrame, now_ms: int) -> None:
        seqs = frame.seq[:]
        try:
            writes = _Writes(self, frame.session, seqs)
            self._member.kv.write(writes, writes_of(frame), now_ms, frame.timeout_ms)
        except MalformedKvError as error:
            self._add(refusal(malformed(error), session=frame.session, seqs=seqs))
        else:
            self._open += 1

    def answer(self, parts: Iterator[kv_pb2.KvAnswers]) -> None:
        """A request is answered."""
        self._open -= 1
        self._add(parts)
        self._end_when_answered()

    def answer_reads(self, ids: Sequence[int], keys: Sequence[bytes]) -> None:
        """The store may be read."""
        self._open -= 1
        self._add_reads(ids, keys)
        self._end_when_answered()

    def _add(self, parts: Iterator[kv_pb2.KvAnswers]) -> None:
        if not self._closed:
            self._answers.append(parts)
            self._wire.wake()

    def _add_reads(self, ids: Sequence[int], keys: Sequence[bytes]) -> None:
        if not self._closed:
            self._read_ids += ids
            self._read_keys += keys
            self._wire.wake()

    def take(self) -> kv_pb2.KvAnswers | None:
        """Give the welcome, then answers: to the writes of one frame, and to reads of any."""
        frame = self._next_part()
        if self._read_ids:
            reads = self._read()
            if frame is None:
                frame = reads
            else:
                frame.MergeFrom(reads)
        if not self._is_full():
            self._wire.resume()
        if frame is not None:
            self._meter.frame_out(KV_STREAM, len(frame.seq) + len(frame.read_id))
        return frame

    def _next_part(self) -> kv_pb2.KvAnswers | None:
        while self._answers:
            part = next(self._answers[0], None)
            if part is not None:
                return part
            self._answers.popleft()
        return None

    def _read(self) -> kv_pb2.KvAnswers:
        ids, keys = self._read_ids, self._read_keys
        frame = read_answers(ids[:READS_MAX], map(self._member.store.get, keys[:READS_MAX]))
        count = len(frame.read_id)
        del ids[:count], keys[:count]
        return frame

    def _is_full(self) -> bool:
        return (
            self._open >= REQUESTS_OPEN_MAX
            or len(self._answers) >= ANSWERS_WAITING_MAX
            or len(self._read_ids) >= READS_MAX
        )

    def _end_when_answered(self) -> None:
        if self._half_closed and not self._open:
            self._wire.finish()


class _Writes(Caller):
    """The writes of one frame wait for their answers."""

    def __init__(self, stream: KvStream, session: int, seqs: list[int]) -> None:
        self._stream = stream
        self._session = session
        self._seqs = seqs

    def answered(self, value: object) -> None:
        assert isinstance(value, Answers), value
        self._stream.answer(write_answers(self._session, self._seqs, value))

    def failed(self, failure: Failure) -> None:
        self._stream.answer(refusal(failure, session=self._session, seqs=self._seqs))


class _Reads(Caller):
    """The reads of one frame wait until the store may be read."""

    def __init__(self, stream: KvStream, ids: list[int], keys: list[bytes]) -> None:
        self._stream = stream
        self._ids = ids
        self._keys = keys

    def answered(self, _value: object) -> None:
        self._stream.answer_reads(self._ids, self._keys)

    def failed(self, failure: Failure) -> None:
        self._stream.answer(refusal(failure, read_ids=self._ids))
