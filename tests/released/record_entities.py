"""Has a release write entities to SQLite and PostgreSQL, and archives both databases.

`python -m tests.released.record_entities VERSION` creates `stored/entities-VERSION.tar.xz`,
since 0.3 `stored/journal-VERSION.tar.xz` with exact and JSON state, and since 0.4
`stored/logs-VERSION.tar.xz`.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tarfile
import tomllib
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.released.archives import STORED
from tests.released.programs import RELEASES, released, released_tree
from tests.support.postgres import running_postgres


def record(write: Sequence[str], archive: Path) -> None:
    """Run a command with the URL of each kind of database, and archive what it stored."""
    with TemporaryDirectory() as folder, running_postgres() as server:
        subprocess.run([*write, f"sqlite:///{folder}/entities.db"], check=True, timeout=90)
        server.sql("CREATE SCHEMA shop")
        subprocess.run([*write, f"{server.url}&search_path=shop"], check=True, timeout=90)
        dump = server.run("pg_dump", "--schema=shop", "--inserts", "--no-owner", server.url)
        plain_sql = [line for line in dump.splitlines(keepends=True) if not line.startswith("\\")]
        Path(folder, "entities.sql").write_text("".join(plain_sql))
        with tarfile.open(archive, "w:xz", preset=9) as packed:
            packed.add(folder, "")


def record_journal(version: str) -> None:
    """Record with the release's source and test helpers, which need today's test packages."""
    with released_tree(RELEASES[version]) as tree:
        tools = tomllib.loads((tree / "pyproject.toml").read_text())["tool"]
        path = (str(tree / folder) for folder in tools["pytest"]["ini_options"]["pythonpath"])
        script = str(Path(__file__).with_name("journal.py"))
        write = ["/usr/bin/env", f"PYTHONPATH={os.pathsep.join(path)}", sys.executable, script]
        record(write, STORED / f"journal-{version}.tar.xz")


if __name__ == "__main__":
    version = sys.argv[1]
    shop = released(RELEASES[version]).with_sdk("tests.released.shop")
    record(shop, STORED / f"entities-{version}.tar.xz")
    if version != "0.2.0":
        record_journal(version)
    if version not in ("0.2.0", "0.3.0"):
        chat = released(RELEASES[version]).with_sdk("tests.released.chat")
        record(chat, STORED / f"logs-{version}.tar.xz")
