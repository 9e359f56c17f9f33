"""The carts over HTTP. It keeps nothing, so any pod can answer for any cart."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import FastAPI, Header, Path, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field

import parti
from examples.cart.cart import Cart

client = parti.Client()


@asynccontextmanager
async def connected(_: FastAPI) -> AsyncIterator[None]:
    async with client:
        yield


app = FastAPI(title="Carts", lifespan=connected)
User = Annotated[str, Path(max_length=200, pattern=r"^[^\x00]+$")]


class Addition(BaseModel):
    item: str = Field(min_length=1, max_length=200)
    count: int = Field(default=1, gt=0, le=1_000_000)


@app.post("/carts/{user}")
async def add(
    user: User, addition: Addition, idempotency_key: Annotated[str | None, Header()] = None
) -> dict[str, int]:
    """Add an item. A request that is repeated with the same Idempotency-Key counts once."""
    cart = client.entity(Cart, user, call_id=idempotency_key)
    return {"total": await cart.add(addition.item, addition.count)}


@app.get("/carts/{user}")
async def total(user: User) -> dict[str, int]:
    return {"total": await client.entity(Cart, user).total()}


@app.exception_handler(parti.NotExecuted)
async def not_executed(_: Request, error: parti.NotExecuted) -> JSONResponse:
    if error.reason is parti.Reason.CONFLICT:
        return JSONResponse({"detail": "This Idempotency-Key belongs to another request."}, 409)
    return JSONResponse({"detail": "Nothing was changed. Try again."}, 503)


@app.exception_handler(parti.UnknownOutcome)
async def unknown(_: Request, __: Exception) -> JSONResponse:
    return JSONResponse({"detail": "Repeat the request with the same Idempotency-Key."}, 504)
