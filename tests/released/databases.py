"""Archives of entity databases. Each has the same data for SQLite and for PostgreSQL.

A writer gets a URL. It may append `_NUMBER` to it, which names a further database.
"""

import shutil
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tests.released.archives import pack
from tests.support.postgres import Postgres

_DUMP: Final = "entities.sql"
_DROP: Final = """DO $$ DECLARE name text; BEGIN
    FOR name IN SELECT nspname FROM pg_namespace WHERE nspname LIKE 'shop%' LOOP
        EXECUTE format('DROP SCHEMA %I CASCADE', name); COMMIT;
    END LOOP; END $$"""


def sqlite_url(folder: Path) -> str:
    return f"sqlite:///{folder}/entities.db"


def postgres_url(server: Postgres) -> str:
    return f"{server.url}&search_path=shop"


def record(
    write: Callable[[str, Path], object], archive: Path, server: Postgres, further: int = 0
) -> None:
    """Call `write` with the URL of each kind of database, and with a folder for other files."""
    server.sql(_DROP)
    schemas = ["shop", *(f"shop_{number}" for number in range(further))]
    server.sql("".join(f"CREATE SCHEMA {name};" for name in schemas))
    with TemporaryDirectory() as name:
        folder = Path(name)
        for url in (sqlite_url(folder), postgres_url(server)):
            write(url, folder)
        dump = server.run("pg_dump", "--schema=shop*", "--inserts", "--no-owner", server.url)
        plain_sql = [line for line in dump.splitlines(keepends=True) if not line.startswith("\\")]
        (folder / _DUMP).write_text("".join(plain_sql))
        pack(folder, archive)


def restore(folder: Path, server: Postgres) -> None:
    """Replace the server's entity databases with those of an unpacked archive."""
    server.sql(_DROP)
    shutil.copy(folder / _DUMP, server.folder)  # the server's user can read it there
    server.run("psql", "-Xq", "-vON_ERROR_STOP=1", "-f", _DUMP, server.url)
