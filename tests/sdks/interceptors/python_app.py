"""The Python application of `test_rules.py`, which describes it."""

import asyncio
import contextlib
import json
import sys
from collections import defaultdict
from collections.abc import AsyncIterator
from typing import Any

import parti
from parti.entities.testing import Sandbox

SEEN: dict[str, list[str]] = defaultdict(list)


class No(parti.EntityError):
    pass


async def act(key: str, then: str, result: int) -> Any:
    SEEN[key].append("method")
    if then == "bug":
        raise ValueError("bug")
    if then == "no":
        raise No
    if then == "hang":
        await asyncio.Event().wait()
    return object() if then == "unsendable" else result


class Box(parti.Entity):
    n: int = 0

    async def add(self, then: str) -> Any:
        self.n += 1
        verb, _, rest = then.partition(" ")
        if verb == "tell":
            self.tell(Box.add, f"{self.key}!", rest)
        if verb == "remind":
            self.remind(Box.add, rest, after=0.01)
        return await act(self.key, then, self.n)

    async def chunks(self, then: str) -> AsyncIterator[int]:
        self.n += 1
        yield self.n
        await act(self.key, then, 0)

    @parti.shared
    async def look(self, then: str) -> Any:
        return await act(self.key, then, self.n)

    @parti.shared
    async def follow(self, then: str) -> AsyncIterator[int]:
        async for _ in self.changes():
            yield await act(self.key, then, self.n)

    @parti.shared
    async def read(self, _: str) -> tuple[int, list[str]]:
        return self.n, SEEN[self.key]


def name_of(error: BaseException) -> str:
    names = {No: "No", TimeoutError: "timeout", asyncio.CancelledError: "Cancelled"}
    return names.get(type(error)) or (str(error) if str(error) in {"bug", "own"} else "other")


def noting(name: str):
    @contextlib.asynccontextmanager
    async def note(call: parti.Invocation):
        seen = [] if call.method == "read" else SEEN[call.key]
        about = f" {call.kind}.{call.method} {'due' if call.due else call.headers['how']}"
        seen.append(name + about * (name == "outer"))
        try:
            yield
        except BaseException as error:
            seen.append(f"{name}: {name_of(error)}")
            raise
        seen.append(f"{name}: ok")

    return note


@contextlib.asynccontextmanager
async def misbehave(call: parti.Invocation):
    how = call.headers.get("how", call.key.partition("-")[0])
    if how in {"refuses", "fails"}:
        raise No if how == "refuses" else ValueError("own")
    if how == "forgets":
        return
    if how == "hangs":
        await asyncio.Event().wait()
    try:
        yield
    except Exception:
        if how == "replaces":
            raise ValueError("own") from None
        if how == "excuses":
            raise No from None
        if how != "swallows":
            raise
    if how in {"refuses_after", "fails_after"}:
        raise No if how == "refuses_after" else ValueError("own")


async def answer(box: Sandbox, asked: dict[str, Any]) -> Any:
    if "advance" in asked:
        return await box.advance(asked["advance"])
    entity = box.entity(Box, asked["key"], call_id=asked["id"], headers={"how": asked["how"]})
    work = getattr(entity, asked["method"])(asked["then"])
    if not asked["chunks"]:
        return await work
    got = []
    async with contextlib.aclosing(aiter(work)) as chunks:
        async for chunk in chunks:
            got.append(chunk)
            if len(got) == asked["chunks"]:
                break
    return got


async def serve_sandbox() -> None:
    async with Sandbox(Box, **OPTIONS) as box:
        while line := await asyncio.to_thread(sys.stdin.readline):
            try:
                reply = {"ok": await answer(box, json.loads(line))}
            except No:
                reply = {"error": "No"}
            except parti.HandlerFailed as error:
                reply = {"reason": "HANDLER_FAILED", "message": error.message}
            print(json.dumps(reply), flush=True)  # noqa: T201


OPTIONS = {"interceptors": [noting("outer"), misbehave, noting("inner")], "turn_timeout": 4}
if __name__ == "__main__" and sys.argv[1] == "sandbox":
    asyncio.run(serve_sandbox())
elif __name__ == "__main__":
    parti.EntityWorker(Box, store="sqlite:///entities.db", **OPTIONS).run_forever()
