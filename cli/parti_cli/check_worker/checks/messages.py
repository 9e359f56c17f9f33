"""Checks of attaching, and of messages and their results."""

import math
from collections.abc import Sequence
from typing import Final

from parti_cli.check_worker.ledger import WINDOW_BYTES, Message
from parti_cli.check_worker.sidecar import FRAME_BYTES_TARGET, PAYLOAD_BYTES_MAX, Sidecar
from parti_cli.check_worker.verdicts import NotApplicableError, UnusableError, ViolationError
from parti_proto import app_pb2, errors_pb2

SLOW_S_MIN: Final = 0.5  # what the user promises of the slow message
_BATCH: Final = 3
_FILLED_CREDITS_MAX: Final = 1_024
_FILLED_PARTITIONS_MAX: Final = 16
_FULL_WINDOW_S: Final = 0.2  # how long a reader leaves the first window unread
_WINDOWS_MAX: Final = 16  # after so many, a reader cancels a reply that may be endless
_NOT_A_MESSAGE: Final = b"\xff\xfe is no message"


async def hello(_sidecar: Sidecar) -> None:
    """Do nothing more, because each check begins with a worker that has been welcomed."""


async def start(sidecar: Sidecar) -> None:
    await sidecar.assign()
    epochs = [sidecar.new_epoch(), sidecar.new_epoch()]
    sidecar.send(assign=[sidecar.assignment(epoch) for epoch in epochs])
    for epoch in epochs:
        await sidecar.loaded(epoch)


async def results(sidecar: Sidecar) -> None:
    """Also measure the user's messages, on which the other checks rely."""
    epoch, options = await sidecar.assign(), sidecar.options
    sidecar.message_s = min([await sidecar.run(epoch), await sidecar.run(epoch)])
    await sidecar.answered(sidecar.deliver(epoch, [options.message] * _BATCH))
    if options.slow_message is not None:
        sidecar.slow_message_s = await sidecar.run(epoch, options.slow_message)
        if sidecar.slow_message_s < SLOW_S_MIN - 0.01:  # timers are not exact
            raise UnusableError(
                f"the slow message took only {sidecar.slow_message_s:.2f} s",
                f"Give a --slow-message whose handler always takes at least {SLOW_S_MIN} s.",
            )


async def errors(sidecar: Sidecar) -> None:
    """Send what any caller can send. The worker may fail it, but must answer."""
    epoch, usual = await sidecar.assign(), sidecar.options.message
    headers = app_pb2.Headers(values={"checked-by": "parti"}).SerializeToString()
    sent = sidecar.deliver(epoch, [_NOT_A_MESSAGE, usual, _NOT_A_MESSAGE])
    await sidecar.answered(sent, ", from a frame with payloads that are not UTF-8")
    sent += sidecar.deliver(epoch, [usual], key=b"", headers=headers)
    await sidecar.answered(sent, ", which has headers and no key")
    check_refusals(sent)
    await sidecar.catch_up()  # a worker may give the partition back after a failure
    first = sent[0].result
    if first is not None and first.is_transient_refusal and not epoch.is_released:
        raise ViolationError(
            f"the worker serves {epoch}, but answered a message that it cannot use with `executed` "
            f"NO and {first}. That needs HANDLER_FAILED, or INVALID_ARGUMENT if it has not started",
            "The caller is told that it did not run, so a handler that has failed can run again.",
        )


def check_refusals(messages: Sequence[Message]) -> None:
    """Raise if a result says `executed` NO with a reason for which the sidecar disbelieves that."""
    for message in messages:
        result = message.result
        if result is not None and result.claims_not_executed and not result.is_refusal:
            raise ViolationError(
                f"message {message.id} was answered with `executed` NO and {result}. NO is the "
                "field's default, and needs DEADLINE_EXCEEDED, STALE_EPOCH, DRAINING or "
                "INVALID_ARGUMENT",
                "The sidecar tells the caller that the message ran, and never resends it.",
            )


async def large_frame(sidecar: Sidecar) -> None:
    """Send the largest frame: one that is almost complete, and then gets the largest payload."""
    epoch, usual = await sidecar.assign(), sidecar.options.message
    payloads = [usual.ljust(FRAME_BYTES_TARGET - 1), usual.ljust(PAYLOAD_BYTES_MAX)]
    sent = sidecar.deliver(epoch, payloads[-sidecar.hello.partition_credits :])
    await sidecar.answered(sent, f", from a frame of {PAYLOAD_BYTES_MAX >> 20} MiB")


async def credits_(sidecar: Sidecar) -> None:
    """Fill the credits while nothing may start, and revoke, so that no handler has to run."""
    each = sidecar.hello.partition_credits
    total = min(sidecar.hello.credits, _FILLED_CREDITS_MAX, each * _FILLED_PARTITIONS_MAX)
    epochs = [await sidecar.assign() for _ in range(math.ceil(total / each))]
    await sidecar.let_lease_expire()
    sent: list[Message] = []
    for epoch in epochs:
        sent += sidecar.deliver(epoch, [sidecar.options.message] * min(each, total - len(sent)))
    await sidecar.catch_up()
    sidecar.send(lease=sidecar.renewal(), revoke=[sidecar.revocation(epoch) for epoch in epochs])
    await sidecar.released(*epochs)
    for message in sent:
        error = None if message.result is None else message.result.error
        if message.result is None or (error and error.reason == errors_pb2.REASON_OVERLOADED):
            raise ViolationError(
                f"with {total} messages at once, which the credits allow, message {message.id} "
                f"got {message.result or 'no result'}"
            )


async def stream_window(sidecar: Sidecar) -> None:
    """Read slowly. The ledger reports a chunk beyond the window."""
    if sidecar.options.stream_message is None:
        raise NotApplicableError("needs --stream-message")
    message = await _blocked_stream(sidecar, sidecar.options.stream_message)
    if not message.is_blocked:
        raise NotApplicableError(f"the reply ended within one window, with {message.result}")
    await sidecar.watch(_FULL_WINDOW_S)
    for _ in range(_WINDOWS_MAX):
        if message.window_bytes is None or not message.is_open:
            return
        _return_bytes(sidecar, message, WINDOW_BYTES - message.window_bytes)
        message.window_bytes = WINDOW_BYTES
        await sidecar.expect(
            f"more of the reply to message {message.id}, whose window is open again",
            lambda: message.is_blocked or not message.is_open,
        )
    await _cancel_stream(sidecar, message)


async def stream_cancel(sidecar: Sidecar) -> None:
    """A worker that never streams passes with an ordinary result."""
    options = sidecar.options
    if options.stream_message is None:
        [message] = sidecar.deliver(await sidecar.assign(), [options.message], streamed=True)
    else:
        message = await _blocked_stream(sidecar, options.stream_message)
    if message.is_open:
        await _cancel_stream(sidecar, message)


async def _blocked_stream(sidecar: Sidecar, payload: bytes) -> Message:
    """Ask for a streamed reply, and wait until it ends or fills its window."""
    [message] = sidecar.deliver(await sidecar.assign(), [payload], streamed=True)
    await sidecar.expect(
        f"{WINDOW_BYTES >> 10} KiB of chunks or the result of message {message.id}",
        lambda: message.is_blocked or not message.is_open,
    )
    return message


async def _cancel_stream(sidecar: Sidecar, message: Message) -> None:
    message.is_withdrawn = True
    _return_bytes(sidecar, message, 0)
    await sidecar.answered([message], ", whose streamed reply was cancelled")


def _return_bytes(sidecar: Sidecar, message: Message, size_bytes: int) -> None:
    streams = app_pb2.Streams(window_id=[message.id], window_bytes=[size_bytes])
    sidecar.send(deliver=app_pb2.Deliver(streams=streams))
