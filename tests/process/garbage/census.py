"""Counts what only the garbage collector would free in a process, and names the cycles.

    python -m tests.process.garbage.census FOLDER MODULE ARGUMENT...

runs a module without the collector. At SIGUSR2, it writes a census to the file FOLDER/PID. At
SIGUSR1, it enables the collector and leaves an old cycle, whose collection creates that file.
"""

import asyncio
import ctypes
import gc
import json
import os
import runpy
import signal
import subprocess
import sys
import types
import weakref
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from parti_common import garbage
from parti_shard.placement import flapping

LIBC = ctypes.PyDLL(None)
POOLED_BYTES_MAX = 512  # Python keeps smaller objects in pools, which `malloc` does not count
_CONTAINERS = (dict, list, tuple, set, types.CellType, types.TracebackType)


class Census(NamedTuple):
    freed_bytes: int
    cycles: dict[str, int]  # the commonest objects in them
    descriptors: int
    tasks: int


class Cycle:
    def __init__(self):
        self.itself = self


class _MallocInfo(ctypes.Structure):
    _fields_ = tuple(
        (name, ctypes.c_size_t)
        for name in (
            *("arena", "ordblks", "smblks", "hblks", "hblkhd"),
            *("usmblks", "fsmblks", "uordblks", "fordblks", "keepcost"),
        )
    )


def take_census() -> Census:
    """Collect the garbage. `malloc` measures it, because TLS and protobuf hide their buffers."""
    before = _allocated_bytes()
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    freed_bytes, cycles = 0, {}
    if gc.garbage:
        cycles = dict(Counter(map(_name, _in_cycles(gc.garbage))).most_common(12))
        pooled = sum(size for size in map(sys.getsizeof, gc.garbage) if size <= POOLED_BYTES_MAX)
        gc.garbage.clear()
        gc.collect()
        freed_bytes = pooled + max(0, before - _allocated_bytes())
    tasks = sum(type(each) is asyncio.Task and not each.done() for each in gc.get_objects())
    return Census(freed_bytes, cycles, len(list(Path("/proc/self/fd").iterdir())), tasks)


def _allocated_bytes():
    LIBC.mallinfo2.restype = _MallocInfo
    info = LIBC.mallinfo2()
    return info.uordblks + info.hblkhd


def _in_cycles(found):
    """Return the objects that lead to a cycle, without those that a cycle merely keeps."""
    edges = {id(each): set(map(id, gc.get_referents(each))) for each in found}
    while ends := [key for key, targets in edges.items() if edges.keys().isdisjoint(targets)]:
        for key in ends:
            del edges[key]
    return [each for each in found if id(each) in edges and type(each) not in _CONTAINERS]


def _name(value):
    if type(value) is types.FrameType:
        return f"frame of {value.f_code.co_qualname}"
    if type(value) in (types.MethodType, types.FunctionType):
        return value.__qualname__
    return type(value).__name__


def with_census(command, folder):
    """Return a command of the form `python -m MODULE` that runs its module under this one."""
    at = list(command).index("-m") + 1
    return [*command[:at], "tests.process.garbage.census", str(folder), *command[at:]]


def main():
    folder, module = Path(sys.argv.pop(1)), sys.argv.pop(1)

    def report(_number, _frame):
        draft = folder / f"{os.getpid()}.draft"
        draft.write_text(json.dumps(take_census()))
        draft.rename(draft.with_suffix(""))

    def leave_a_cycle(_number, _frame):
        cycle = Cycle()
        weakref.finalize(cycle, (folder / str(os.getpid())).touch)
        gc.collect()
        gc.enable()

    class Popen(subprocess.Popen):
        def __init__(self, command, **options):
            is_gateway = "parti_sidecar.gateway_main" in command
            super().__init__(with_census(command, folder) if is_gateway else command, **options)

    gc.disable()
    garbage.COLLECT_EVERY_S, garbage.REST_FACTOR = 0.1, 0
    flapping.FIRST_WAIT_MS = 0  # the same sidecar is killed again and again
    signal.signal(signal.SIGUSR1, leave_a_cycle)
    signal.signal(signal.SIGUSR2, report)
    (folder / f"{os.getpid()}.ready").touch()
    subprocess.Popen = Popen
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
