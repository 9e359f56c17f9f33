"""Decode the API server's JSON so that no single object can stop the operator.

Kubernetes accepts objects that are nested 10,000 levels deep, which Python cannot parse, and others
whose 1.5 MB take 40 times as much memory when parsed. All namespaces share one listing and one
watch. So each object is decoded by itself, and a large one field by field:

- A field that is too deep is left out, and `metadata[UNREAD]` has its path and the reason. The
  observer refuses to act on such an object.
- A deep or large `managedFields` is left out silently, as Kubernetes itself may do.
- `spec.items` stays JSON text, which `read_items` parses when it changes.
"""

import asyncio
import json
import re
from array import array
from itertools import accumulate
from typing import Final

import msgspec

from parti_operator.kube.api import Object
from parti_operator.names import UNREAD

DEPTH_MAX: Final = 1_000  # levels in one field
VALUES_MAX: Final = 100_000  # in `_MANAGED`; other fields may have any number
# The recursion limit that the process needs: copying and comparing take several frames per level.
FRAMES: Final = 5 * DEPTH_MAX

# A field in a page begins at the fifth level, so one that was cut remains beyond `DEPTH_MAX`.
_KEPT_DEPTH: Final = DEPTH_MAX + 10
_SECTIONS: Final = ("metadata", "spec", "status")
_ITEMS: Final = ("spec", "items")
_MANAGED: Final = ("metadata", "managedFields")
_NOT_STRUCTURE: Final = bytes(set(range(256)) - set(b'"[]{},'))
_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")  # as signed bytes, 1 and -1
_NEXT_BRACKET: Final = re.compile(rb'(?:[^"\[\]{}]++|"(?:[^"\\]++|\\.)*+")*+([\[\]{}])')

Fields = dict[str, msgspec.Raw]


async def split(text: bytes) -> Fields:
    """Return the fields of a JSON object as text, however deep they are. Raises ValueError."""
    try:
        return _fields(text)
    except RecursionError:
        return _fields(await asyncio.to_thread(_cut, text, _KEPT_DEPTH))


def elements(text: msgspec.Raw | None) -> list[msgspec.Raw]:
    """Return the elements of a list from `split` as text; none if the list is absent or null."""
    return msgspec.json.decode(text or b"null", type=list[msgspec.Raw] | None) or []


async def decode(text: bytes) -> Object:
    """Decode one Kubernetes object within the limits. Raises ValueError."""
    if len(text) <= VALUES_MAX and text.count(b"{") + text.count(b"[") <= DEPTH_MAX:
        whole: Object = json.loads(text)
        return whole
    found: Object = {}
    fields: dict[tuple[str, ...], msgspec.Raw] = {}
    for name, value in (await split(text)).items():
        if name in _SECTIONS and memoryview(value)[0] == ord("{"):
            found[name] = {}
            fields |= {(name, key): inner for key, inner in _fields(value).items()}
        else:
            fields[name,] = value
    _fill(found, fields)
    await asyncio.sleep(0)  # a listing may hold many large objects
    return found


def _fill(found: Object, fields: dict[tuple[str, ...], msgspec.Raw]) -> None:
    """Parse the fields into `found`, and name those that are too deep."""
    for path, field in fields.items():
        text, parent = bytes(field), found[path[0]] if len(path) > 1 else found
        depth, values = _measure(text)
        if path == _MANAGED and (depth > DEPTH_MAX or values > VALUES_MAX):
            continue
        if depth > DEPTH_MAX:
            reason = f"is nested more than {DEPTH_MAX:,} levels deep"
            found["metadata"].setdefault(UNREAD, {})[".".join(path)] = reason
        else:
            parent[path[-1]] = text if path == _ITEMS else json.loads(text)


def _fields(text: bytes | msgspec.Raw) -> Fields:
    try:
        return msgspec.json.decode(text, type=Fields)
    except msgspec.DecodeError as error:
        raise ValueError(str(error)) from error


def _measure(text: bytes) -> tuple[int, int]:
    """Return the depth of a JSON value and the number of values in it, without parsing it."""
    unescaped = text.replace(b"\\\\", b"").replace(b'\\"', b"")
    quoted = unescaped.translate(None, _NOT_STRUCTURE).replace(b'""', b"")
    structure = b"".join(quoted.split(b'"')[::2])
    steps = array("b", structure.translate(_STEPS, b","))
    return max(accumulate(steps), default=0), structure.count(b",") + len(steps) // 2


def _cut(text: bytes, kept_depth: int) -> bytes:
    """Replace the objects and lists below `kept_depth` with null."""
    parts, depth, start, at = [], 0, 0, 0
    while bracket := _NEXT_BRACKET.match(text, at):
        at = bracket.end()
        if bracket[1] in b"[{":
            depth += 1
            if depth == kept_depth + 1:
                parts.append(text[start : at - 1])
        else:
            depth -= 1
            if depth == kept_depth:
                start = at
    return b"null".join([*parts, text[start:]])
