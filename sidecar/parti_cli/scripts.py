"""Scripts that cannot start. The kernel says "No such file" of them, although they are there."""

from __future__ import annotations

import codecs
import os
import re
import shutil
from pathlib import Path

from parti_cli import output
from parti_cli.errors import CliError

__all__ = ["check_script", "explain_script"]

_FIRST_LINE_BYTES = 256  # as many as Linux reads
_NAME_ENDS_IN_CR = re.compile(rb"#![ \t]*(?:\S*/env[ \t]+)?[^\s-]\S*\r\n")
_INTERPRETER = re.compile(rb"#![ \t]*(/\S+)\s")


def check_script(program: str) -> None:
    """Raise CliError if the first line of the program is certain to keep it from starting."""
    line = _first_line(program)
    interpreter = _INTERPRETER.match(line)
    if line.startswith(codecs.BOM_UTF8 + b"#!"):
        why = "it begins with a byte order mark; save it as UTF-8 without BOM"
    elif _NAME_ENDS_IN_CR.match(line):
        why = "it has Windows line endings (CRLF); save it with LF"
    # Without a slash, the search of PATH goes on to the next program of that name.
    elif "/" in program and interpreter and not os.access(interpreter[1], os.F_OK):
        why = f"its first line names {os.fsdecode(interpreter[1])}, which does not exist"
    else:
        return
    raise CliError(f"cannot run {program}: {why}")


def explain_script(program: str) -> None:
    """Only print the cause, for a command whose callers rely on the exit code of the attempt."""
    try:
        check_script(program)
    except CliError as error:
        output.note(f"parti: {error.message}")


def _first_line(program: str) -> bytes:
    found = shutil.which(program)
    if found is None:
        return b""
    try:
        with Path(found).open("rb") as file:
            return file.readline(_FIRST_LINE_BYTES)
    except OSError:  # a program need not be readable
        return b""
