"""Senders that record every outcome, and a steady load that uses them."""

import asyncio
import random
from collections.abc import Sequence
from types import TracebackType
from typing import Self

import parti
from tests.process.history import Outcome, Sent
from tests.process.recorder import boottime_ns

PARTITIONS = 64
BURST_EVERY_S = 0.02
BY_KEY_SHARE = 0.3
SETTLE_S = 40.0
GIVEN_UP = "GIVEN_UP"  # the reason of messages whose sender did not wait for their outcome


class Sender:
    """A client on one member. It gives each message a unique id and records it in `sent`."""

    def __init__(self, name: str, address: str, *, retry: bool = False) -> None:
        self.name = name
        self.sent: list[Sent] = []
        self._retry = retry
        self._client = parti.Client(address, retry=retry)
        self._number = 0

    async def __aenter__(self) -> Self:
        await self._client.__aenter__()
        await self._client.ready()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._client.close()

    async def send(
        self,
        *,
        partition: int | None = None,
        key: str | None = None,
        order: str = "echo",
        timeout_s: float = 30.0,
        idempotent: bool = False,
    ) -> Sent:
        """Send one message, then record and return its outcome."""
        self._number += 1
        number, name, begun_ns = self._number, f"{self.name}:{self._number}", boottime_ns()
        outcome, reason, epoch = Outcome.ACKNOWLEDGED, "OK", 0
        try:
            reply = await self._client.send(
                partition=partition,
                key=key,
                payload=f"{name} {order}",
                timeout=timeout_s,
                idempotent=idempotent,
            )
            epoch = reply.epoch
        except parti.NotExecuted as error:
            outcome, reason = Outcome.REFUSED, error.reason.name
        except parti.UnknownOutcome as error:
            outcome, reason = Outcome.UNKNOWN, error.reason.name
        except asyncio.CancelledError:
            # A cancelled message may still be executed.
            self._note(number, begun_ns, Outcome.UNKNOWN, GIVEN_UP, 0, idempotent=idempotent)
            raise
        return self._note(number, begun_ns, outcome, reason, epoch, idempotent=idempotent)

    def _note(
        self,
        number: int,
        begun_ns: int,
        outcome: Outcome,
        reason: str,
        epoch: int,
        *,
        idempotent: bool,
    ) -> Sent:
        sent = Sent(
            f"{self.name}:{number}",
            self.name,
            number,
            outcome,
            reason,
            epoch,
            idempotent,
            not self._retry,
            begun_ns,
            boottime_ns(),
        )
        self.sent.append(sent)
        return sent


class Load:
    """Sends steadily through all senders, by partition and by key, until the block ends."""

    def __init__(
        self,
        senders: Sequence[Sender],
        *,
        per_s: float = 300.0,
        timeout_s: float = 30.0,
        seed: int = 1,
        partitions: Sequence[int] = range(PARTITIONS),
        give_up_s: float | None = None,
        by_key_share: float = BY_KEY_SHARE,
    ) -> None:
        """Configure the load. On exit it waits `give_up_s` for outcomes, or for all if None."""
        self._give_up_s = give_up_s
        self._by_key_share = by_key_share
        self._senders = list(senders)
        self._burst = per_s * BURST_EVERY_S
        self._timeout_s = timeout_s
        self._chance = random.Random(seed)
        self._partitions = partitions
        self._flying: set[asyncio.Task[Sent]] = set()
        self._task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        self._task = asyncio.create_task(self._run())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._task is not None
        self._task.cancel()
        await asyncio.wait({self._task})
        if self._flying:
            await asyncio.wait(self._flying, timeout=self._give_up_s or SETTLE_S)
        if self._flying and self._give_up_s is not None:
            for message in self._flying:
                message.cancel()
            await asyncio.wait(self._flying)
        assert not self._flying, f"{len(self._flying)} messages without an outcome"
        if not self._task.cancelled():
            self._task.result()

    def leave(self, sender: Sender) -> None:
        """Stop sending through this sender."""
        self._senders.remove(sender)

    def join(self, sender: Sender) -> None:
        """Start sending through this sender, too."""
        self._senders.append(sender)

    async def _run(self) -> None:
        due = 0.0
        while True:
            due += self._burst
            sender = self._chance.choice(self._senders)  # one sender per burst, to share frames
            for _ in range(int(due)):
                self._launch(sender)
            due %= 1
            await asyncio.sleep(BURST_EVERY_S)

    def _launch(self, sender: Sender) -> None:
        partition = self._chance.choice(self._partitions)
        by_key = self._chance.random() < self._by_key_share
        task = asyncio.create_task(
            sender.send(
                partition=None if by_key else partition,
                key=f"user-{self._chance.randrange(10_000)}" if by_key else None,
                timeout_s=self._timeout_s,
            )
        )
        self._flying.add(task)
        task.add_done_callback(self._flying.discard)


async def settled(sender: Sender, count: int) -> None:
    """Wait until the sender has recorded `count` more outcomes."""
    goal = len(sender.sent) + count
    deadline = asyncio.get_running_loop().time() + SETTLE_S
    while len(sender.sent) < goal:
        assert asyncio.get_running_loop().time() < deadline, f"{sender.name}: no outcomes"
        await asyncio.sleep(0.01)
