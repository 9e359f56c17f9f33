"""The simulator's check of G4 excuses only the messages that were held back, and only in part."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from parti_shard.messages.batches import ForwardBatch, SendBatch
from tests.sim.message_checks import MessageChecks

SPLITS = SimpleNamespace(holder=lambda partition: partition)
PROCESS = SimpleNamespace(name="m0", member=SimpleNamespace(table=SimpleNamespace(splits=SPLITS)))


def admit(checks, uid):
    checks.admitted(PROCESS, ForwardBatch([1], [0], [1], [], [uid], []), overtime=False)


def execute(checks, uid):
    checks.executed("m0", uid, 1)


@pytest.mark.parametrize("step", [admit, execute])
@pytest.mark.parametrize(
    ("later_stream", "held_back", "is_allowed"),
    [
        (2, [b"earlier"], True),
        (2, [], False),
        (2, [b"later"], False),
        (1, [], False),
        (1, [b"earlier"], False),
        (1, [b"earlier", b"later"], False),
    ],
)
def test_only_another_client_may_pass_a_held_back_message(
    step, later_stream, held_back, is_allowed
):
    checks = MessageChecks()
    for uid, stream in ((b"earlier", 1), (b"later", later_stream)):
        checks.send(uid, 0, None, idempotent=False)
        checks.entered(PROCESS, stream, SendBatch([1], [0], [], [uid], []))
    for uid in held_back:
        checks.held_back(uid)
    step(checks, b"later")
    with nullcontext() if is_allowed else pytest.raises(AssertionError, match="earlier"):
        step(checks, b"earlier")
