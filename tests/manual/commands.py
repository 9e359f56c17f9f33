"""Compare a command line with the project, without running it.

parti's own programs parse their lines, and the names in any line must exist (`mentions.py`).
`parsers.py` gives the lines of kubectl and helm to those programs.
"""

import importlib.util
import re
from collections.abc import Iterator
from pathlib import Path

import click

from parti_cli.main import root as cli_root
from parti_cli.plugin import plugin
from parti_sidecar.config.sources import ConfigError, parse_arguments
from tests.manual.mentions import is_value, mentions

INCOMPLETE = "an argument is missing"
_PLACEHOLDER = re.compile(r"\b[A-Z][A-Z-]*\b")


def comparisons(line: list[str]) -> Iterator[str]:
    """Yield the result of each possible check of a command line: a complaint, or ""."""
    match line:
        case [variable, *rest] if "=" in variable:
            yield from filter(None, mentions(variable))
            yield from comparisons(rest)
            return
        case ["parti", *arguments]:
            yield wrong_command(arguments)
            yield from map(_wrong_module, re.findall(r"python -m (\S+)", " ".join(arguments)))
        case ["parti-sidecar", *arguments]:
            yield _wrong_flags(arguments)
        case ["kubectl", "parti", *arguments]:
            yield wrong_command(arguments, plugin)
        case ["kubectl", "exec", *rest] if "--" in rest:
            yield from comparisons(rest[rest.index("--") + 1 :])
        case ["helm", *rest]:
            for name in re.findall(r"--set ([\w.]+)=", " ".join(rest)):
                yield "" if is_value(name) else f"no value {name}"
        case ["python" | "python3", "-m", module, *arguments]:
            yield _wrong_module(module, *arguments)
        case ["python", "-c", code]:
            exec(code, {})
            yield ""
    yield from mentions(" ".join(line))


def _source(module: str) -> str:
    """Return the source that `python -m` would run, or "" if the module does not exist."""
    spec = importlib.util.find_spec(module)
    if spec and spec.submodule_search_locations:
        return _source(f"{module}.__main__")
    text = Path(spec.origin).read_text(encoding="utf-8") if spec and spec.origin else ""
    return text + "".join(map(_source, re.findall(r"from (\w\S*) import main\n", text)))


def _wrong_module(module: str, *arguments: str) -> str:
    """Check a module's options against its source, because running it would take minutes."""
    if not (source := _source(module)):
        return f"no module {module}"
    options = {part.partition("=")[0] for part in arguments if part.startswith("--")} - {"--help"}
    return "; ".join(f"no option {one}" for one in sorted(options) if f'{one[2:]}"' not in source)


def wrong_command(arguments: list[str], root: click.Group = cli_root) -> str:
    """Return why `parti` would refuse this command line, or "" if it would accept it."""
    # click caches a command's help option from its first context, so use the names that `parti`
    # uses.
    context = click.Context(root, info_name="parti", **root.context_settings)
    command: click.Command = root
    # A placeholder stands for a number where a number is wanted: 1 serves as name, id and number.
    rest = [_PLACEHOLDER.sub("1", part) for part in arguments]
    while isinstance(command, click.Group):
        if not rest:
            return ""  # the program itself, or a group
        found = command.get_command(context, rest[0])
        if found is None:
            return f"no command {rest[0]}"
        command, rest = found, rest[1:]
        if isinstance(command, click.Group):
            continue
        try:
            context = command.make_context(command.name, rest, parent=context)
        except click.MissingParameter:
            return INCOMPLETE
        except click.UsageError as error:
            return error.format_message()
    if command.name == "run" and context.params["command"][0] == "parti":
        return wrong_command(list(context.params["command"][1:]))
    return ""


def _wrong_flags(arguments: list[str]) -> str:
    try:
        parse_arguments([part for part in arguments if part != "--version"], "0")
    except ConfigError as error:
        return str(error)
    return ""
