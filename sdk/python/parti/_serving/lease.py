"""The worker's copy of its sidecar's lease, and the checks that precede application code."""

import asyncio

from parti._values import Message, boottime_ms, end_of


class Lease:
    """The time until which work may start during one attachment. Any thread may check it.

    The checks read the lease before the epoch, because the event loop ends the old epochs before it
    stores the lease of a new session.
    """

    def __init__(self) -> None:
        self.until_ms = 0  # so nothing starts before the first lease arrives
        self.prolonged = asyncio.Event()  # pulsed on every renewal

    def may_start(self, message: Message) -> bool:
        """Return whether the message's lease, epoch and deadline are all valid."""
        now_ms = boottime_ms()
        is_late = 0 < message.deadline_ms <= now_ms
        return now_ms < self.until_ms and not (is_late or message.ending)

    def may_continue(self, message: Message) -> bool:
        """Return whether a started message may continue, which it also may during a handover."""
        return boottime_ms() < self.until_ms and not end_of(message).cut

    async def wait(self, message: Message) -> None:
        """Wait until a started message may continue. A cut-off cancels the waiting task."""
        while not self.may_continue(message):
            await self.prolonged.wait()
