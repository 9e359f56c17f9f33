"""The calls of one cluster's users. Each step gets the number of its round."""

import asyncio
import itertools
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Final

from tests.bench.soak.callers import Caller, PlannedError
from tests.bench.soak.clusters import GATEWAY
from tests.bench.soak.records import Balance, Deposits

ACCOUNTS: Final = 64
DOCUMENTS: Final = 16
LARGE_BYTES_MAX: Final = 200_000
HANG_UP_S: Final = 0.3
_TEXT: Final = Random(0).randbytes(LARGE_BYTES_MAX // 2).hex()


class Traffic:
    """Makes calls, and remembers which deposits were acknowledged."""

    def __init__(self, cluster: str, callers: Sequence[Caller]) -> None:
        self._cluster, self._callers = cluster, callers
        self._has_entities = cluster != GATEWAY
        self._random = Random(1)
        self._serials = itertools.count(1)
        self._sent: dict[str, Deposits] = defaultdict(Deposits)

    async def write_documents(self) -> None:
        for number in range(DOCUMENTS):
            await self._caller().call("write", *_document(number))

    async def small_call(self, _: int) -> None:
        await self.deposit(self._caller(), "small")

    async def large_call(self, _: int) -> None:
        await self.deposit(self._caller(), self.large_text())

    async def new_key(self, number: int) -> None:
        """Use a key only once, so that anything that is kept for each key shows as growth."""
        await self._caller().call("write", f"once-{number}", _TEXT[:1_000])

    async def viewer(self, number: int) -> None:
        await self._caller().view(*_document(number % DOCUMENTS))

    async def failing_call(self, number: int) -> None:
        with suppress(PlannedError):
            await self._caller().call("fail", str(number % ACCOUNTS), self.large_text())
            raise AssertionError("a method that failed was acknowledged")

    async def hang_up(self, number: int) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(HANG_UP_S):
                await self._caller().call("linger", f"slow-{number}", self.large_text())

    async def deposit(self, caller: Caller, text: str) -> None:
        """Deposit a new serial number. Entities get every fifth call twice, with the same id."""
        serial = next(self._serials)
        key = str(serial % ACCOUNTS)
        call, sent = ("deposit", key, {"serial": serial, "text": text}), self._sent[key]
        sent.unknown.append(serial)
        answer = await caller.call(*call, call_id=str(serial))
        sent.unknown.remove(serial)
        sent.count += 1
        sent.total += serial
        assert answer.endswith(text), f"deposit {serial} got another call's answer"
        if self._has_entities and serial % 5 == 0:
            repeated = await self._caller().call(*call, call_id=str(serial))
            assert repeated == answer, f"the repeat of deposit {serial} got another answer"

    async def balances(self) -> list[Balance]:
        """Read the accounts, including those that tells and reminders have filled."""
        found = []
        for prefix in ("", "told-", "reminded-") if self._has_entities else ("",):
            for key, sent in self._sent.items():
                count, total = await self._caller().call("balance", prefix + key)
                found.append(Balance(self._cluster, prefix + key, count, total, sent))
        return found

    def large_text(self) -> str:
        return _TEXT[: self._random.randrange(LARGE_BYTES_MAX)]

    def _caller(self) -> Caller:
        return self._random.choice(self._callers)


def _document(number: int) -> tuple[str, str]:
    return f"document-{number}", _TEXT[number:]
