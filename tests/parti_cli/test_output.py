"""Output where the locale is not UTF-8, and users' text that a terminal would obey."""

import io
import json
import sys
from collections.abc import Callable
from contextlib import redirect_stdout

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parti_cli import main, output, plugin
from parti_common.text.escapes import visible, visible_json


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


ANY_TEXT = st.text(st.characters(exclude_characters="\\"))


@pytest.mark.slow
@given(ANY_TEXT)
def test_shown_text_is_printable_and_its_escapes_name_the_original(text: str) -> None:
    shown = visible(text)
    assert shown.isprintable()
    assert shown.encode("latin-1", "backslashreplace").decode("unicode_escape") == text


@pytest.mark.slow
@given(st.dictionaries(st.text(), st.text()))
def test_shown_json_is_printable_and_equal(value: dict[str, str]) -> None:
    shown = visible_json(json.dumps(value, indent=2, ensure_ascii=False))
    assert shown.replace("\n", "").isprintable()
    assert json.loads(shown) == value


def test_a_pipe_gets_a_reply_unchanged(capsys: pytest.CaptureFixture[str]) -> None:
    output.payloads(["a\x1b[31m\nb"])
    assert capsys.readouterr().out == "a\x1b[31m\nb\n"
