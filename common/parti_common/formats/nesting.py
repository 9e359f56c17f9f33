"""How deeply a value may be nested. The TypeScript and Go SDKs have the same limit.

For entities, Python enforces it only when a deeper value exhausts the interpreter's recursion
limit. So values within the limit are never searched, and deeper ones that programs have saved keep
working. For the data of items, the limit is exact.
"""

from typing import Final

NESTING_LEVELS_MAX: Final = 200
TOO_DEEP: Final = (
    f"is circular or nested too deeply, the limit is {NESTING_LEVELS_MAX} levels: "
    "flatten it, or refer to its parts by ids"
)
