"""PostgreSQL servers for tests, on loopback: single, with a standby, or behind pgbouncer."""

import itertools
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from tests.process.ports import HOST, claimed_base_port
from tests.programs import program

WAIT_S: Final = 90.0
# Both programs refuse to run as root. With `user=`, `subprocess` would call fork instead of vfork,
# and gRPC's fork handlers can crash the child before it starts the program.
_USER: Final = "nobody"
_AS_USER: Final = (
    ["setpriv", f"--reuid={_USER}", "--regid=65534", "--clear-groups"] if os.geteuid() == 0 else []
)
_SCHEMA_NUMBERS: Final = itertools.count()


def url_of(*ports: int) -> str:
    hosts = ",".join(f"{HOST}:{port}" for port in ports)
    return f"postgresql://parti@{hosts}/postgres?sslmode=disable"


class Postgres:
    """One server; `settings` are `name=value` pairs for its command line."""

    def __init__(self, folder: Path, port: int, *settings: str) -> None:
        self.url, self.folder, self.port = url_of(port), folder, port
        self._programs = program("postgres").resolve().parent
        self._settings = settings
        self._process: subprocess.Popen[bytes] | None = None

    def initialize(self, *, standby_of: Postgres | None = None) -> None:
        """Replace the data directory with an empty one, or with a copy that follows a primary."""
        shutil.rmtree(self.folder / "data", ignore_errors=True)
        if standby_of is None:
            self.run("initdb", "data", "-Uparti", "-Atrust", "-EUTF8", "--no-locale", "-N")
        else:
            self.run("pg_basebackup", "-d", standby_of.url, "-Ddata", "-RN", "-cfast")

    def fresh_url(self) -> str:
        """Return the URL of a new, empty schema."""
        schema = f"s{next(_SCHEMA_NUMBERS)}"
        self.sql(f"CREATE SCHEMA {schema}")
        return f"{self.url}&search_path={schema}"

    def sql(self, statement: str) -> str:
        return self.run("psql", "-XAt", "-c", statement, self.url)

    def start(self) -> None:
        command = [self._programs / "postgres", "-Ddata", "-h", HOST, f"-p{self.port}", "-k", ""]
        command += [f"--{setting}" for setting in self._settings]
        deadline = time.monotonic() + WAIT_S
        while time.monotonic() < deadline:
            # After a crash, the server exits at once while a process of the old one remains.
            if self._process is None or self._process.poll() is not None:
                with (self.folder / "log").open("a") as log:
                    self._process = subprocess.Popen(
                        [*_AS_USER, *command], stdout=log, stderr=log, cwd=self.folder
                    )
            with suppress(subprocess.CalledProcessError):
                self.sql("SELECT 1")
                return
            time.sleep(0.05)
        raise TimeoutError((self.folder / "log").read_text()[-2000:])

    def crash(self) -> None:
        """Stop all server processes immediately; the next start replays the write-ahead log."""
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT)
            self._process.wait(WAIT_S)

    def run(self, name: str, *arguments: str) -> str:
        """Run one of PostgreSQL's programs and return its output."""
        command = [*_AS_USER, str(self._programs / name), *arguments]
        try:
            return subprocess.check_output(
                command, stderr=subprocess.PIPE, text=True, timeout=WAIT_S, cwd=self.folder
            ).strip()
        except subprocess.CalledProcessError as error:
            error.add_note(error.stderr)
            raise


class Replicated:
    """A primary and its synchronous standby, which swap roles at each failover."""

    def __init__(self, primary: Postgres, standby: Postgres) -> None:
        self.primary, self.standby = primary, standby

    def fresh_url(self) -> str:
        """Return the URL of a new, empty schema; it lists the standby first."""
        both = url_of(self.standby.port, self.primary.port)
        return self.primary.fresh_url().replace(self.primary.url, both)

    def sql(self, statement: str) -> str:
        return self.primary.sql(statement)

    def fail_over(self) -> None:
        """Crash the primary, promote the standby, and rebuild the old primary as its standby."""
        self.primary.crash()
        assert self.standby.sql("SELECT pg_promote()") == "t"
        self.primary, self.standby = self.standby, self.primary
        self.standby.initialize(standby_of=self.primary)
        self.standby.start()


def make_due(postgres: Postgres | Replicated, schema: str = "public", where: str = "true") -> None:
    """Make the matching tells and reminders due at once.

    Each row has its own transaction. A single UPDATE could deadlock with a worker's commit, which
    locks the same rows in another order.
    """
    postgres.sql(f"""DO $$ DECLARE due record; BEGIN
        FOR due IN SELECT kind, key, name FROM {schema}.parti_due WHERE {where} LOOP
            UPDATE {schema}.parti_due SET at_ms = 2
            WHERE kind = due.kind AND key = due.key AND name = due.name;
            COMMIT;
        END LOOP; END $$""")


@contextmanager
def running_postgres(*settings: str, standby_of: Postgres | None = None) -> Iterator[Postgres]:
    with _server_folder() as folder, claimed_base_port() as port:
        server = Postgres(folder, port, *settings)
        try:
            server.initialize(standby_of=standby_of)
            server.start()
            yield server
        finally:
            server.crash()


@contextmanager
def running_replicated() -> Iterator[Replicated]:
    settings = ("synchronous_standby_names=*", "wal_keep_size=1GB")
    with (
        running_postgres(*settings) as primary,
        running_postgres(*settings, standby_of=primary) as standby,
    ):
        yield Replicated(primary, standby)


@contextmanager
def through_pgbouncer(url: str, pool_size: int = 4) -> Iterator[str]:
    """Yield the URL with each server replaced by a pgbouncer in transaction mode."""
    with ExitStack() as stack:

        def pooled(server: re.Match[str]) -> str:
            return f"{HOST}:{stack.enter_context(_pgbouncer(int(server[1]), pool_size))}"

        yield re.sub(rf"{re.escape(HOST)}:(\d+)", pooled, url)


@contextmanager
def _pgbouncer(server_port: int, pool_size: int) -> Iterator[int]:
    with _server_folder() as folder, claimed_base_port() as port:
        (folder / "pool.ini").write_text(
            f"[databases]\npostgres = host={HOST} port={server_port} user=parti\n"
            f"[pgbouncer]\nlisten_addr = {HOST}\nlisten_port = {port}\nunix_socket_dir =\n"
            f"auth_type = any\npool_mode = transaction\ndefault_pool_size = {pool_size}\n"
            "server_round_robin = 1\nserver_login_retry = 1\nlogfile = log\n"
        )
        command = [*_AS_USER, program("pgbouncer"), "--quiet", "pool.ini"]
        with subprocess.Popen(command, cwd=folder) as process:
            try:
                log, deadline = folder / "log", time.monotonic() + WAIT_S
                while not (log.exists() and "process up" in log.read_text()):
                    assert process.poll() is None, "pgbouncer exited"
                    assert time.monotonic() < deadline, "pgbouncer did not start"
                    time.sleep(0.02)
                yield port
            finally:
                process.kill()


@contextmanager
def _server_folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="parti-pg-") as folder:
        if _AS_USER:
            shutil.chown(folder, _USER)
        yield Path(folder)
