"""Render the Python SDK's signatures and docstrings as Markdown, for `render_docs.py`.

The source is read instead of imported, so annotations appear as they are written, and the result
is the same on every Python and with compiled modules. Only constants are looked up at run time,
so that a default shows its value.
"""

import pydoc
import re
import textwrap
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import griffe

ROOT = Path(__file__).resolve().parent.parent
COLUMNS = 100
# The names in each generated section, without `parti.`. A module stands for all that it exports.
SECTIONS = {
    "sending": "Client SyncClient Outgoing Reply ReplyStream SyncReplyStream heartbeats Location "
    "TableChange Phase ClientCounts partition_of",
    "serving": "Worker Message GiveBack Lineage Ancestor WorkerCounts",
    "errors": "PartiError NotExecuted UnknownOutcome HandlerFailed WorkerReplaced Executed Reason",
    "testing": "testing.FakeSidecar testing.FakeStore testing.run_handler",
    "entities": "Entity shared field Log Map Resources EntityError RetryAfter",
    "entity-worker": "EntityWorker Invocation entities.EntityCounts",
    "entity-streams": "resumable events Event entities.Cancelled",
    "entity-versions": "converts converted entities.testing.check_shapes",
    "entity-tests": "entities.testing.Sandbox",
    "drivers": "entities.stores entities.stores.testing.StoreContract",
    "items": "Item ItemSpec ItemSet SyncItemSet nats.consume",
    "feeds": "feeds nats.NatsStream nats.NatsSubjects redis.RedisStreams kafka.KafkaTopic",
    "static": "nats.StaticReader",
    "store": "kv SyncKv",
    "locks": "Lock SyncLock Election SyncElection LockLost",
}
# Applications get objects of these classes from parti, so their constructors are left out.
_NOT_CONSTRUCTED = re.compile(r"(Sync)?(ReplyStream|ItemSet|Kv|Lock|Election)|Log|Map|FakeStore")
_HIDDEN = re.compile(r"_(?!_(set|del)item__)|test_")
_LIST = re.compile(
    r"^(Args|Attributes|Raises|Returns|Yields):\n((?: {4}.*(?:\n|$))+)", re.MULTILINE
)
_EXAMPLE = re.compile(r"(?<=\n\n)(?: {4}.*(?:\n+|$))+")
_CONSTANT = re.compile(r"(?:\b[a-z]+\.)?\b_?[A-Z][A-Z0-9_]{2,}\b")
_STARS = {griffe.ParameterKind.var_positional: "*", griffe.ParameterKind.var_keyword: "**"}


def section(name: str) -> str:
    """Render one of `SECTIONS`."""
    entries = (entry for each in SECTIONS[name].split() for entry in _entries(f"parti.{each}"))
    return "\n\n".join(part for path, item in entries for part in _parts(path, item) if part) + "\n"


def markdown(docstring: str) -> str:
    """Return a docstring with its sections as lists, and its indented examples as code blocks."""
    text = _LIST.sub(_list, docstring)
    return _EXAMPLE.sub(lambda found: f"{_code(textwrap.dedent(found[0]))}\n\n", text).strip()


def _list(found: re.Match[str]) -> str:
    title, body = found[1], textwrap.dedent(found[2])
    if title in ("Returns", "Yields"):
        return f"{title}: {' '.join(body.split())}\n"
    rows = (" ".join(row.split()).partition(": ") for row in re.split(r"\n(?=\S)", body))
    items = "".join(f"- `{name}`: {text}\n" for name, _, text in rows)
    return f"{'Arguments' if title == 'Args' else title}:\n\n{items}"


def _code(text: str) -> str:
    return f"```python\n{text.strip()}\n```"


@cache
def _modules() -> griffe.ModulesCollection:
    loader = griffe.GriffeLoader(search_paths=[ROOT / "sdk/python", ROOT / "common"])
    for package in ("parti_common", "parti"):
        loader.load(package)
    return loader.modules_collection


def _target(item: griffe.Object | griffe.Alias) -> griffe.Object:
    return item.final_target if isinstance(item, griffe.Alias) else item


def _entries(path: str) -> Iterator[tuple[str, griffe.Object]]:
    item = _target(_modules()[path])
    yield path, item
    if isinstance(item, griffe.Module):
        yield from ((f"{path}.{name}", _target(item[str(name)])) for name in item.exports or ())


@cache
def _public_paths() -> dict[str, str]:
    """Return the public path of each listed object, by the path of its definition."""
    names = " ".join(SECTIONS.values()).split()
    return {item.path: path for name in names for path, item in _entries(f"parti.{name}")}


def _parts(path: str, item: griffe.Object) -> Iterator[str]:
    yield f"### {path}"
    if isinstance(item, griffe.Class):
        yield from _class(item)
    elif isinstance(item, griffe.Function):
        yield from _function(item)
    elif isinstance(item, griffe.Module):
        yield _text(item)
    else:
        yield from (_code("\n".join(item.lines)), _text(item))


def _text(item: griffe.Object) -> str:
    return markdown(item.docstring.value) if item.docstring else ""


def _function(item: griffe.Function) -> Iterator[str]:
    word = "async def" if "async" in item.labels else "def"
    forms = item.overloads or [item]
    yield _code("\n".join(_signature(f"{word} {item.name}", x, x.returns) for x in forms))
    yield _text(item)


def _class(item: griffe.Class) -> Iterator[str]:
    """Yield a class's own members, and those of its bases that have no entry themselves."""
    public = _public_paths()
    listed = [base for base in item.mro() if base.path in public]
    covered = {each.path for base in listed for each in (base, *base.mro())}
    owners = [each for each in (*reversed(item.mro()), item) if each.path not in covered]
    members = {name: x for owner in owners for name, x in owner.members.items() if not x.is_alias}
    constructor = members.get("__init__")
    is_written = isinstance(constructor, griffe.Function) and constructor.lineno  # no dataclass's
    if is_written and not _NOT_CONSTRUCTED.fullmatch(item.name):
        assert isinstance(constructor, griffe.Function)
        yield _code(_signature(item.name, constructor, None))
    yield _text(item) + (f"\n\nIt extends `{public[listed[0].path]}`." if listed else "")
    if isinstance(constructor, griffe.Function):
        yield _text(constructor)
    shown = [_target(member) for name, member in members.items() if not _HIDDEN.match(name)]
    attributes = (x for x in shown if isinstance(x, griffe.Attribute))
    if own := [_attribute(x) for x in attributes if f"- `{x.name}`:" not in _text(item)]:
        yield "\n".join(["Members:\n", *own])
    for method in shown:
        is_inherited = any(method.name in base.members for base in listed)
        if isinstance(method, griffe.Function) and (method.docstring or not is_inherited):
            yield f"#### {item.name}.{method.name.replace('__', r'\_\_')}"
            yield from _function(method)


def _attribute(item: griffe.Attribute) -> str:
    """Render a field or property with its docstring, or else with the comment on its line."""
    code = f"{item.name}: {item.annotation}" if item.annotation else item.name
    if item.value is not None and "class-attribute" in item.labels and item.annotation:
        code += f" = {_value(item, item.value)}"
    comment = re.search(r"  # (?!noqa|type:)(.*)", item.lines[-1])
    text = " ".join(_text(item).split()) or (comment[1] if comment and item.annotation else "")
    return f"- `{code}`: {text}" if text else f"- `{code}`"


def _signature(head: str, item: griffe.Function, returns: object) -> str:
    parts: list[str] = []
    for each in item.parameters:
        if each.name in ("self", "cls"):
            continue
        is_keyword = each.kind is griffe.ParameterKind.keyword_only
        if is_keyword and not any(part.startswith("*") for part in parts):
            parts.append("*")
        stars = _STARS.get(each.kind, "") if each.kind else ""
        annotation = f": {each.annotation}" if each.annotation else ""
        default = "" if stars or each.default is None else f" = {_value(item, each.default)}"
        parts.append(f"{stars}{each.name}{annotation}{default}")
    tail = f" -> {returns}" if returns else ""
    if len(line := f"{head}({', '.join(parts)}){tail}") <= COLUMNS:
        return line
    return f"{head}(\n{''.join(f'    {part},\n' for part in parts)}){tail}"


def _value(item: griffe.Object, expression: object) -> str:
    """Return a default with the values of the numbers and strings that it names."""

    def looked_up(found: re.Match[str]) -> str:
        value = pydoc.locate(f"{item.module.path}.{found[0]}")
        return repr(value) if isinstance(value, int | float | str) else found[0]

    return _CONSTANT.sub(looked_up, str(expression))
