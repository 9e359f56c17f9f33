"""The live page's table of reminders and tells: its order, its pages and its repairs."""

import html
import json
import re
import subprocess
from unittest.mock import Mock

import pytest

from parti_server.http.exchange import json_response
from parti_sidecar.http_api.live import entities
from parti_sidecar.http_api.live.entities import EntitiesSection, Question
from parti_sidecar.http_api.live.reminders import reminder_table

ROW = {"name": "n", "method": "pay", "args": [2**53 + 1], "kwargs": {}, "at_ms": 1 << 62}
ROW |= {"blocked": False, "every_ms": None, "cron": None, "failures": 0, "error": None}
STORED = [
    ROW | {"key": "a"},
    ROW | {"key": "b", "error": "RetryAfter: 5 s"},
    ROW | {"key": "c", "failures": 3, "error": "<b>"},
]


async def one_row_per_reply(question: Question, _statuses):
    """Reply like a worker of 0.15, which ignores the statuses."""
    items = [row for row in STORED if row["key"] > question.after[0]][:1]
    return json_response(200, {"items": items, "after": [items[0]["key"], ""] if items else None})


@pytest.mark.parametrize(
    ("limit", "pages"),
    [
        ({}, [["c", "b", "a"]]),
        ({"PAGE_ROWS": 2}, [["c", "b"], ["a"]]),
        ({"PAGE_S": 0}, [[], [], ["c"], [], [], ["b"], [], [], ["a"], [], [], []]),
    ],
)
async def test_failing_rows_come_first_and_pages_are_bounded(monkeypatch, limit, pages) -> None:
    for name, value in limit.items():
        monkeypatch.setattr(entities, name, value)
    section = EntitiesSection(Mock(), Mock(), bool, controls=False)
    section._inspect = one_row_per_reply
    found, cursor = [], {"group": 0}
    while cursor:
        cursor = json.loads((await section._reminders(Question("reminders", **cursor))).body)
        markup = cursor.pop("html")
        found.append(re.findall(r">(\w)</a>", markup))
        assert "<b>" not in markup
    assert found == pages


@pytest.mark.parametrize("key", ["a b", "-x", "it's $HOME", "a\n\u202e'"])
def test_the_repair_can_be_pasted_into_a_shell(key) -> None:
    markup = reminder_table("Bill", [STORED[1] | {"key": key}], 0)
    command = html.unescape(re.search("<code>(.*)</code>", markup)[1])
    script = f"parti() {{ printf '%s|' \"$@\"; }}; {command}"
    printed = subprocess.run(["bash", "-c", script], capture_output=True, check=True).stdout
    separator = "--|" if key.startswith("-") else ""
    assert printed.decode() == f"entities|run-failing|--method|pay|--paused|{separator}Bill|{key}|"
    assert f"pay({2**53 + 1})" in markup
