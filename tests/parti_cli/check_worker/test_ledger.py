"""The played sidecar accepts the frames that the real one accepts, and has its limits."""

from hypothesis import given, settings
from hypothesis import strategies as st

from parti_cli.check_worker import ledger, sidecar
from parti_cli.check_worker.verdicts import ViolationError
from parti_proto import app_pb2, errors_pb2
from parti_shard import limits
from parti_shard.errors import Executed, PartiError
from parti_shard.owner.delivery import _of_application
from parti_sidecar.app_api.worker_service import checked_hello
from parti_sidecar.rpc.frame_codec import worker_input
from parti_sidecar.rpc.status import failure_from

CREDITS = st.sampled_from([0, 1, 2, 65_536, 65_537])
VALID = app_pb2.WorkerFrame(hello={"protocol_version": 1, "credits": 8, "partition_credits": 8})


def is_accepted(read, *arguments):
    try:
        read(*arguments)
    except ViolationError, PartiError:
        return False
    return True


@settings(max_examples=60)
@given(
    st.one_of(
        st.fixed_dictionaries({"protocol_version": st.integers(0, 2)}),
        st.fixed_dictionaries({"credits": CREDITS, "partition_credits": CREDITS}),
        st.fixed_dictionaries({"name": st.sampled_from(["", "é" * 256, "n" * 257])}),
        st.fixed_dictionaries(
            {"memory_format": st.sampled_from(["", "v 1", "é", "v1\n", "~" * 64, "!" * 65])}
        ),
    )
)
def test_a_hello_is_judged_as_by_the_sidecar(changes):
    fields = {"protocol_version": 1, "credits": 8, "partition_credits": 8} | changes
    frame = app_pb2.WorkerFrame(hello=fields)
    assert is_accepted(ledger.Ledger().read, frame, 0.0) == is_accepted(checked_hello, frame)


@settings(max_examples=60)
@given(st.integers(0, 3), st.integers(0, 3), st.lists(st.integers(0, 3), max_size=2), st.booleans())
def test_arrays_are_judged_as_by_the_sidecar(ids, payloads, positions, as_chunks):
    played, epoch = ledger.Ledger(), ledger.Epoch(0, 1, 4)
    played.read(VALID, 0.0)
    played.messages = {id_: ledger.Message(id_, epoch, 0.0, 1_000) for id_ in (1, 2, 3)}
    arrays = {"id": range(1, ids + 1), "payload": [b"x"] * payloads}
    errors = [{"position": position} for position in positions]
    results = {"chunks": arrays} if as_chunks else {**arrays, "errors": errors}
    frame = app_pb2.WorkerFrame(results=results)
    assert is_accepted(played.read, frame, 0.0) == is_accepted(worker_input, frame)


def test_a_refusal_is_believed_as_by_the_sidecar():
    for reason in errors_pb2.Reason.values():
        for executed in errors_pb2.Executed.values():
            detail = errors_pb2.ErrorDetail(reason=reason, executed=executed)
            real = _of_application(failure_from(detail), epoch_is_over=False)
            assert ledger.Result(0.0, detail).is_refusal == (real.executed is Executed.NO), detail


def test_the_limits_are_those_of_the_sidecar():
    assert ledger.PROTOCOL_VERSION == limits.PROTOCOL_VERSION
    assert ledger.WINDOW_BYTES == limits.STREAM_WINDOW_BYTES
    assert ledger._CHUNK_OVERHEAD_BYTES == limits.CHUNK_OVERHEAD_BYTES
    assert sidecar.SHORT_LEASE_MS == limits.LEASE_TTL_MS_MIN
    assert limits.RouterLimits().frame_bytes_target == sidecar.FRAME_BYTES_TARGET
