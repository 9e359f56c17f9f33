"""The chats over HTTP. All tabs read a reply under the same call id, so they share one turn."""

from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Annotated

from fastapi import Body, FastAPI
from fastapi.sse import EventSourceResponse
from fastapi.staticfiles import StaticFiles

import parti
from examples.agent.chat import Chat

client = parti.Client()
app = FastAPI(on_startup=[client.__aenter__], on_shutdown=[client.close])


@app.get("/chats/{name}", response_class=EventSourceResponse)
async def follow(name: str) -> AsyncIterator[list[str]]:
    async for history in client.entity(Chat, name, timeout=90).follow():
        yield history


@app.put("/chats/{name}/{position}")
async def ask(name: str, position: int, text: Annotated[str, Body(max_length=1_000)]) -> None:
    await client.entity(Chat, name).add(position, text)


@app.get("/chats/{name}/{position}", response_class=EventSourceResponse)
async def reply(name: str, position: int) -> AsyncIterator[str]:
    chat = client.entity(Chat, name, call_id=str(position), timeout=90)
    with suppress(parti.EntityError):  # it was cancelled
        async for token in chat.reply(position):
            yield token


@app.delete("/chats/{name}/{position}")
async def cancel(name: str, position: int) -> None:
    await client.cancel(Chat.reply, name, str(position), timeout=90)
    await client.entity(Chat, name).add(position, "(cancelled)")


app.mount("/", StaticFiles(directory="examples/agent/static", html=True))
