"""Checks of what a worker has saved, which only a counter in its replies can show."""

import itertools
import math
import re
from collections.abc import Sequence
from decimal import Decimal
from typing import Final

from parti_cli.check_worker.ledger import Epoch
from parti_cli.check_worker.sidecar import RESTARTS_MAX, START_S_MIN, Sidecar
from parti_cli.check_worker.verdicts import NotApplicableError, UnusableError, ViolationError

_HINT: Final = "With --counts, two processes must run at once, and count in the same database."
_NUMBER: Final = re.compile(rb"-?\d+(?:\.\d+)?")


async def given_back(sidecar: Sidecar) -> None:
    """Revoke an epoch during the slow message. If that is given back, it must not have counted.

    Giving it back is no mistake by itself: it may not have started, or have been rolled back.
    """
    _require_counts(sidecar)
    slow = sidecar.slow_message()
    epoch = await sidecar.assign()
    key = sidecar.key_of(epoch)
    replies = [await _count(sidecar, epoch, key)]
    await _revoke(sidecar, epoch)

    epoch = await sidecar.assign(epoch.partition)
    replies.append(await _count(sidecar, epoch, key))
    [message] = sidecar.deliver(epoch, [slow], key=key)
    await sidecar.catch_up()
    await _revoke(sidecar, epoch)
    if message.result is None or not message.result.is_refusal:
        return
    await sidecar.watch(1.5 * sidecar.slow_message_s)  # its handler may outlive `released`

    epoch = await sidecar.assign(epoch.partition)
    replies.append(await _count(sidecar, epoch, key))
    await _count(sidecar, epoch, key, slow)
    replies.append(await _count(sidecar, epoch, key))
    usual, with_refused, with_finished = _increases(replies)
    if math.isclose(with_finished, usual):
        raise NotApplicableError("the slow message must change the counter too")
    if not math.isclose(with_refused, usual):
        raise ViolationError(
            f"message {message.id} was given back, but has counted: the replies before and after "
            f"it were {replies[1][:80]!r} and {replies[2][:80]!r}"
        )


async def stale_cache(sidecar: Sidecar) -> None:
    """End an epoch in each way, count in another process, and move the partition back.

    A worker that saves only at `revoke` may lose a count in the other two ways. The other process
    counts twice, so that a stale cache repeats one of its replies even then. An epoch also ends
    during the slow message, whose handler refills a cache that was dropped too early.
    """
    _require_counts(sidecar)
    orders = {"`revoke`": _revoke, "`cancel`": _cancel}
    endings = orders | {"the end of the stream": _break_stream}
    busy = {f"{name} during the slow message": end for name, end in orders.items()}
    if sidecar.options.slow_message is not None:
        endings |= busy
    epoch = await sidecar.assign()
    partition, key = epoch.partition, sidecar.key_of(epoch)
    replies = [await _count(sidecar, epoch, key)]
    async with sidecar.other_member() as other:
        for ending, end in endings.items():
            if ending in busy:
                sidecar.deliver(epoch, [sidecar.slow_message()], key=key)
                await sidecar.catch_up()
            await end(sidecar, epoch)
            between = await _count_elsewhere(other, partition, key)
            if replies[0] in between:
                raise UnusableError(f"a second process also replied {replies[0][:80]!r}", _HINT)
            epoch = await sidecar.assign(partition)
            if (reply := await _count(sidecar, epoch, key)) in between:
                raise ViolationError(
                    f"after {ending}, another process had replied {reply[:80]!r} for the key "
                    f"{key!r}. When partition {partition} came back, the first process gave the "
                    "same reply"
                )
            replies += [*between, reply]
        await _revoke(sidecar, epoch)
    _increases(replies)  # different replies prove nothing if they also hold an epoch or a time


def _require_counts(sidecar: Sidecar) -> None:
    if not sidecar.options.counts:
        raise NotApplicableError("needs --counts")


def _increases(replies: Sequence[bytes]) -> list[Decimal]:
    """Return the counter's change between replies; skip the check if anything else changes."""
    if len({tuple(_NUMBER.split(reply)) for reply in replies}) == 1:
        columns = zip(*(_NUMBER.findall(reply) for reply in replies), strict=True)
        changing = [column for column in columns if len(set(column)) > 1]
        if len(changing) == 1:
            counts = (Decimal(text.decode()) for text in changing[0])
            return [later - earlier for earlier, later in itertools.pairwise(counts)]
    raise NotApplicableError(
        "replies must differ in exactly one decimal number, but went from "
        f"{replies[0][:80]!r} to {replies[-1][:80]!r}"
    )


async def _count(sidecar: Sidecar, epoch: Epoch, key: bytes, payload: bytes | None = None) -> bytes:
    """Return the reply to a message for the key."""
    payload = sidecar.options.message if payload is None else payload
    [message] = sidecar.deliver(epoch, [payload], key=key)
    await sidecar.answered([message])
    if message.result is None or not message.succeeded:
        raise UnusableError(f"the key {key!r} got {message.result or 'no result'}", _HINT)
    return message.result.payload


async def _count_elsewhere(other: Sidecar, partition: int, key: bytes) -> list[bytes]:
    """Return two replies of the second process, under an epoch that it then releases."""
    try:
        if other.is_attached:
            epoch = await other.assign(partition)
        else:
            epoch = await _first_epoch(other, partition, max(START_S_MIN, other.options.timeout_s))
        replies = [await _count(other, epoch, key) for _ in range(2)]
        await _revoke(other, epoch)
    except ViolationError as violation:
        output = (f"  {line}" for line in other.program.last_output())
        hint = "\n".join((_HINT, "The second process's last output:", *output))
        raise UnusableError(f"in a second process, {violation.problem}", hint) from None
    return replies


async def _first_epoch(sidecar: Sidecar, partition: int, timeout_s: float) -> Epoch:
    """Welcome the next stream and assign a partition. Until then, the worker may start over."""
    restarts = 0
    while True:
        try:
            await sidecar.welcome(timeout_s)
            return await sidecar.assign(partition)
        except ViolationError:
            if restarts == RESTARTS_MAX or not await sidecar.has_started_over():
                raise
        restarts += 1


async def _revoke(sidecar: Sidecar, epoch: Epoch) -> None:
    sidecar.send(revoke=[sidecar.revocation(epoch)])
    await sidecar.released(epoch)


async def _cancel(sidecar: Sidecar, epoch: Epoch) -> None:
    sidecar.send(cancel=[sidecar.cancellation(epoch)])
    await sidecar.released(epoch)


async def _break_stream(sidecar: Sidecar, _epoch: Epoch) -> None:
    """Break the stream, and wait until the worker serves another partition on the next one."""
    another = sidecar.unused_partition()
    sidecar.end_stream()
    await _first_epoch(sidecar, another, sidecar.options.timeout_s)
