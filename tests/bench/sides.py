"""One side of a comparison: its running servers, and the CPU time that a run costs them."""

import inspect
import os
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, replace
from typing import Any

import uvloop

from tests.bench.stats import Load
from tests.bench.usage import cpu_with_ended_s, descendants


@dataclass(frozen=True, slots=True)
class Side:
    """Running servers. `handle` is what their context manager has yielded, such as an address."""

    handle: Any
    pids: frozenset[int]

    @classmethod
    def start(cls, stack: ExitStack, servers: AbstractContextManager[Any]) -> Side:
        """Enter the context manager, and note the processes that it has started."""
        before = descendants(os.getpid())
        handle = stack.enter_context(servers)
        return cls(handle, frozenset(descendants(os.getpid()) - before))

    def runner(self, measure: Callable[..., Any], *arguments: object) -> Callable[[], Load]:
        """Return a function that runs `measure(handle, *arguments)`, which may be async."""
        return lambda: self._run(lambda: measure(self.handle, *arguments))

    def _run(self, measure: Callable[[], Any]) -> Load:
        """Run once. The CPU per call is the number of busy cores divided by the rate.

        The client counts too, whether it runs in this process or in a child that ends.
        """
        pids = (*self.pids, os.getpid())
        used_s, begun = cpu_with_ended_s(pids), time.monotonic()
        load = measure()
        if inspect.iscoroutine(load):
            load = uvloop.run(load)
        cores = (cpu_with_ended_s(pids) - used_s) / (time.monotonic() - begun)
        return replace(load, cpu_us=cores / load.per_second * 1e6)
