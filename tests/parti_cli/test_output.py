"""Output where the locale is not UTF-8."""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Callable
from contextlib import redirect_stdout

import pytest

from parti_cli import main, output, plugin


@pytest.mark.parametrize("program", [main.main, plugin.main], ids=["parti", "kubectl parti"])
def test_what_the_encoding_lacks_is_escaped_and_stays_json(
    program: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    name, written = "caf\xe9 \u65e5\U0001f600", io.BytesIO()
    monkeypatch.setattr(sys, "argv", ["parti", "--help"])
    with io.TextIOWrapper(written, "latin-1") as stdout, redirect_stdout(stdout):
        with pytest.raises(SystemExit):
            program()
        output.line(name)
        assert json.loads(written.getvalue().splitlines()[-1].decode("latin-1")) == name
