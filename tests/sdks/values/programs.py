"""Builds the table's three programs, and deploys them in turn on one cluster and one database."""

import json
import shutil
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

from tests.sdks.deployment import Deployment, wait_until, with_host
from tests.sdks.suites import output
from tests.sdks.values.table import ROWS
from tests.support.layout import ROOT
from tests.support.sdks import UNOPTIMIZED, go_app, typescript_app

HERE = Path(__file__).parent


def _typescript_table() -> str:
    rows = "".join(
        f'["{x.name}", {x.typescript if x.exists_in("typescript") else "ABSENT"}],\n' for x in ROWS
    )
    return f"export const ABSENT = Symbol();\nexport const rows: [string, unknown][] = [\n{rows}];"


def _go_table() -> str:
    rows = "".join(
        f'row[{x.go_type}]("{x.name}", {x.go if x.exists_in("go") else ""})\n' for x in ROWS
    )
    imports = 'import ("math"; "math/big"; "time")'
    return f"package main\n{imports}\nfunc addRows() {{\n{rows}}}\n"


class Programs:
    """The three programs. Each has an `old` and a `new` version."""

    def __init__(self, deployment: Deployment, folder: Path) -> None:
        self.deployment = deployment
        self._file = folder / "entities.db"
        self._store = f"sqlite:///{self._file}"
        typescript, go = (shutil.copytree(HERE / x, folder / x) for x in ("typescript", "go"))
        (typescript / "table.mts").write_text(_typescript_table(), encoding="utf-8")
        (go / "table.go").write_text(_go_table(), encoding="utf-8")
        self._commands = {
            "python": ["env", f"PYTHONPATH={ROOT}", sys.executable, str(HERE / "python_app.py")],
            "typescript": typescript_app(typescript),
            "go": go_app(go, UNOPTIMIZED),
        }

    def deploy(self, language: str, version: str) -> None:
        """Replace the application. The cluster has no host of its own, as Python needs none."""
        # The new versions drop some fields and add others, which a worker would take for a rename.
        if self._file.exists():
            with closing(sqlite3.connect(self._file, timeout=60, autocommit=True)) as database:
                database.execute("DELETE FROM parti_release")
        command = [*self._commands[language], version, self._store]
        if language != "python":
            command = with_host(command, self._store)
        self.deployment.deploy(command)
        wait_until(lambda: "ok" in self.deployment.call("Zero.check", f"ready in {language}"))

    def call_from(self, language: str) -> dict[str, dict[str, str]]:
        """Return the outcome of each row's argument, result, chunk and error for a caller."""
        url, address = self.deployment.url, self.deployment.cluster.addresses("m1").app
        command = [*self._commands[language], "call"]
        printed = output(command, ROOT, PARTI_URL=url, PARTI_ADDRESS=address)
        return json.loads(printed.splitlines()[-1])

    def log(self) -> str:
        return self.deployment.cluster.files.log("m1", "worker").read_text(errors="replace")
