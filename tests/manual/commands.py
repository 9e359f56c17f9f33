"""Compare a command line with the project, without running it.

parti's own programs parse their lines. Of other programs, such as kubectl, helm and docker, only
what names something of this project is compared: files, values, images, annotations, ports.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Callable, Iterator

import click

from parti_cli.main import root as cli_root
from parti_cli.plugin import plugin
from parti_operator import names
from parti_sidecar.config.sources import ConfigError, parse_arguments
from tests.manual.pages import ROOT

_PLACEHOLDER = re.compile(r"\b[A-Z][A-Z-]*\b")
_NAMES = {str(value) for name, value in vars(names).items() if name.isupper()}


def comparisons(line: list[str]) -> Iterator[str]:
    """For each thing that can be compared: what is wrong with it, or nothing."""
    match line:
        case ["parti", *arguments]:
            yield wrong_command(arguments)
        case ["parti-sidecar", *arguments]:
            yield _wrong_flags(arguments)
        case ["kubectl", "parti", command, *_]:
            yield "" if command in plugin.commands else f"no command {command}"
        case ["helm", *rest]:
            for name in re.findall(r"--set ([\w.]+)=", " ".join(rest)):
                yield "" if _is_value(name) else f"no value {name}"
        case ["kubectl", "exec", *rest] if "--" in rest:
            yield from comparisons(rest[rest.index("--") + 1 :])
    for what, (pattern, exists) in _MENTIONS.items():
        for name in re.findall(pattern, " ".join(line)):
            yield "" if exists(name) else f"no {what} {name}"


def wrong_command(arguments: list[str]) -> str:
    """Why `parti` would not take this command line; nothing if it would."""
    # A command remembers its help option as the first context has it: this one is as in `parti`.
    context = click.Context(cli_root, info_name="parti", **cli_root.context_settings)
    command: click.Command = cli_root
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
            return ""  # prose names a command without its arguments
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


def _in(file: str, pattern: str) -> Callable[[str], bool]:
    return lambda name: pattern.format(name) in (ROOT / file).read_text(encoding="utf-8")


def _is_module(name: str) -> bool:
    path = ROOT / name.replace(".", "/")
    return path.with_suffix(".py").is_file() or (path / "__main__.py").is_file()


def _is_value(name: str) -> bool:
    schema = json.loads((ROOT / "charts/parti/values.schema.json").read_text())
    for part in name.split("."):
        schema = schema.get("properties", {}).get(part, {})
    return bool(schema)


_PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
_MENTIONS: dict[str, tuple[str, Callable[[str], bool]]] = {
    "file": (
        r" ((?:charts|manifests|examples|tools|tests)/[\w./-]+)",
        lambda name: (ROOT / name).exists(),
    ),
    "module": (r" ((?:tests|tools|examples)\.[\w.]+)", _is_module),
    "target": (r"^make ([a-z-]+)", _in("Makefile", "\n{}:")),
    "extra": (r"^pip install \S+\[(\w+)\]", _PROJECT["optional-dependencies"].__contains__),
    "release": (r"^helm (?:upgrade|rollback) (\S+)", _in("docs/kubernetes.md", "install {} ")),
    "stage": (r"--target (\S+)", _in("Dockerfile", " AS {}\n")),
    "file in the image": (r"^docker .* (/opt/\S+)", _in("Dockerfile", "{}")),
    "image": (r"(ghcr\.io/\S+/parti-)", _in("charts/parti/values.yaml", "{}sidecar")),
    "version": (r"ghcr\.io/\S+:(\d\S*)", lambda version: version == _PROJECT["version"]),
    "annotation or label": (r"(parti\.dev/[\w-]+)=", _NAMES.__contains__),
    "container": (r"^kubectl .* -c (parti\S*)", _NAMES.__contains__),
    "volume": (r" pvc (\S+)-orders-\d", _NAMES.__contains__),
    "port": (r"port-forward pod/\S+ (\d+)", _NAMES.__contains__),
    "route": (r"^curl localhost:8000(/\w+/)", _in("examples/cart/web.py", '"{}')),
}
