"""Describe an error of PyYAML in one line."""

import json
from typing import Final

import yaml

_SHOWN_CHARS: Final = 40  # of a line, on each side of an error


def yaml_problem(error: Exception, source: str | bytes) -> str:
    """Return the cause and its position, and the remedy for a file in another encoding."""
    if isinstance(error, yaml.reader.ReaderError):
        found = f"{error.character:#04x}" if error.character >= 0 else "an incomplete character"
        return (
            f"position {error.position} holds {found}, which is not printable text: "
            "save the file in UTF-8"
        )
    if not isinstance(error, yaml.MarkedYAMLError):
        return " ".join(str(error).split())
    if isinstance(source, bytes):
        source = source.decode(json.detect_encoding(source), errors="replace")
    lines = source.removeprefix("\ufeff").splitlines()
    context, problem = (_place(mark, lines) for mark in (error.context_mark, error.problem_mark))
    parts = error.context, context if context != problem else "", error.problem, problem
    return " ".join(" ".join(filter(None, parts)).split()).removesuffix(";")


def _place(mark: yaml.Mark | None, lines: list[str]) -> str:
    """Describe a position with its text, which the errors of libyaml lack."""
    if mark is None:
        return ""
    line, column = "".join(lines[mark.line : mark.line + 1]), mark.column
    place = f"in line {mark.line + 1}, column {column + 1}"
    character = f" (at {line[column]!r})" if column < len(line) else ""
    shown = line[max(0, column - _SHOWN_CHARS) : column + _SHOWN_CHARS].strip()
    return f"{place}{character}: {shown};" if shown else f"{place};"
