"""The surface of the command line: commands, arguments, options and JSON output."""

import importlib
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from typing import Final

import click

_PROGRAMS: Final = {"parti": "parti_cli.main", "kubectl-parti": "parti_cli.plugin"}
# A word in braces is a key, but for one that follows a colon: `{deleted: true}`.
_JSON_WORD: Final = re.compile(r"(?<!: )\b\w+|[{}]")
_IMAGE_VERSION: Final = re.compile(r":\d+\.\d+\.\d+\S*$")
_OPERATOR_SETTING: Final = re.compile(r"--([\w-]+) VALUE .*?\[([^\]]*)\] \((\w+)\)")


def facts() -> Iterator[str]:
    for program, module in _PROGRAMS.items():
        yield from _command(program, group(module))
    yield from _operator_settings()


def group(module: str) -> click.Group:
    """The program's own group among those that its module imports."""
    held = vars(importlib.import_module(module)).values()
    groups = [each for each in held if isinstance(each, click.Group)]
    return next(each for each in groups if getattr(each.callback, "__module__", "") == module)


def _command(name: str, command: click.Command) -> Iterator[str]:
    yield f"command {name}"
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    places = {each.name: f"argument {number}" for number, each in enumerate(arguments, 1)}
    needed = [places.get(each.name, each.opts[-1]) for each in command.params if each.required]
    yield f"command {name}() needs {', '.join(needed) or 'nothing'}"
    for parameter in command.params:
        place = places.get(parameter.name, parameter.opts[-1])
        yield from _parameter(f"command {name} {place}", parameter)
    yield from (f"command {name} JSON {key}" for key in json_keys(command.help or ""))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for inner in command.list_commands(context):
            found = command.get_command(context, inner)
            assert found is not None, inner
            yield from _command(f"{name} {inner}", found)


def _parameter(name: str, given: click.Parameter) -> Iterator[str]:
    kind = given.type
    yield f"{name} takes {kind.name}"
    if given.nargs == -1 or given.multiple:
        yield f"{name} may be repeated"
    yield from (f"{name} may be called {other}" for other in given.opts[:-1])
    yield from (f"{name} is taken back by {other}" for other in given.secondary_opts)
    if isinstance(kind, click.Choice):
        yield from (f"{name} may be {choice}" for choice in kind.choices)
    if isinstance(kind, click.IntRange | click.FloatRange):
        yield f"{name} at least {'-inf' if kind.min is None else kind.min}"
        yield f"{name} at most {'inf' if kind.max is None else kind.max}"
    for variable in [given.envvar] if isinstance(given.envvar, str) else given.envvar or ():
        yield f"{name} may stand in {variable}"
    if isinstance(given.default, str | int | float):
        yield f"{name} is {given.default!r} if absent"


def json_keys(help_text: str) -> Iterator[str]:
    """The keys that a command's help names: of `JSON: {a, b: [{c}]}` a, b and b.c."""
    above, last = [""], ""
    for word in _JSON_WORD.findall(help_text.partition("JSON")[2]):
        if word == "{":
            above.append(f"{last}." if last else "")
        elif word == "}":
            last = above.pop().removesuffix(".")
        elif len(above) > 1:
            last = above[-1] + word
            yield last


def _operator_settings() -> Iterator[str]:
    command = [sys.executable, "-m", "parti_operator", "--help"]
    wide = os.environ | {"COLUMNS": "1000", "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
    said = subprocess.run(command, env=wide, capture_output=True, text=True, check=True).stdout
    for flag, default, variable in _OPERATOR_SETTING.findall(said):
        yield f"operator --{flag} is {_IMAGE_VERSION.sub('', default)} if absent"
        yield f"operator --{flag} may stand in {variable}"
