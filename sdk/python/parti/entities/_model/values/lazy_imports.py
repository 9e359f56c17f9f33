"""Completes the `lazy` imports of Python 3.15 that provide a class which data names.

Data never chooses a module: only an import that the program itself has declared is completed.
"""

import contextlib
import importlib
import sys
import types


def complete_imports(module: str, qualname: str) -> None:
    """Import what the program imports lazily of a class's name, its module, or their packages."""
    if sys.version_info < (3, 15) or module in sys.modules:
        return
    top = qualname.partition(".")[0].partition("[")[0]
    done: set[str] = set()
    # A package may import the class lazily too. `lazy from a import b` is listed as "a" and "a.b".
    while pending := {x for x in sys.lazy_modules.copy() if _provides(x, module, top)} - done:
        done |= pending
        for name in sorted(pending):
            package, _, last = name.rpartition(".")
            with contextlib.suppress(ImportError):  # the caller reports that the class is unknown
                if last == top and package:
                    getattr(importlib.import_module(package), last, None)
                else:
                    importlib.import_module(name)


def resolved(value: object) -> object:
    """Return what a variable of a module stands for. Its `__dict__` may hold a pending import."""
    if sys.version_info >= (3, 15) and isinstance(value, types.LazyImportType):
        return value.resolve()
    return value


def _provides(imported: str, module: str, name: str) -> bool:
    return f"{module}.".startswith(f"{imported}.") or imported.endswith(f".{name}")
