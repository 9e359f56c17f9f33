"""Checks of the lease.

They deliver messages after the lease has expired. A worker sees the same when its sidecar froze
while it wrote a frame, or when the worker itself was paused before it read one.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

from parti_cli.check_worker.checks.messages import SLOW_S_MIN, check_refusals
from parti_cli.check_worker.ledger import Epoch, Message
from parti_cli.check_worker.sidecar import Sidecar
from parti_cli.check_worker.verdicts import NotApplicableError, ViolationError

_WATCH_S: Final = 0.15
_ATTEMPTS: Final = 3
_SHORT_TIMEOUT_MS: Final = 50
_HELD: Final = ", which was held until the lease was renewed"


async def held_messages(sidecar: Sidecar) -> tuple[Epoch, list[Message]]:
    """Return a new epoch with messages that must not start, because the lease has expired."""
    epoch = await sidecar.assign()
    await sidecar.let_lease_expire()
    held = sidecar.deliver(epoch, [sidecar.options.message] * 2)
    await sidecar.catch_up()
    return epoch, held


async def lease(sidecar: Sidecar) -> None:
    """The messages follow a lease that was delayed beyond its end, as after a worker's pause."""
    epoch = await sidecar.assign()
    sidecar.send(lease=await sidecar.let_lease_expire())
    held = sidecar.deliver(epoch, [sidecar.options.message] * 2)
    await sidecar.catch_up()
    await _check_held(sidecar, held, "came after the lease had expired")
    sidecar.send(lease=sidecar.renewal())
    await sidecar.answered(held, _HELD)


async def lease_queue(sidecar: Sidecar) -> None:
    """Let the lease expire while a message waits behind a slow one.

    A result does not tell when its handler started. It is known only for a worker that runs the two
    one after the other: the second cannot start before the slow one has had its time.
    """
    slow, hello = sidecar.slow_message(), sidecar.hello
    if not (sidecar.options.is_serial or hello.key_order):
        raise NotApplicableError("needs --serial, or `key_order` in `hello`")
    if hello.partition_credits < (4 if hello.key_order else 2):
        raise NotApplicableError("with so few `partition_credits`, no message waits in the worker")
    epoch = await sidecar.assign()
    for _ in range(_ATTEMPTS):
        await sidecar.let_lease_expire()
        sidecar.send(lease=sidecar.renewal(int(SLOW_S_MIN * 1000) // 2, is_last=True))
        sent = sidecar.deliver(epoch, [slow, sidecar.options.message], key=sidecar.key_of(epoch))
        first, second = sent
        await sidecar.watch(2 * sidecar.slow_message_s, partial(lambda each: each.result, first))
        has_started = first.succeeded  # a slow worker may have missed the short lease
        if has_started:
            await _check_held(sidecar, [second], "waited behind another until the lease expired")
        sidecar.send(lease=sidecar.renewal())
        await sidecar.answered(sent, _HELD)
        if has_started:
            return
    raise NotApplicableError("the slow message did not run within a short lease")


async def deadline(sidecar: Sidecar) -> None:
    """Let a message's timeout pass while it waits for the lease.

    The timeout counts from when the worker reads the message, which a pause can delay. So the wait
    begins when the worker has answered a later frame. Only a run in every attempt is a failure.
    """
    epoch = await sidecar.assign()
    for _ in range(_ATTEMPTS):
        await sidecar.let_lease_expire()
        [late] = sidecar.deliver(epoch, [sidecar.options.message], timeout_ms=_SHORT_TIMEOUT_MS)
        has_read = await sidecar.catch_up() or not late.is_open
        await sidecar.watch(_WATCH_S, partial(lambda each: each.result, late))
        sidecar.send(lease=sidecar.renewal())
        await sidecar.answered([late], ", whose timeout has passed")
        if not late.succeeded:
            check_refusals([late])
            return
        if not has_read:
            raise NotApplicableError("cannot tell when the worker has read the message")
    raise ViolationError(f"message {late.id} waited for longer than its timeout, and then ran")


async def _check_held(sidecar: Sidecar, held: Sequence[Message], situation: str) -> None:
    await sidecar.watch(_WATCH_S + 2 * sidecar.message_s, lambda: any(m.result for m in held))
    for message in held:
        if message.succeeded:
            raise ViolationError(
                f"message {message.id} {situation}, and the worker ran it",
                "After a pause or a network fault, it runs beside the partition's next owner.",
            )
        if message.result is not None:
            raise ViolationError(
                f"message {message.id} {situation}, and the worker answered it with "
                f"{message.result} instead of holding it",
                "Later messages that are already on their way overtake it, or its call fails.",
            )
