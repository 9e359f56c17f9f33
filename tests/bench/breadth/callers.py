"""The ways to entities from this process, and their baselines."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import Any

import msgspec
import pydantic

import parti
from parti.entities.testing import Sandbox
from tests.bench.breadth import clients, kinds, next_release, servers
from tests.bench.breadth.inputs import fresh_name
from tests.bench.breadth.kinds import Book, Model, Record
from tests.bench.breadth.measuring import Way


def as_records(records: list[dict[str, Any]]) -> list[Record]:
    return msgspec.convert(records, list[Record])


class Viewing:
    async def change(self, key, readers):
        """Change an entity, and return the next chunk of each reader."""
        await self.add([key])
        return [await anext(reader) for reader in readers]


class PythonCaller(Viewing, clients.Python):
    server = servers.Entities

    async def add(self, keys):
        return await asyncio.gather(*(self.client.entity(Book, key).add() for key in keys))

    async def do(self, timed: Callable[[], Any], job: str, *arguments: Any) -> Any:
        if job != "fill":
            return await super().do(timed, job, *arguments)
        records = as_records(arguments[1])
        async with timed():
            records = await self.client.entity(Book, arguments[0]).fill(records)
        return msgspec.to_builtins(records)

    async def say(self, key, chunks):
        return [chunk async for chunk in self.client.entity(Book, key).say(chunks)]

    def follow(self, key) -> AsyncIterator[int]:
        return self.client.entity(Book, key).follow()


class BlockingCaller(clients.Blocking):
    server = servers.Entities

    async def say(self, key, chunks):
        return [*self.client.entity(Book, key).say(chunks)]


class HttpCaller(Viewing, clients.Http):
    server = servers.Entities

    async def call(self, key, method, *arguments, kind="Book"):
        body = msgspec.json.encode(arguments)
        return msgspec.json.decode(
            await self.ask("POST", f"entities/{kind}/{method}", body, key=key)
        )

    async def chunks(self, key, method, *arguments) -> AsyncIterator[Any]:
        path, accept = f"/v1/entities/Book/{method}?key={key}", {"Accept": "text/event-stream"}
        async with (
            self.session.post(path, data=json.dumps(arguments), headers=accept) as response,
            aclosing(clients.events_of(response)) as events,
        ):
            async for event in events:
                if "chunk" in event:
                    yield event["chunk"]

    async def add(self, keys):
        return await asyncio.gather(*(self.call(key, "add") for key in keys))

    async def fill(self, key, records):
        return await self.call(key, "fill", records)

    async def say(self, key, chunks):
        return [chunk async for chunk in self.chunks(key, "say", chunks)]

    def follow(self, key) -> AsyncIterator[int]:
        return self.chunks(key, "follow")

    async def touch(self, key, kind):
        return await self.call(key, "touch", kind=kind)

    async def until_done(self, key, method, texts):
        """Call a method, and wait for its last tell or reminder."""
        async with aclosing(self.follow(f"{key}-done")) as counts:
            await self.call(key, method, texts)
            while not await anext(counts):
                pass


# In these ways, the interface is the language of the entity, and the caller is always the same.
class InPython(HttpCaller):
    name = "Python"


class InTypeScript(HttpCaller):
    name, server = "TypeScript", servers.TypeScriptEntities


class InGo(HttpCaller):
    name, server = "Go", servers.GoEntities


class PythonSandbox(Way):
    name = "Python's sandbox"

    async def do(self, timed: Callable[[], Any], job: str, *arguments: Any) -> Any:
        async with Sandbox(Book, blocked_after=None) as sandbox:
            book = sandbox.entity(Book, fresh_name())
            if job == "refuse":
                await book.fill(as_records(arguments[0]))
            elif job.startswith("sandbox_map"):
                arguments = (as_records(arguments[0]),)
            return await super().do(timed, job, sandbox, book, *arguments)

    async def sandbox_calls(self, sandbox, _book, keys):
        return [await sandbox.entity(Book, key).add() for key in keys]

    async def sandbox_map(self, _sandbox, book, records):
        await book.store(records)
        return len(await book.page())

    async def sandbox_map_turns(self, _sandbox, book, records):
        return [await book.store_next(record) for record in records]

    async def sandbox_reminders(self, sandbox, book, texts):
        await book.remind_all(texts, 1000)
        await sandbox.run_for(len(texts))
        return await book.total()

    async def refuse(self, _sandbox, book, _records, times):
        try:
            await book.multiply(times)
        except parti.HandlerFailed as error:
            return "records" in str(error)


class Arguments(PythonSandbox):
    """Passes records to a method that only counts them. The job is the method's name."""

    async def do(self, timed: Callable[[], Any], job: str, records) -> Any:
        has_id = job == "defaults"
        given = msgspec.convert(records, list[kinds.WithDefaults if has_id else Record])
        async with Sandbox(kinds.Inbox, blocked_after=None) as sandbox:
            await getattr(sandbox.entity(kinds.Inbox, "a"), job)(given[:1])
            inbox = sandbox.entity(kinds.Inbox, "a", call_id="chosen" if has_id else None)
            async with timed():
                return await getattr(inbox, job)(given)


class Releases(PythonSandbox):
    """Times the first or the second turn of one release on the records that another has saved."""

    async def do(self, timed: Callable[[], Any], _job: str, records, change: str) -> Any:
        writer = next_release if change == "a rollback" else kinds
        reader = next_release.ConvertingShelf if change == "`previous`" else kinds.Shelf
        given = msgspec.convert([x | {"discount": 1} for x in records], list[writer.Item])
        async with Sandbox(writer.Shelf, blocked_after=None) as sandbox:
            await sandbox.entity(writer.Shelf, "a").fill(given)
            await sandbox.restart(reader)
            shelf = sandbox.entity(reader, "a")
            if change in ("", "a rollback"):
                await shelf.touch()
            async with timed():
                return await shelf.touch()


class Msgspec(Way):
    """Decodes and encodes a state as the library does alone."""

    name = "msgspec"
    decode = staticmethod(msgspec.msgpack.Decoder(list[Record]).decode)
    encode = staticmethod(msgspec.msgpack.encode)

    async def do(self, timed: Callable[[], Any], job: str, records, *arguments: Any) -> Any:
        saved = self.encode(self.typed(records))
        return await super().do(timed, job, saved, *arguments)

    def typed(self, records):
        return as_records(records)

    async def round_trip(self, saved):
        records = self.decode(saved)
        return len(records) if self.encode(records) else 0

    async def refuse(self, saved, times):
        return len(self.encode(self.decode(saved) * times)) > 1 << 20


class Pydantic(Msgspec):
    name = "pydantic"
    _adapter = pydantic.TypeAdapter(list[Model])
    typed, decode, encode = _adapter.validate_python, _adapter.validate_json, _adapter.dump_json
