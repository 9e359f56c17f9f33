"""`KV.Stream`: batches of reads and writes from one client.

A frame's writes become one log command, and its reads share one read round with all other reads of
the loop iteration. Answers that are ready together share a frame, and large ones are split. A frame
is built, and the store read, only when the transport takes it. The only flow control is that the
stream stops reading from a client that has too many open requests or unread answers.
"""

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
from parti_sidecar.kv_api.calls import checked_key, malformed
from parti_sidecar.kv_api.messages import read_answers, refusal, write_answers, writes_of
from parti_sidecar.rpc.meter import RpcMeter
from parti_sidecar.running.outcomes import Caller
from parti_sidecar.running.store_access import StoreMember, StoreSidecar

REQUESTS_OPEN_MAX = 256  # unanswered frames per stream
ANSWERS_WAITING_MAX = 32  # write frames with unsent answers; each may keep replaced values alive
READS_MAX = 4_096  # unanswered reads per stream; reported to the client


class KvStream:
    """One client's stream of key-value reads and writes."""

    executes = True

    def __init__(
        self, sidecar: StoreSidecar, member: StoreMember, meter: RpcMeter, wire: Wire
    ) -> None:
        self._sidecar = sidecar
        self._member = member
        self._meter = meter
        self._wire = wire
        welcome = kv_pb2.KvWelcome(
            protocol_version=PROTOCOL_VERSION, window=DEDUP_WINDOW, reads_max=READS_MAX
        )
        # One iterator per write frame, which builds its answer frames on demand.
        self._answers = deque([iter([kv_pb2.KvAnswers(welcome=welcome)])])
        self._read_ids: list[int] = []  # reads that may now be served from the store
        self._read_keys: list[bytes] = []
        self._open = 0  # requests in progress
        self._half_closed = False
        self._closed = False

    def received(self, frame: kv_pb2.KvFrame) -> None:
        """Start the reads and writes of a frame."""
        self._meter.frame_in(KV_STREAM, len(frame.seq) + len(frame.read_id))
        if len(frame.read_id) != len(frame.read_key) or len(frame.read_id) > READS_MAX:
            text = f"{len(frame.read_key)} keys for {len(frame.read_id)} reads"
            # Reject the whole frame before any of its writes start.
            raise MalformedFrameError(text)
        now_ms = self._sidecar.now_ms()
        if frame.seq or frame.acknowledged_below:
            self._begin_writes(frame, now_ms)
        if frame.read_id:
            self._begin_reads(frame, now_ms)
        self._sidecar.touch()
        if self._is_full():
            self._wire.hold()

    def half_closed(self) -> None:
        """End the stream once all open requests are answered."""
        self._half_closed = True
        self._end_when_answered()

    def close(self) -> None:
        """Discard all answers. Requests in progress still take effect."""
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
        """Queue the answer frames of a finished request."""
        self._open -= 1
        self._add(parts)
        self._end_when_answered()

    def answer_reads(self, ids: Sequence[int], keys: Sequence[bytes]) -> None:
        """Queue reads whose read round has completed."""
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
        """Return the next frame: the welcome, then answers to one frame's writes and any reads."""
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
    """Receives the outcome of one frame's writes and passes it to the stream."""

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
    """Notifies the stream when one frame's reads may be served, or have failed."""

    def __init__(self, stream: KvStream, ids: list[int], keys: list[bytes]) -> None:
        self._stream = stream
        self._ids = ids
        self._keys = keys

    def answered(self, _value: object) -> None:
        self._stream.answer_reads(self._ids, self._keys)

    def failed(self, failure: Failure) -> None:
        self._stream.answer(refusal(failure, read_ids=self._ids))
