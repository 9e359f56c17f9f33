"""`parti dev up --entities`: real sidecars and hosts, and an application without an SDK."""

import asyncio
import json
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.async_api import async_playwright, expect

from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.launching import import_path_environment
from parti_operator.admin_messages import sidecar_seen
from tests.parti_host.application import call, http
from tests.process.ports import claimed_base_port
from tests.programs import program
from tests.support.clusters import wait_settled

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]
WAIT_S = 120
PATIENT = {"timeout_ms": WAIT_S * 1000}
# `dev up` reports on the workers after 3 s, and on a busy machine a host needs longer to start.
PATIENT_MAIN = f"""
import runpy
from parti_cli.dev.cluster import DevCluster
DevCluster.workers_ended.__kwdefaults__["timeout_s"] = {WAIT_S}
runpy.run_module("parti_cli.main", run_name="__main__")
"""


def parti(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", PATIENT_MAIN, *arguments]
    environment = import_path_environment()
    return subprocess.run(command, capture_output=True, text=True, env=environment, check=False)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevCluster]:
    folder: Path = tmp_path_factory.mktemp("entities")
    with claimed_base_port() as port, DevCluster(folder) as cluster:
        options = ["--dir", str(folder), "--base-port", str(port), "-n", "2", "--partitions", "4"]
        worker = f"{sys.executable} -m tests.parti_host.application"
        options += ["--set", "page_controls=on", "--set", "lease_ttl_ms=20s"]
        done = parti("dev", "up", *options, "--entities", "--worker", worker)
        assert done.returncode == 0, done.stderr
        assert "HOST" in done.stdout
        assert not cluster.workers_ended(timeout_s=WAIT_S)
        wait_settled(cluster, timeout_s=WAIT_S)
        yield cluster


def url_of(cluster: DevCluster, name: str = "m1") -> str:
    return f"http://{cluster.addresses(name).http}"


async def test_state_and_ids_outlive_the_application_and_the_host(cluster):
    url = url_of(cluster)
    assert (await call(url, "Log.add", "a", "x", id="1", **PATIENT)).body == 1
    for name in ("m1", "m2"):
        for part in (Part.WORKER, Part.HOST):
            cluster.kill(name, part)
    status = json.loads(
        parti("dev", "status", "--dir", str(cluster.files.directory), "-o", "json").stdout
    )
    assert [member["host"]["state"] for member in status] == ["ended", "ended"]
    cluster.start_ended()
    assert (await call(url, "Log.add", "a", "x", id="1", **PATIENT)).body == 1
    assert (await call(url, "Log.add", "a", "y", id="1", **PATIENT)).status == 409
    assert (await call(url, "Log.add", "a", "y", **PATIENT)).body == 2
    assert (await call(url, "Log.nope", "a", **PATIENT)).status == 404


async def test_the_host_logs_a_failed_method_without_its_own_traceback(cluster):
    got = await call(url_of(cluster), "Log.answer", "k7", {"failed": "oops"}, **PATIENT)
    assert got.status == 502
    logs = "".join(cluster.files.log(name, Part.HOST).read_text() for name in ("m1", "m2"))
    assert "key 'k7', Log.answer: oops" in logs
    assert "ApplicationError" not in logs


def test_the_operator_learns_the_versions_of_the_kinds(cluster):
    assert sidecar_seen(cluster.status("m1")).entity_versions["Log"] == 1


async def metric(cluster: DevCluster, name: str) -> float:
    """Return the sum of a metric over all members."""
    pages = [await http(url_of(cluster, one), "/metrics", method="GET") for one in ("m1", "m2")]
    return sum(float(x) for page in pages for x in re.findall(f"(?m)^{name} (.*)", page.body))


async def test_sidecars_export_the_counters_of_their_workers(cluster):
    for _ in range(2):
        await call(url_of(cluster), "Log.add", "metrics", id="twice", **PATIENT)
    async with asyncio.timeout(WAIT_S):
        for name in ("turns_total", "repeats_total", "awake"):
            while not await metric(cluster, f"parti_entity_{name}"):  # noqa: ASYNC110
                await asyncio.sleep(0.2)


async def test_a_host_without_its_database_is_unready_and_the_status_says_why(tmp_path):
    with socket.socket() as closed, claimed_base_port() as port, DevCluster(tmp_path) as cluster:
        closed.bind(("127.0.0.1", 0))
        store = f"postgresql://app:hunter2@127.0.0.1:{closed.getsockname()[1]}/shop?sslmode=disable"
        options = ["--dir", str(tmp_path), "--base-port", str(port), "-n", "1", "--entities", store]
        worker = f"{sys.executable} -m tests.parti_host.application"
        done = parti("dev", "up", *options, "--set", "lease_ttl_ms=20s", "--worker", worker)
        async with asyncio.timeout(WAIT_S):
            while not (status := cluster.status("m1")).database_problem:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        assert "ConnectionRefusedError" in status.database_problem
        assert "hunter2" not in status.database_problem + done.stderr
        assert not status.worker_attached
        assert "ConnectionRefusedError" in done.stderr
        metrics = await http(url_of(cluster), "/metrics", method="GET")
        assert re.search("(?m)^parti_entity_database_failing 1", metrics.body)


def test_up_shows_what_the_application_reports_about_its_set_up(tmp_path):
    manifest = {"protocol": 1, "kinds": {"A": {"methods": {}}}, "warnings": ["cannot Flush"]}
    manifest["private"] = True
    (tmp_path / "parti").mkdir()
    (tmp_path / "parti/manifest").write_text(json.dumps(manifest))
    worker = f"sh -c 'exec {sys.executable} -m http.server -b 127.0.0.1 -d {tmp_path} $PORT'"
    with claimed_base_port() as port, DevCluster(tmp_path / "dev"):
        options = ["--dir", str(tmp_path / "dev"), "--base-port", str(port), "-n", "1"]
        done = parti("dev", "up", *options, "--entities", "--worker", worker)
    assert re.search("the entity host of m1 warns: .*cannot Flush", done.stderr), done.stderr


async def test_only_the_page_itself_may_inspect(cluster):
    url, body = url_of(cluster), b'{"action": "kinds"}'
    head = "content-type: application/json\r\n"
    assert (await http(url, "/live/entities", body, head=head)).status == 403


@pytest.mark.external
async def test_the_live_page_lists_shows_and_calls_entities(cluster):
    key = "<img src=x>"
    await call(url_of(cluster), "Log.add", key, 2**53 + 1, **PATIENT)
    expect.set_options(timeout=WAIT_S * 1000)
    async with async_playwright() as driver:
        only_loopback = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
        browser = await driver.chromium.launch(
            executable_path=program("chromium"), args=[only_loopback]
        )
        page = await browser.new_page()
        page.set_default_timeout(WAIT_S * 1000)
        page.on("dialog", lambda dialog: dialog.accept())
        await page.goto(url_of(cluster))
        section, answer = page.locator("#entities"), page.locator("#entity-answer")
        await section.get_by_role("button", name="List").press("Enter")
        await answer.get_by_role("link", name=key).press("Enter")
        await expect(answer).to_contain_text(str(2**53 + 1))
        await section.get_by_label("Method").select_option("add_later")
        await section.get_by_label("Arguments").fill('["from the page", 3600]')
        await section.get_by_role("button", name="Call").press("Enter")
        await expect(answer).to_have_text("null")
        await section.get_by_role("button", name="Reminders").press("Enter")
        await expect(answer).to_contain_text("from the page")
        await browser.close()


async def test_nested_calls_finish_through_a_drain(cluster):
    """More chains than a partition has places; each reaches its last entity."""
    url, count = url_of(cluster), 300
    await call(url, "Log.add", "end", **PATIENT)
    calls = [
        asyncio.ensure_future(call(url, "Log.chain", f"k{n % 8}", [f"k{n % 7}", "end"], **PATIENT))
        for n in range(count)
    ]
    await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
    done = await asyncio.to_thread(parti, "drain", "m2", "--addr", cluster.addresses("m1").admin)
    assert done.returncode == 0, done.stderr
    answers = await asyncio.gather(*calls)
    assert [answer.body for answer in answers] == [["x"]] * count


@pytest.mark.parametrize(
    ("options", "cause"),
    [([], "needs a --worker"), (["mysql://x", "--worker", "x"], "postgresql://")],
)
def test_wrong_options_are_refused(tmp_path, options, cause):
    done = parti("dev", "up", "--dir", str(tmp_path), "--entities", *options)
    assert done.returncode == 2
    assert cause in done.stderr
