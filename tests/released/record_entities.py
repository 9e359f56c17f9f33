"""Has a release write entities to SQLite and PostgreSQL, and archives both databases.

`python -m tests.released.record_entities VERSION` creates `stored/entities-VERSION.tar.xz`.
"""

from __future__ import annotations

import subprocess
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.released.archives import STORED
from tests.released.programs import RELEASES, released
from tests.support.postgres import running_postgres


def record(version: str, folder: Path) -> None:
    write = released(RELEASES[version]).with_sdk("tests.released.shop")
    subprocess.run([*write, f"sqlite:///{folder}/entities.db"], check=True, timeout=90)
    with running_postgres() as server:
        server.sql("CREATE SCHEMA shop")
        subprocess.run([*write, f"{server.url}&search_path=shop"], check=True, timeout=90)
        dump = server.run("pg_dump", "--schema=shop", "--inserts", "--no-owner", server.url)
    plain_sql = [line for line in dump.splitlines(keepends=True) if not line.startswith("\\")]
    (folder / "entities.sql").write_text("".join(plain_sql))


if __name__ == "__main__":
    with TemporaryDirectory() as made:
        record(sys.argv[1], Path(made))
        with tarfile.open(STORED / f"entities-{sys.argv[1]}.tar.xz", "w:xz", preset=9) as packed:
            packed.add(made, "")
