"""Compiled code passes an exception on in the form that no supported Python warns of."""

import shutil
import subprocess
import sys

import pytest

from tools import compile_modules

SOURCE = """
from typing import Any

async def awaits(inner: Any) -> None:
    await inner

async def awaits_compiled(inner: Any) -> None:
    await awaits(inner)

def delegates(inner: Any) -> Any:
    yield from inner
"""
# The awaited object prints the arguments that it gets.
USE = """
from tiny import waits

class Inner:
    __await__ = __iter__ = __next__ = lambda self: self

    def throw(self, *given):
        print(given)

assert waits.__file__.endswith(".so")
for function in (waits.awaits, waits.awaits_compiled, waits.delegates):
    outer = function(Inner())
    outer.send(None)
    outer.throw(KeyError(7))
    outer.close()
"""


@pytest.mark.external
def test_the_awaited_object_gets_an_exception_as_one_argument(tmp_path):
    if not shutil.which("gcc"):
        pytest.skip("gcc is not installed")
    (tmp_path / "tiny").mkdir()
    (tmp_path / "tiny" / "__init__.py").touch()
    (tmp_path / "tiny" / "waits.py").write_text(SOURCE)
    compile_modules.build(tmp_path, {"tiny": ["tiny.waits"]}, ["-O0"])
    command = [sys.executable, "-Werror", "-c", USE]
    printed = subprocess.check_output(command, cwd=tmp_path, text=True, timeout=60)
    assert printed.splitlines() == ["(KeyError(7),)"] * 3
