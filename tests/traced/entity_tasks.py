"""Start tasks in an entity in each usual way, and print what becomes of them as JSON.

The argument names the tracer whose span is active and whose decorator is used, or is "none". The
module `pool` must be in a folder named `site-packages`.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import json
import logging
import sys

import pool

import parti
from parti.entities.testing import Sandbox
from tests.support.waiting import until

if sys.argv[1] == "opentelemetry":
    from opentelemetry import trace

    span = decorator = trace.get_tracer("test").start_as_current_span
elif sys.argv[1] == "ddtrace":
    from ddtrace.trace import tracer

    span, decorator = tracer.trace, tracer.wrap
else:
    span, decorator = contextlib.nullcontext, lambda _: lambda function: function

STARTS = {
    "create_task": asyncio.create_task,
    "ensure_future": asyncio.ensure_future,
    "gather": asyncio.gather,
    "loop": lambda work: asyncio.get_running_loop().create_task(work),
}
TASKS = {}
ENDS = {}
LOGGED = []


async def own(end):
    await end.wait()
    raise ValueError


class Base(parti.Entity):
    async def _method(self, end):
        await own(end)

    @staticmethod
    async def _static(end):
        await own(end)


FUNCTIONS = {
    "own": own,
    "decorated": decorator("own")(own),
    "library": pool.keep,
    "static": Base._static,
}
CODE = [*FUNCTIONS, "method", "held", "shared"]


class Starter(Base):
    count: int = 0

    async def start(self) -> None:
        how, code, _ = self.key.split()
        with span("start"):
            ENDS[self.key] = end = asyncio.Event()
            work = {**FUNCTIONS, "held": own, "shared": own}.get(code, self._method)(end)
            if code == "shared":
                TASKS[self.key] = asyncio.create_task(work, context=contextvars.Context())
            else:
                TASKS[self.key] = STARTS[how](work)
        if code == "held":
            self._task = TASKS[self.key]


async def outcome(box, key):
    LOGGED.clear()
    await box.entity(Starter, key).start()
    if key.endswith("move"):
        await box.move(key)
        await box.entity(Starter, "loop library again").start()  # lets a cancellation finish
    ENDS[key].set()
    await until(TASKS[key].done)
    (result,) = await asyncio.gather(TASKS[key], return_exceptions=True)
    return [type(result).__name__, *LOGGED]


async def main():
    handler = logging.Handler(logging.ERROR)
    handler.emit = lambda record: LOGGED.append(record.getMessage())
    logging.getLogger("parti").addHandler(handler)
    keys = [f"{how} {code} {end}" for how in STARTS for code in CODE for end in ("move", "fail")]
    async with Sandbox(Starter) as box:
        json.dump({key: await outcome(box, key) for key in keys}, sys.stdout)


asyncio.run(main())
