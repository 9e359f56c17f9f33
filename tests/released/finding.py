"""Finds a package's definitions by name, because modules move between releases."""

import importlib
import re
from pathlib import Path
from typing import Any


def found(package: str, name: str) -> Any:
    """Return the object that some module of the package defines under this name."""
    defined = re.compile(rf"^(?:def |class )?{name}\b", re.MULTILINE)
    folder = Path(str(importlib.import_module(package).__file__)).parent
    for path in sorted(folder.rglob("*.py")):
        if defined.search(path.read_text(encoding="utf-8")):
            module = ".".join(path.relative_to(folder.parent).with_suffix("").parts)
            return getattr(importlib.import_module(module), name)
    raise LookupError(f"{package} has no {name}")
