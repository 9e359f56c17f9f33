"""Extract the commands of a manual page and compare their output with the documented one.

In a `console` block, a line that begins with "$ " is a command, and the following lines are its
expected output. A command without such lines only has to succeed.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

ANYTHING = "..."  # this line matches all remaining output
_BLOCK = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_VARIES = (
    (re.compile(r"\b\d+m?\d*s\b"), "<age>"),
    (re.compile(r'\bepoch( |":)\d+\b'), "epoch <n>"),
    (re.compile(r"[ \t]+"), " "),
)


@dataclass(frozen=True, slots=True)
class Pasted:
    """A documented command and its expected output lines."""

    command: str
    promised: tuple[str, ...]


def section(page: str, title: str) -> str:
    """Return the text of the second-level section with this title."""
    found = re.search(rf"^## {re.escape(title)}$(.*?)(?=^## |\Z)", page, re.MULTILINE | re.DOTALL)
    if found is None:
        raise ValueError(f"the page has no section {title!r}")
    return found.group(1)


def commands(text: str) -> Iterator[Pasted]:
    """Yield the commands of all console blocks, in order."""
    for block in _BLOCK.findall(text):
        for part in block.removeprefix("$ ").split("\n$ "):
            command, *promised = part.rstrip("\n").split("\n")
            yield Pasted(command, tuple(promised))


def difference(pasted: Pasted, printed: str) -> str:
    """Describe how the output differs from the documented one; return "" if it matches.

    Ages, epochs and column widths are ignored.
    """
    if not pasted.promised:
        return ""
    output = [_constant(line) for line in printed.rstrip("\n").split("\n")]
    promised = [_constant(line) for line in pasted.promised]
    if ANYTHING in promised:
        promised = promised[: promised.index(ANYTHING)]
        output = output[: len(promised)]
    if output == promised:
        return ""
    shown = "\n".join(pasted.promised)
    return f"`{pasted.command}` shall print\n{shown}\nand prints\n{printed}"


def _constant(line: str) -> str:
    for pattern, name in _VARIES:
        line = pattern.sub(name, line)
    return line.rstrip()
