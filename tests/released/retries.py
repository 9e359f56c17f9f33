"""A caller and a worker that each release can run, for retries and reminders during an upgrade.

retries call                      prints the payloads that this release's client sends
retries serve URL SECONDS JSON    sends payloads to this release's worker, and prints the answers
"""

import asyncio
import dataclasses
import json
import sys
import uuid
from datetime import UTC, datetime, timedelta

import msgspec
import pydantic

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.proxy import Proxy
from parti.entities.testing import Sandbox

START = datetime(2030, 1, 1, tzinfo=UTC)
ROLES = {"read", "write", "admin", "billing", "audit"}


@dataclasses.dataclass
class Line:
    cents: int
    roles: set[str]
    note: str = ""


class Fixed(pydantic.BaseModel):
    cents: int
    note: str = ""


class Stamped(Fixed):
    id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)


class Grant(Fixed):
    roles: set[str]


ARGUMENTS = {
    "number": lambda cents: cents,
    "line": lambda cents: Line(cents, ROLES),
    "fixed": lambda cents: Fixed(cents=cents),
    "stamped": lambda cents: Stamped(cents=cents),
    "given": lambda cents: Stamped(cents=cents, id=uuid.UUID(int=1)),
    "grant": lambda cents: Grant(cents=cents, roles=ROLES),
}


class Till(parti.Entity):
    runs: int = 0

    def _count(self) -> int:
        self.runs += 1
        return self.runs

    async def number(self, _given: int) -> int:
        return self._count()

    async def line(self, _given: Line) -> int:
        return self._count()

    async def fixed(self, _given: Fixed) -> int:
        return self._count()

    async def stamped(self, _given: Stamped) -> int:
        return self._count()

    async def given(self, _given: Stamped) -> int:
        return self._count()

    async def grant(self, _given: Grant) -> int:
        return self._count()

    async def ensure(self) -> None:
        for name in ("number", "stamped", "grant"):
            self.remind(getattr(Till, name), ARGUMENTS[name](1), every=60)

    @parti.shared
    async def read(self) -> int:
        return self.runs


async def payloads():
    """Return the first call, its retry and another request under the same id, for each method."""

    async def payload(name, *args):
        proxy = Proxy(None, Till, "any", "1", 30)
        call = await proxy._new_call(kind_for(Till).methods[name], args, {})
        call.until_ms = 0
        return msgspec.msgpack.encode(call).hex()

    return {x: [await payload(x, make(n)) for n in (1, 1, 2)] for x, make in ARGUMENTS.items()}


async def serve(url, seconds, calls):
    answers = []
    async with Sandbox(Till, store=url, now=START + timedelta(seconds=int(seconds))) as box:
        for key, payload in json.loads(calls):
            if payload == "ensure":
                answers.append(await box.entity(Till, key).ensure())
            elif payload == "wait":
                await box.advance(30)
                answers.append(await box.entity(Till, key).read())
            else:
                reply = await box.client.send(key=key, payload=bytes.fromhex(payload))
                is_json = reply.payload.startswith(b"{")
                answer = (msgspec.json if is_json else msgspec.msgpack).decode(reply.payload)
                answers.append(answer.get("ok") or answer.get("code") or answer)
    return answers


if __name__ == "__main__":
    work = payloads() if sys.argv[1] == "call" else serve(*sys.argv[2:])
    json.dump(asyncio.run(work), sys.stdout)
