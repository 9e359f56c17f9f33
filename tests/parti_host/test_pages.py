"""The examples of entities/languages.md and host-protocol.md do what these pages say."""

import json
import shutil
from pathlib import Path

import pytest
import yaml

from parti_cli.dev.cluster import DevCluster
from parti_host.manifest import read_manifest
from parti_operator.children import pod_template
from tests.kube.scenarios.console import commands, difference
from tests.manual.pages import DOCS, blocks, written
from tests.manual.terminal import type_in
from tests.parti_host.application import call
from tests.parti_host.with_log import fetch, use_log
from tests.parti_host.with_map import use_map
from tests.parti_operator.children.sample_applications import variables
from tests.parti_operator.defaults import cluster_spec
from tests.programs import program
from tests.support.sdks import typescript_sdk

GUIDE, REFERENCE = DOCS / "build/entities/languages.md", DOCS / "sdk-authors/host-protocol.md"


@pytest.mark.process
@pytest.mark.external
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("page", "language"), [(GUIDE, "js"), (REFERENCE, "python")])
def test_the_session_prints_what_the_page_shows(page: Path, language: str, tmp_path: Path) -> None:
    program("curl")
    [code] = blocks(page, language)
    (tmp_path / code.split()[1]).write_text(code)
    if language == "js":
        sdk, installed = typescript_sdk(), tmp_path / "node_modules" / "parti"
        shutil.copytree(sdk / "build", installed / "build")
        shutil.copy(sdk / "package.json", installed)
    exports = ""
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster
        for pasted in commands(written(page)):
            if pasted.command.startswith("export "):
                exports += f"{pasted.command}; "
            assert not difference(pasted, type_in(tmp_path, exports + pasted.command))


def test_the_manifest_for_kubernetes_gives_pods_with_a_host() -> None:
    [manifest] = blocks(GUIDE, "yaml")
    pod = pod_template(cluster_spec(**yaml.safe_load(manifest)["spec"]))["spec"]
    assert pod["initContainers"][-1]["command"] == ["parti-host"]
    assert {"PORT", "PARTI_URL"} <= variables(pod["containers"][0]).keys()


def examples() -> list[dict]:
    return [json.loads(block) for block in blocks(REFERENCE, "json")]


async def dictate(app, answer: dict):
    return await call(app.url, "Log.answer", "a", {x: y for x, y in answer.items() if x != "n"})


async def test_the_lines_of_the_reference_are_those_of_the_protocol(box, app):
    manifest, request, answer, *_ = examples()
    assert "sell" in read_manifest(json.dumps(manifest).encode()).kinds["Article"].methods
    app.turns["restock"] = app.add
    assert (await dictate(app, answer)).body == 2
    assert app.seen[0].keys() == request.keys()


async def test_the_lines_about_logs_are_those_of_the_protocol(box, app):
    async def page(turn):
        return {"ok": (await fetch(turn, 0, 2)).body}

    manifest, request, entries, answer = examples()[3:7]
    assert read_manifest(json.dumps(manifest).encode()).kinds["Chat"].logs == ("lines",)
    use_log(app).shared["read"] = page
    await dictate(app, {"ok": 0, "append": answer["append"]})
    assert (await call(app.url, "Log.read", "a")).body == entries
    await dictate(app, answer)
    await dictate(app, {"ok": 0})
    assert app.seen[-1].keys() >= request.keys()
    assert app.seen[-1]["logs"] == {"lines": {"first": 1, "end": 2}}


async def test_the_lines_about_maps_are_those_of_the_protocol(box, app):
    manifest, request, by_keys, page, entries, answer = examples()[7:]
    assert read_manifest(json.dumps(manifest).encode()).kinds["Tenant"].maps == ("events",)
    use_map(app)
    await box.restart()
    await dictate(app, answer)
    found = [(await call(app.url, "Log.entries", "a", x)).body for x in (by_keys, page)]
    assert found == [entries["entries"][:1], entries["entries"]]
    assert app.seen[-1].keys() >= request.keys()
    assert app.seen[-1]["maps"] == request["maps"]
