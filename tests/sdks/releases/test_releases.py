"""Applications of 0.3, 0.4 and today take turns on one database, each with its own SDK and host.

Each release adds a nested field to the items. Every deployment edits, adds and removes items, and
must read all that it declares as a plain list with the same edits has it.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from tests.kube.testbed.commands import run
from tests.programs import BUILD_S, Built, program
from tests.released.programs import (
    LAST_RELEASE,
    RELEASE_0_3,
    RELEASE_0_4,
    TODAY,
    released,
    released_tree,
)
from tests.sdks.deployment import deployment, wait_until, with_host
from tests.support.sdks import go_app, node_tool, typescript_sdk
from tools.sdk_packages import GO_MODULE

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(1200)]

HERE = Path(__file__).parent
COMMITS = {"0.3": RELEASE_0_3, "0.4": RELEASE_0_4}
OLDEST_GO = ("go", "0.3")
DEPLOYMENTS = [
    ("typescript", "today"),
    ("go", "today"),
    ("typescript", "0.3"),
    ("go", "0.4"),
    ("typescript", "0.4"),
    OLDEST_GO,
    ("typescript", "today"),
    ("go", "today"),
]


def sdks_of(commit: str) -> Path:
    """Return the folder `sdk` of a release, with its TypeScript compiled."""

    def build(home: Path) -> None:
        with released_tree(commit) as tree:
            for language in ("typescript", "go"):
                shutil.copytree(tree / "sdk" / language, home / "released-sdks" / language)
        sdk = home / "released-sdks/typescript"
        (sdk / "node_modules").symlink_to(program("typescript-tools"))
        run([node_tool("tsc"), "--noCheck"], folder=sdk, deadline_s=BUILD_S)

    return Built(commit[:12], build).get("released-sdks")


def application(language: str, release: str, folder: Path, commit: str = "") -> list[str]:
    """Build a release's application with that release's SDK, or with the SDK of `commit`."""
    folder.mkdir()
    commit = commit or COMMITS.get(release, "")
    if language == "typescript":
        sdk = sdks_of(commit) / language if commit else typescript_sdk()
        (folder / "node_modules").mkdir()
        (folder / "node_modules/parti").symlink_to(sdk)
        (folder / "node_modules/zod").symlink_to(program("typescript-tools") / "zod")
        return ["node", shutil.copy(HERE / "app.mjs", folder), release]
    for name in ("main.go", f"item_{release}.go", *(() if release == "0.3" else ("journal.go",))):
        shutil.copy(HERE / "go" / name, folder)
    if not commit:
        return go_app(folder)
    sdk = sdks_of(commit) / language
    needs = f'require {GO_MODULE} v0.0.0\nreplace {GO_MODULE} => "{sdk}"\n'
    (folder / "go.mod").write_text(f"module app\ngo 1.24\n{needs}")
    command, environment = ["go", "build", "-trimpath"], {**os.environ, "CGO_ENABLED": "0"}
    run(command, environment=environment, folder=folder, deadline_s=BUILD_S)
    return [str(folder / "app")]


def declared(item: dict, release: str) -> dict:
    """Return the fields of an item that a release declares, with the defaults of missing ones."""
    home = {"city": item["home"]["city"]}
    if release == "today":
        home["zip"] = item["home"].get("zip", "")
    note = {} if release == "0.3" else {"note": item.get("note", "")}
    return {"id": item["id"], "n": item["n"], "phase": item["phase"], "home": home, **note}


def new_item(number: int, release: str) -> dict:
    phase = {"kind": "open", "since": number} if number % 2 else {"kind": "sent", "by": "ann"}
    home = {"city": f"city {number}", "zip": f"zip {number}"}
    whole = {"id": number, "n": 0, "phase": phase, "home": home, "note": f"note {number}"}
    return declared(whole, release)


def test_no_value_is_wrong_after_any_deployment(tmp_path):
    commands = {x: application(*x, tmp_path / "-".join(x)) for x in set(DEPLOYMENTS)}
    desks, entries = {"typescript": [], "go": [], "both": [], "late": []}, []
    with deployment(tmp_path) as cluster:

        def call(method, key, *args):
            answer = cluster.call(method, key, args)
            assert "ok" in answer, answer
            return answer["ok"]

        for step, (language, release) in enumerate(DEPLOYMENTS):
            host = released(COMMITS[release]) if release in COMMITS else TODAY
            store = f"sqlite:///{tmp_path}/entities.db"
            cluster.deploy(with_host(commands[language, release], store, host.python))
            wait_until(lambda: "ok" in cluster.call("Desk.read", "ready"))
            added = [new_item(3 * step + count, release) for count in (1, 2, 3)]
            keys = [language, "both", *(["late"] if step >= DEPLOYMENTS.index(OLDEST_GO) else [])]
            if (language, release) == OLDEST_GO:  # it refuses a state with nested unknown fields
                keys = ["late"]
                assert (
                    "would lose" in cluster.call("Desk.count", "both", timeout_ms=3000)["message"]
                )
            for key in keys:
                for item in added:
                    call("Desk.add", key, item)
                call("Desk.drop", key)
                call("Desk.count", key)
                desks[key] = [{**x, "n": x["n"] + 1} for x in [*desks[key], *added][1:]]
                found = [declared(x, release) for x in call("Desk.read", key)]
                assert found == [declared(x, release) for x in desks[key]], (language, release, key)
            if release != "0.3":
                entries.append(added[0])
                found = [declared(x, release) for x in call("Journal.add", "both", added[0])]
                assert found == [declared(x, release) for x in entries], (language, release)


@pytest.mark.parametrize("language", ["typescript", "go"])
def test_the_last_releases_sdk_works_with_todays_host_and_the_reverse(language, tmp_path):
    old = application(language, "today", tmp_path / "old", LAST_RELEASE)
    new = application(language, "today", tmp_path / "new")
    items, store = [], f"sqlite:///{tmp_path}/entities.db"
    with deployment(tmp_path) as cluster:
        for command, host in ((old, TODAY), (new, released(LAST_RELEASE))):
            cluster.deploy(with_host(command, store, host.python), serves="Desk.read")
            items.append(new_item(len(items), "today"))
            assert "ok" in cluster.call("Desk.add", "a", items[-1:])
            assert cluster.call("Desk.read", "a") == {"ok": items}
            assert cluster.call("Journal.add", "a", items[-1:]) == {"ok": items}
