"""Diagnose scripts with a broken #! line, for which the kernel only reports "No such file"."""

import codecs
import os
import re
import shutil
from pathlib import Path

from parti_cli import output

__all__ = ["explain_script"]

_FIRST_LINE_BYTES = 256  # Linux reads this many bytes of a script's #! line
_NAME_ENDS_IN_CR = re.compile(rb"#![ \t]*(?:\S*/env[ \t]+)?[^\s-]\S*\r\n")
_INTERPRETER = re.compile(rb"#![ \t]*(/\S+)\s")


def explain_script(program: str) -> None:
    """Print a note if the program's #! line will keep it from starting.

    This does not raise: the caller still tries to run it, which determines the exit code.
    """
    line = _first_line(program)
    interpreter = _INTERPRETER.match(line)
    if line.startswith(codecs.BOM_UTF8 + b"#!"):
        why = "it begins with a byte order mark; save it as UTF-8 without BOM"
    elif _NAME_ENDS_IN_CR.match(line):
        why = "it has Windows line endings (CRLF); save it with LF"
    # Check the interpreter only for a program given by path; for a bare name, the PATH search would
    # continue to the next program of that name.
    elif "/" in program and interpreter and not os.access(interpreter[1], os.F_OK):
        why = f"its first line names {os.fsdecode(interpreter[1])}, which does not exist"
    else:
        return
    output.note(f"parti: cannot run {program}: {why}")


def _first_line(program: str) -> bytes:
    found = shutil.which(program)
    if found is None:
        return b""
    try:
        with Path(found).open("rb") as file:
            return file.readline(_FIRST_LINE_BYTES)
    except OSError:  # a program may be executable without being readable
        return b""
