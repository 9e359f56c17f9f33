"""A table on a terminal looks as rich draws it, without rich's work for each row."""

import random

import pytest
from rich.box import SIMPLE_HEAD
from rich.console import Console
from rich.table import Column, Table

from parti_cli.terminal_tables import drawn
from tests.support.seeds import chosen_seeds

WORDS = ("", " ", "a", "tenant-7", "[bold]", ":smile:", "日本語", "e\u0301", "\U0001f600", "k" * 50)


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(20, new=500))
def test_a_table_equals_that_of_rich(seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setenv("COLUMNS", str(rng.choice((40, 80, 300))))
    monkeypatch.setenv("FORCE_COLOR", "1")
    columns = rng.sample(("key", "held by", "a title of several words", "n"), rng.randrange(1, 5))
    rows = [
        [" ".join(rng.choices(WORDS, k=rng.choice((1, 1, 4)))) for _ in columns]
        for _ in range(rng.randrange(6))
    ]
    table = Table(*(Column(title, overflow="fold") for title in columns), box=SIMPLE_HEAD)
    for row in rows:
        table.add_row(*row)
    console = Console(highlight=False, markup=False, emoji=False)
    with console.capture() as captured:
        console.print(table)
    assert drawn(columns, rows).splitlines() == captured.get().splitlines()


def test_rich_renders_no_more_for_a_long_table(monkeypatch):
    calls, render = [], Console.render
    monkeypatch.setattr(Console, "render", lambda *args: calls.append(None) or render(*args))
    counts = []
    for length in (1, 100):
        calls.clear()
        assert drawn(("name", "weight"), [("acme", "1")] * length).count("acme") == length
        counts.append(len(calls))
    assert counts[0] == counts[1] > 0
