"""Every form of a Python handler, around work that a test holds up and records."""

import asyncio
import functools
import threading
from collections import Counter

THREADS = 3  # tests lower the limit of handler threads to this, so that a short backlog suffices
WAIT_S = 60


class Work:
    """The application's code. It calls `on_begin` and `on_decorated`, and waits for `gate`."""

    def __init__(self, on_begin=lambda name: None, on_decorated=lambda: None):
        self.gate = threading.Event()
        self.begun: list[bytes] = []
        self.ended: list[bytes] = []
        self.decorated: Counter[bytes] = Counter()
        self._on_begin, self._on_decorated = on_begin, on_decorated

    def begin(self, name):
        self._on_begin(name)
        self.begun.append(name)

    async def coroutine(self, message):
        self.begin(message.payload)
        try:
            while not self.gate.is_set():  # noqa: ASYNC110 - threads share the gate
                await asyncio.sleep(0.001)
        finally:
            self.ended.append(message.payload)
        return message.payload

    async def async_generator(self, message):
        yield await self.coroutine(message)

    def function(self, message):
        self.begin(message.payload)
        assert self.gate.wait(WAIT_S)
        self.ended.append(message.payload)
        return message.payload

    def generator(self, message):
        yield self.function(message)

    def caller_of(self, handler):
        """Return a plain function with an effect, which returns the handler's result."""

        def call(message):
            self.decorated[message.payload] += 1
            self._on_decorated()
            return handler(message)

        return call

    def decorate(self, handler):
        return functools.wraps(handler)(self.caller_of(handler))

    def async_caller_of(self, handler):
        async def call(message):
            return self.caller_of(handler)(message)

        return call


def _callable_object(generator):
    def call(_self, message):
        yield from generator(message)

    return type("Handler", (), {"__call__": call})()


FORMS = {
    "generator": lambda work: work.generator,
    "coroutine": lambda work: work.coroutine,
    "async generator": lambda work: work.async_generator,
    "function": lambda work: work.function,
    "decorated generator": lambda work: work.decorate(work.generator),
    "decorated coroutine": lambda work: work.decorate(work.coroutine),
    "decorated async generator": lambda work: work.decorate(work.async_generator),
    "decorated function": lambda work: work.decorate(work.function),
    "partial of a generator": lambda work: functools.partial(work.generator),
    "object with a generator": lambda work: _callable_object(work.generator),
    "function that returns a generator": lambda work: work.caller_of(work.generator),
    "coroutine that returns a generator": lambda work: work.async_caller_of(work.generator),
}
# In these, the worker cannot know of the generator before the handler has run.
RETURNED = [name for name in FORMS if "returns" in name or name == "decorated generator"]


def waits_for_threads(form):
    """Return whether a form's work runs in threads, so that a backlog can wait for one."""
    return not form.endswith(("coroutine", "async generator"))


def concurrency_of(form):
    """Return the concurrency under which a backlog waits as close to the form's code as it can."""
    return "free" if waits_for_threads(form) else "partition"
