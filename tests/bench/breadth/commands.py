"""The ways of the command line, and their baselines.

A command runs in a thread of this process, because the start of an interpreter would hide the cost
of its input. It writes to a real file.
"""

import asyncio
import csv
import io
import json
import os
import sqlite3
import sys
from collections.abc import Callable
from contextlib import closing, redirect_stderr, redirect_stdout
from tempfile import TemporaryFile
from typing import Any, Final
from unittest.mock import patch

import click
import msgspec
import yaml

from parti.entities.__main__ import main as maintenance
from parti_cli.main import root
from parti_cli.plugin import plugin
from tests.bench.breadth import kinds, servers
from tests.bench.breadth.inputs import fresh_name
from tests.bench.breadth.measuring import Way

_MAP_ROWS: Final = "~Book.by_key"


class _Terminal(io.TextIOWrapper):
    def isatty(self) -> bool:
        return True


class Command(Way):
    """A job returns a command with its arguments, and a function that reads its output."""

    name = "command line"
    output = io.TextIOWrapper

    async def do(self, timed: Callable[[], Any], job: str, *arguments: Any) -> Any:
        (command, *words), read = getattr(self, job)(*arguments)
        environment = {"KUBECONFIG": os.devnull, "COLUMNS": "160", "TERM": "xterm"}
        with (
            self.output(TemporaryFile(), encoding="utf-8") as output,
            redirect_stdout(output),
            redirect_stderr(io.StringIO()) as errors,
            patch.dict(os.environ, environment),
        ):
            async with timed():
                code = await asyncio.to_thread(_exit_code, command, words)
            assert not code, errors.getvalue()
            output.seek(0)
            return read(output.read())

    def file(self, text: str) -> str:
        (path := self.lab.folder / "input").write_text(text, encoding="utf-8")
        return str(path)

    def convert(self, text):
        words = plugin, "convert", "app0", "-f", self.file(text)
        return words, lambda text: next(yaml.safe_load_all(text))["spec"]["replicas"]

    def export(self, path):
        words = maintenance, "export", f"sqlite:///{path}", "Account", "--logs"
        return words, lambda text: sum(len(x["logs"]["entries"]) for x in _lines(text))

    def check(self, path):
        return (maintenance, "check", kinds.__name__, f"sqlite:///{path}"), str

    def table(self, path, kind="Account"):
        name = fresh_name()
        words = maintenance, "table", f"sqlite:///{path}", kind, name
        return (*words, "name:text", "price:number"), lambda _: _drop(path, name)

    def export_map(self, path):
        words = maintenance, "export", f"sqlite:///{path}", "Book", "--maps"
        return words, lambda text: len(json.loads(text)["maps"]["by_key"])

    check_map = check

    def table_of_map(self, path):
        return self.table(path, "Book.by_key")

    def reset(self, path):
        return (root, "entities", "reset", f"sqlite:///{path}", "--yes"), str


def _exit_code(command: click.Command, words: list[str]) -> Any:
    program = sys.modules["__main__"]  # `check` replaces it
    try:
        command.main(words)
    except SystemExit as end:
        return end.code
    finally:
        sys.modules["__main__"] = program


def _lines(text: str) -> list[Any]:
    return [json.loads(line) for line in text.splitlines()]


def _drop(path, table: str) -> list[tuple[str, float]]:
    """Return the rows of a table, and drop it."""
    with closing(sqlite3.connect(path)) as database:
        rows = database.execute(f"SELECT name, price FROM {table} ORDER BY key").fetchall()
        database.execute(f"DROP TABLE {table}")
        return rows


class Cli(Command):
    server: type[servers.Cluster] = servers.Messages

    async def open(self) -> None:
        self.at = "--addr", (await self.use(self.server)).address

    def stream(self, text):
        return (root, "send", *self.at, "--stream", "--key", "stream", text), str.splitlines

    def range(self, prefix):
        words = root, "kv", "list", *self.at, prefix, "-o", "json"
        return words, lambda text: [line["value"] for line in _lines(text)]

    def list_items(self, name):
        def names(text):
            return [word for word in text.split() if word.startswith(f"{name}/")]

        return (root, "items", "list", *self.at, name), names

    def add_items(self, name, items):
        words = root, "items", "add", *self.at, name, "-f", self.file(self.written(items))
        return (*words, "-o", "json"), lambda text: json.loads(text)["added"]

    def written(self, items) -> str:
        rows = ((x["name"], x["weight"], json.dumps(x["data"])) for x in items)
        csv.writer(text := io.StringIO()).writerows([("name", "weight", "data"), *rows])
        return text.getvalue()


class CliWithYaml(Cli):
    def written(self, items) -> str:
        return yaml.dump(items, Dumper=yaml.CSafeDumper)


class CliOnTerminal(Cli):
    output = _Terminal


class EntitiesCli(Cli):
    server = servers.Entities

    def call(self, key, method):
        command, field = {"read": ("log", "entries"), "page": ("map", "by_key")}[method]
        words = root, "entities", command, *self.at, "Book", key, field, "--limit", "0"
        return (*words, "-o", "json"), lambda text: [line["value"] for line in _lines(text)]


class Libyaml(Way):
    name = "libyaml"

    async def convert(self, text):
        return [*yaml.load_all(text, yaml.CSafeLoader)][0]["spec"]["replicas"]  # noqa: RUF015


class Sqlite(Way):
    """Reads the same rows, and decodes them without their types."""

    name = "SQLite and msgspec"

    def rows(self, database, *kinds):
        query = "SELECT key, data FROM parti_entity WHERE kind = ? ORDER BY key"
        found = (row for kind in kinds for row in database.execute(query, [kind]))
        rows = [(key, msgspec.msgpack.decode(data)) for key, data in found]
        # A row with logs wraps its state.
        return [(key, msgspec.msgpack.decode(x["state"]) if "logs" in x else x) for key, x in rows]

    async def export(self, path):
        with closing(sqlite3.connect(path)) as database, TemporaryFile() as output:
            states, entries = self.rows(database, "Account"), self.rows(database, "~entry")
            output.write(msgspec.json.Encoder().encode_lines(states + entries))
            return len(entries)

    async def check(self, path):
        with closing(sqlite3.connect(path)) as database:
            states, entries = self.rows(database, "Account"), self.rows(database, "~entry")
            return f"entities: {len(states)}, entries: {len(entries)}"

    async def table(self, path, kind="Account", field=""):
        with closing(sqlite3.connect(path)) as database, database:
            found = [(key, x[field] if field else x) for key, x in self.rows(database, kind)]
            rows = [(key, x["name"], x["price"]) for key, x in found]
            database.execute("CREATE TABLE plain (key PRIMARY KEY, name, price)")
            database.executemany("INSERT INTO plain VALUES (?, ?, ?)", rows)
        return _drop(path, "plain")

    async def export_map(self, path):
        with closing(sqlite3.connect(path)) as database, TemporaryFile() as output:
            output.write(msgspec.json.encode(entries := self.rows(database, _MAP_ROWS)))
            return len(entries)

    async def check_map(self, path):
        with closing(sqlite3.connect(path)) as database:
            return f"entries: {len(self.rows(database, _MAP_ROWS))}"

    async def table_of_map(self, path):
        return await self.table(path, _MAP_ROWS, "by_key")

    async def reset(self, path):
        with closing(sqlite3.connect(path)) as database, database:
            database.execute("DELETE FROM parti_entity")
