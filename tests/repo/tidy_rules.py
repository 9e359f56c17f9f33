"""The rules of the tree that no linter knows, as pure functions from text to complaints.

Each rule gets text (and what else it needs) and returns one line for each violation; nothing here
reads a file, so that `test_tidy.py` can show every rule a bad sample.
"""

import ast
import re
import tomllib
from collections.abc import Callable, Collection, Iterable, Iterator

# Python is measured in statements, so that a comment or a line break never breaks a limit.
FUNCTION_STATEMENTS_MAX = 55
MODULE_STATEMENTS_MAX = 450
FILE_LINES_MAX = 700  # for other languages

# Concatenated, so that this file does not break its own rules.
_UNFINISHED = ("TO" + "DO", "FIX" + "ME", "X" + "XX")
_BANNED = re.compile(r"\b(" + "|".join(map(re.escape, _UNFINISHED)) + r")\b", re.IGNORECASE)
_MACHINE_PATH = re.compile(r"(?<![\w./~-])/(?:work|root|home|tmp|Users)/[\w.-]+")
_URL = re.compile(r"\bhttps?://(?:\w+@)?([\w.-]+\w)")
_INDEX_OPTION = re.compile("index" + "-url|--find" + "-links|trusted" + "-host")
# Matches optional comments followed by a non-empty docstring, or by the end of the file.
_DOCUMENTED = re.compile(r'(?:\s|#.*\n)*(?:r?"""\s*[^\s"]|\Z)')
_LINK = re.compile(r"(?<!!)\[[^\]]*\]\(([^()\s]+)\)")
_HEADING = re.compile(r"^#{1,6} +(.+?) *$", re.MULTILINE)
_FENCE = re.compile(r"^```.*?^```$", re.MULTILINE | re.DOTALL)
_REQUIREMENT = re.compile(r"([A-Za-z0-9][\w.-]*?)\s*(?:[<>=!~;\[].*)?$")
_PIN = re.compile(r"[A-Za-z0-9][\w.-]*==[\w.+!-]+( --hash=sha256:[0-9a-f]{64})+")
_MAKE_TARGET = re.compile(r"\bmake ([a-z][a-z-]*)")
_MAKE_RULE = re.compile(r"^([a-z][a-z-]*):", re.MULTILINE)

# The hosts that a text may link to: loopback, example names, licence and changelog standards, the
# project's home, and the sources of the comparison.
HOSTS_ALLOWED = frozenset(
    {"127.0.0.1", "localhost", "a", "www.apache.org", "keepachangelog.com", "github.com"}
    | {"docs.restate.dev", "rivet.dev", "docs.ray.io", "developers.cloudflare.com"}
    | {"eslint.org", "opencollective.com", "tidelift.com"}  # donation links in npm's lock files
)

# The modules that may ask for, or switch to, the reading of annotations of release 0.8. That
# reading is frozen, so this list must not grow.
READERS_OF_0_8 = frozenset(
    f"sdk/python/parti/entities/{name}.py"
    for name in (
        "_checks/outdated_shapes",
        "_model/kinds",
        "_model/previous",
        "_model/release_0_8/keys",
        "_model/release_0_8/lenient",
        "_model/release_0_8/sentinel_unions",
        "_model/values/annotations",
        "_model/values/codec",
        "_model/values/conform",
        "_model/values/decoding",
        "_model/values/exact",
        "_model/values/hints",
        "_model/values/records",
        "_model/versions/described",
    )
)
_READING_OF_0_8 = re.compile(r"\b(?:AS_0_8|as_release_0_8)\b")

# A release follows a word. A figure that does has a unit, or is a share or the start of a range.
_RELEASE = re.compile(
    r"[A-Za-z](?<!such as)(?<!so that)(?<!both)(?<!else) 0\.([1-9]\d?)(?:\.\d+)?\b"
    r"(?!(?:(?:,| and| to| or) [\d.]+)* (?:m?s|seconds?|[KkM]i?B|%|times|cores?|of|/)(?!\w))"
)
# Only these folders and files may name a release before the last one, because they read its data.
READERS_OF_STORED_DATA = (
    "operator/parti_operator/names.py",
    "sdk/python/parti/entities/_checks/",
    "sdk/python/parti/entities/_model/",
    "sdk/python/parti/entities/_runtime/database_check.py",
    "sdk/python/parti/entities/_runtime/python/release_0_8.py",
    "sdk/python/parti/entities/stores/",
    "sdk/python/parti/feeds/_reading.py",
    "sdk/python/parti/kafka/_cursor.py",
    "sdk/python/parti/nats/_positions.py",
    "sdk/python/parti/redis/_cursor.py",
    "sdk/typescript/src/state.ts",
    "sidecar/parti_shard/state_machine/cluster_machine.py",
    "sidecar/parti_sidecar/membership/home_namespace.py",
)

_STARTS_TASKS = frozenset(
    {"Task", "TaskGroup", "as_completed", "create_task", "ensure_future", "gather", "shield"}
    | {"run_coroutine_threadsafe"}
)


def long_python(source: str) -> list[str]:
    """Report a module, and each of its functions, that has more statements than its limit."""
    module = ast.parse(source)
    count = _statement_count(module)
    found = [f"{count} statements"] if count > MODULE_STATEMENTS_MAX else []
    for node in _statements(module):
        is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        if is_function and (count := _statement_count(node)) > FUNCTION_STATEMENTS_MAX:
            found.append(f"{node.lineno}: {node.name} has {count} statements")
    return found


def _statement_count(node: ast.AST) -> int:
    return sum(isinstance(each, ast.stmt) for each in _statements(node))


def _statements(node: ast.AST) -> Iterator[ast.AST]:
    """Yield all statements below a node. Expressions are skipped: they define no named function."""
    for block in ("body", "handlers", "orelse", "finalbody", "cases"):
        inner = getattr(node, block, ())
        for each in inner if isinstance(inner, list) else ():
            yield each
            yield from _statements(each)


def long_file(source: str) -> list[str]:
    """Report a file of more than `FILE_LINES_MAX` lines."""
    lines = len(source.splitlines())
    return [f"{lines} lines"] if lines > FILE_LINES_MAX else []


def missing_docstring(source: str) -> list[str]:
    """Report a module without a docstring."""
    return [] if _DOCUMENTED.match(source) else ["no module docstring"]


def unfinished(text: str) -> list[str]:
    """Report to-do markers."""
    return _matches(_BANNED, text)


def reading_of_0_8(source: str) -> list[str]:
    """Report each use of the reading of annotations of release 0.8."""
    return _matches(_READING_OF_0_8, source)


def releases_before(minor: int, text: str) -> list[str]:
    """Report each mention of a release before `0.minor`, with its context."""
    text = " ".join(re.sub(r"(?m)^\s*(?:#|//|--|\*) ", "", text).split())
    return [
        text[max(found.start() - 30, 0) : found.end() + 30]
        for found in _RELEASE.finditer(text)
        if int(found[1]) < minor
    ]


def eager_tasks(source: str) -> list[str]:
    """Report each use of asyncio that would start a task eagerly under an eager task factory."""
    nodes = list(ast.walk(ast.parse(source)))
    called = {node.func for node in nodes if isinstance(node, ast.Call)}
    used = [
        (node.lineno, node.attr)
        for node in nodes
        if isinstance(node, ast.Attribute) and (node.attr != "Task" or node in called)
    ]
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("asyncio"):
            used += [(node.lineno, each.name) for each in node.names]
    return [f"{line}: {name}" for line, name in used if name in _STARTS_TASKS]


def machine_paths(text: str) -> list[str]:
    """Report absolute paths of a developer's machine."""
    return _matches(_MACHINE_PATH, text)


def foreign_hosts(text: str) -> list[str]:
    """Addresses of hosts that are not on the list, and options that name package indexes."""
    hosts = [
        f"{_line(text, found)}: {found.group(1)}"
        for found in _URL.finditer(text)
        if found.group(1) not in HOSTS_ALLOWED
    ]
    return hosts + _matches(_INDEX_OPTION, text)


def broken_links(text: str, read: Callable[[str], str | None]) -> list[str]:
    """Links to files that do not exist or lack the heading; `read` gives a target's text."""
    found = []
    prose = _FENCE.sub("", text)
    for target in _LINK.findall(prose):
        if "://" in target or target.startswith("mailto:"):
            continue
        path, _, anchor = target.partition("#")
        content = read(path) if path else text
        if content is None:
            found.append(f"{target}: no such file")
        elif anchor and anchor not in anchors(content):
            found.append(f"{target}: no such heading")
    return found


def anchors(markdown: str) -> set[str]:
    """The names under which the headings of a page can be linked to."""
    headings = _HEADING.findall(_FENCE.sub("", markdown))
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def unpinned(requirements: str) -> list[str]:
    """Lines of a requirements file that are not `name==version`, its Python versions and hashes."""
    lines = [line.strip() for line in requirements.splitlines()]
    return [line for line in lines if line and not _PIN.fullmatch(line)]


def unknown_targets(text: str, makefile: str) -> list[str]:
    """Targets that a page tells people to make and that the Makefile does not have."""
    known = set(_MAKE_RULE.findall(makefile))
    code = "\n".join(_FENCE.findall(text) + re.findall(r"`[^`\n]+`", text))
    return sorted(set(_MAKE_TARGET.findall(code)) - known)


def dependencies(pyproject: str) -> set[str]:
    """Every distribution that pyproject.toml names, extras and the build included."""
    document = tomllib.loads(pyproject)
    project = document["project"]
    lines = [*project["dependencies"], *document["build-system"]["requires"]]
    for extra in project["optional-dependencies"].values():
        lines += extra
    return {_name_of(line) for line in lines}


def packages(pyproject: str) -> list[str]:
    """The folders of the packages that the wheel holds."""
    document = tomllib.loads(pyproject)
    folders = document["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    return [str(folder) for folder in folders]


def pinned(requirements: str) -> set[str]:
    """The distributions a requirements file holds."""
    return {_normal(line.partition("==")[0]) for line in requirements.splitlines() if line.strip()}


def without_reason(names: Collection[str], architecture: str) -> list[str]:
    """Dependencies that no row of the architecture's tables explains."""
    return sorted(set(names) - set(_explained(architecture)))


def reason_without_use(names: Collection[str], architecture: str) -> list[str]:
    """Rows of the dependency table that explain what is not used any more."""
    return sorted(set(_explained(architecture)) - set(names))


def _explained(architecture: str) -> Iterator[str]:
    _, _, chapter = architecture.partition("\n## Dependencies")
    rows = re.findall(r"^\| *([^|]+?) *\| *[^|]*\w[^|]* *\|$", chapter, re.MULTILINE)
    for cell in rows[1:]:  # the first one is the heading
        for name in cell.split(","):
            if "standard library" not in name:
                yield _normal(name.strip())


def _name_of(requirement: str) -> str:
    match = _REQUIREMENT.match(requirement)
    assert match is not None, requirement
    return _normal(match.group(1))


def _normal(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def _matches(pattern: re.Pattern[str], text: str) -> list[str]:
    return [f"{_line(text, found)}: {found.group()}" for found in pattern.finditer(text)]


def _line(text: str, found: re.Match[str]) -> int:
    return text.count("\n", 0, found.start()) + 1


def told(where: str, complaints: Iterable[str]) -> list[str]:
    """Prefix each complaint with its file."""
    return [f"{where}: {complaint}" for complaint in complaints]
