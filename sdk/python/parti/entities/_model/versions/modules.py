"""Tells to which version of a kind a module belongs, when older ones are copies of modules.

A copy has another name than the one under which its classes were saved: `shop_v1` for `shop`, or
`shop_v1.orders` and `shop.v1.orders` for `shop.orders`.
"""

import re
import sys
from collections.abc import Collection, Iterator
from itertools import takewhile
from pathlib import Path
from typing import Final

_VERSION: Final = re.compile(r"_v\d+\b")


class Modules:
    """The modules of one version. `family` has the modules of the entity class in all versions."""

    def __init__(self, own: str, family: Collection[str]) -> None:
        self.own = own
        self._family = family

    def is_other_version(self, module: str) -> bool:
        """Return whether a module belongs to another version only."""
        return self._owner(module) not in (None, self.own)

    def is_copy(self, module: str, earlier: Collection[str]) -> bool:
        """Return whether a module belongs only to an earlier version.

        `earlier` has the module of the entity class in each earlier version.
        """
        return self.is_other_version(module) and self._owner(module) in earlier

    def is_library(self, module: str) -> bool:
        """Return whether a module is installed, and belongs to another package than the entity."""
        folders = Path(getattr(sys.modules.get(module), "__file__", None) or "").parts
        is_installed = "site-packages" in folders or "dist-packages" in folders
        return is_installed and module.partition(".")[0] != self.own.partition(".")[0]

    def classes(self) -> Iterator[type]:
        """Yield the classes that this version's modules define."""
        top = self.own.partition(".")[0]
        for name in [name for name in sys.modules.copy() if name.startswith(top)]:
            if self._owner(name) == self.own:
                found = getattr(sys.modules[name], "__dict__", {}).values()
                yield from (x for x in found if isinstance(x, type) and x.__module__ == name)

    def _owner(self, module: str) -> str | None:
        """Return the version to which a module belongs, as that version's entry in `family`.

        The result is None for a module outside the copied modules and packages of all versions.
        """
        shared = min(_common_ending(self.own, x) for x in self._family)
        shared = min(shared, *(x.count(".") for x in self._family))
        roots = {x.rsplit(".", shared)[0]: x for x in self._family}
        around = [root for root in roots if f"{module}.".startswith(f"{root}.")]
        return roots[max(around, key=len)] if around else None


def likeness(one: str, other: str) -> int:
    """Return how many trailing parts two module names share, ignoring versions such as `_v1`."""
    return _common_ending(_VERSION.sub("", one), _VERSION.sub("", other))


def ending(module: str, parts: int) -> str:
    """Return the last parts of a module's name, without versions."""
    return ".".join(_VERSION.sub("", module).split(".")[-parts:])


def nearest(module: str, classes: Collection[type]) -> type | None:
    """Return the class whose module is most like a module, or None if there is no single one."""
    best = max((likeness(module, cls.__module__) for cls in classes), default=0)
    found = [cls for cls in classes if likeness(module, cls.__module__) == best]
    return found[0] if len(found) == 1 else None


def _common_ending(one: str, other: str) -> int:
    pairs = zip(reversed(one.split(".")), reversed(other.split(".")), strict=False)
    return len([*takewhile(lambda pair: pair[0] == pair[1], pairs)])
