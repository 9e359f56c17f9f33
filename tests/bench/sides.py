"""One side of a comparison: its running servers, and the CPU time that a run costs them."""

from __future__ import annotations

import inspect
import os
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import uvloop

from tests.bench.stats import Load


@dataclass(frozen=True, slots=True)
class Side:
    """Running servers. `handle` is what their context manager has yielded, such as an address."""

    handle: Any
    pids: frozenset[int]

    @classmethod
    def start(cls, stack: ExitStack, servers: AbstractContextManager[Any]) -> Side:
        """Enter the context manager, and note the processes that it has started."""
        before = _descendants()
        handle = stack.enter_context(servers)
        return cls(handle, frozenset(_descendants() - before))

    def runner(self, measure: Callable[..., Any], *arguments: object) -> Callable[[], Load]:
        """Return a function that runs `measure(handle, *arguments)`, which may be async."""
        return lambda: self._run(lambda: measure(self.handle, *arguments))

    def _run(self, measure: Callable[[], Any]) -> Load:
        """Run once. The CPU per call is the number of busy cores divided by the rate.

        The client counts too, whether it runs in this process or in a child that ends.
        """
        used_s, begun = _cpu_s(self.pids), time.monotonic()
        load = measure()
        if inspect.iscoroutine(load):
            load = uvloop.run(load)
        cores = (_cpu_s(self.pids) - used_s) / (time.monotonic() - begun)
        return replace(load, cpu_us=cores / load.per_second * 1e6)


def _stat(pid: int) -> list[str]:
    """Return the fields of a process's `stat` file, from its state on; none if it has ended."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()
    return []


def _descendants() -> set[int]:
    children = defaultdict(list)
    for pid in (int(path.name) for path in Path("/proc").glob("[0-9]*")):
        if fields := _stat(pid):
            children[int(fields[1])].append(pid)
    found = list(children[os.getpid()])
    for pid in found:
        found.extend(children[pid])
    return set(found)


def _cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU time of these processes, of this one, and of their ended children."""
    ticks = sum(int(field) for pid in (*pids, os.getpid()) for field in _stat(pid)[11:15])
    return ticks / os.sysconf("SC_CLK_TCK")
