"""The agent example: two tabs in Chromium, against a real cluster."""

import asyncio
import json
import sys
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

import aiohttp
import jsonschema
import pytest
import yaml
from playwright.async_api import Page, async_playwright, expect

import parti
from parti_cli.dev.cluster import DevCluster
from parti_operator.children import children
from parti_operator.spec import parse
from parti_proto import app_pb2
from tests.charts import crd
from tests.manual.pages import blocks
from tests.manual.terminal import type_in
from tests.parti_operator import kubernetes_schemas
from tests.parti_operator.defaults import SIDECAR_IMAGE, with_defaults
from tests.process.insisting import PatientCluster
from tests.programs import program
from tests.support.layout import ROOT
from tests.support.waiting import eventually
from tests.support.web_servers import ONLY_LOOPBACK, running_uvicorn

EXAMPLE = ROOT / "examples" / "agent"
WAIT_MS = 120_000
RECORD_TEXTS = """() => {
  const answer = document.getElementById("answer");
  window.texts = [];
  new MutationObserver(() => texts.push(answer.textContent)).observe(answer, { childList: true });
}"""


def answer_to(question: str, earlier: int) -> str:
    return f"I am a test model with {earlier} earlier messages. You asked: {question}"


@dataclass
class Running:
    cluster: DevCluster
    tabs: list[Page]

    @property
    def model_calls(self) -> int:
        logs = self.cluster.files.directory.glob("members/*/worker.log")
        return sum(log.read_text().count("the model is called") for log in logs)

    async def ask(self, text: str) -> None:
        await expect(self.tabs[0].get_by_role("button", name="Ask")).to_be_enabled()
        await self.tabs[0].get_by_label("Question").fill(text)
        await self.tabs[0].get_by_role("button", name="Ask").click()

    async def shows(self, selector: str, text: str | list[str]) -> None:
        for tab in self.tabs:
            await expect(tab.locator(selector)).to_contain_text(text, timeout=WAIT_MS)


def is_balanced(cluster: DevCluster) -> bool:
    """Return whether both members own half of the partitions, so that no move is due."""
    table = cluster.partitions("m1")
    owned = Counter(each.owner for each in table if each.phase == app_pb2.PHASE_OWNED)
    return list(owned.values()) == [len(table) // 2] * 2


@pytest.fixture
async def running(tmp_path: Path) -> AsyncIterator[Running]:
    """Start the cluster with the README's command, the web server, and two tabs."""
    chromium, up = program("chromium"), blocks(EXAMPLE / "README.md", "sh")[0].splitlines()[0]
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    expect.set_options(timeout=WAIT_MS)
    with PatientCluster(tmp_path / ".parti" / "dev") as cluster, ExitStack() as stack:
        await asyncio.to_thread(type_in, tmp_path, f"{up} -n 2 --set lease_ttl_ms=20s")
        await eventually(lambda: asyncio.to_thread(is_balanced, cluster), "balance", WAIT_MS / 1000)
        # A chat of m2, so that the web server's own member stays when the test drains it.
        table = await asyncio.to_thread(cluster.partitions, "m1")
        own_id = (await asyncio.to_thread(cluster.status, "m1")).member_id
        names = (f"zoë{number}" for number in range(1_000))
        name = next(x for x in names if table[parti.partition_of(x, len(table))].owner != own_id)
        sidecar = cluster.addresses("m1").app
        url = stack.enter_context(running_uvicorn("examples.agent.web:app", tmp_path, sidecar))
        async with async_playwright() as driver:
            browser = await driver.chromium.launch(executable_path=chromium, args=[ONLY_LOOPBACK])
            tabs = [await browser.new_page() for _ in range(2)]
            for tab in tabs:
                tab.set_default_timeout(WAIT_MS)
                await tab.goto(f"{url}/#{name}")
            yield Running(cluster, tabs)
            await browser.close()


@pytest.mark.process
@pytest.mark.external
@pytest.mark.timeout(400)
async def test_an_answer_survives_a_reload_and_a_drain_and_a_stopped_one_is_kept(
    running: Running,
) -> None:
    first, second = running.tabs
    await second.goto("about:blank")  # so that the turn has no reader during the reload
    question = " ".join(map(str, range(240)))  # its answer would take 50 s
    await running.ask(question)
    await expect(first.locator("#answer")).to_contain_text("You asked: 0")
    before = await first.locator("#answer").text_content()
    await first.reload()
    await second.goto(first.url)
    await running.shows("#answer", before)
    await second.get_by_role("button", name="Stop").click()
    await running.shows("#history p", [question, "(stopped)"])
    kept = (await first.locator("#history p").all_text_contents())[1].removesuffix("(stopped)")
    assert kept.startswith(before)
    assert answer_to(question, 0).startswith(kept)
    assert running.model_calls == 1

    question = "<b>why?</b> " + " ".join(map(str, range(40)))  # outlasts the move's patience
    await running.ask(question)
    await running.shows("#answer", "I am a test")
    await first.evaluate(RECORD_TEXTS)
    admin = running.cluster.addresses("m1").admin
    await asyncio.to_thread(type_in, ROOT, f"parti drain m2 --addr {admin}")
    await running.shows("#history p", [question, answer_to(question, 2)])
    texts = await first.evaluate("texts.filter(Boolean)")
    assert all(later.startswith(earlier) for earlier, later in pairwise(texts))
    assert answer_to(question, 2).startswith(texts[-1])
    # An EventSource that reconnects sends this header.
    url = first.url.replace("/#", "/chats/") + "/1"
    events = (await (await first.request.get(url)).text()).strip().split("\n\n")
    last_id = events[-2].partition("id: ")[2].partition("\n")[0]
    rest = await first.request.get(url, headers={"Last-Event-ID": last_id})
    assert (await rest.text()).strip() == events[-1]
    assert running.model_calls == 2


@pytest.mark.process
@pytest.mark.external
@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(400)
async def test_a_deployment_waits_for_an_answer_that_has_no_reader(
    running: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")  # for new workers
    question, url = " ".join(map(str, range(90))), running.tabs[0].url
    await running.ask(question)
    await running.shows("#answer", "I am a test")
    for tab in running.tabs:
        await tab.goto("about:blank")
    # `parti dev reload` without the start of an interpreter, which could outlast the turn.
    await asyncio.to_thread(running.cluster.reload_workers)
    for tab in running.tabs:
        await tab.goto(url)
    await running.shows("#history p", [question, answer_to(question, 0)])
    assert running.model_calls == 1


@pytest.mark.process
@pytest.mark.external
@pytest.mark.timeout(400)
async def test_500_event_streams_follow_one_chat(running: Running) -> None:
    async def until_shown(stream: aiohttp.ClientResponse, state: list) -> None:
        async for line in stream.content:
            if line.startswith(b"data:") and json.loads(line[5:]) == state:
                return
        pytest.fail(f"a stream has ended before {state}")

    url, unlimited = running.tabs[0].url.replace("/#", "/chats/"), aiohttp.TCPConnector(limit=0)
    async with aiohttp.ClientSession(connector=unlimited) as http, AsyncExitStack() as stack:
        streams = [await stack.enter_async_context(http.get(url)) for _ in range(500)]
        await asyncio.gather(*(until_shown(stream, [0, ""]) for stream in streams))
        await running.ask("why?")
        await asyncio.gather(*(until_shown(stream, [1, ""]) for stream in streams))
    await running.shows("#history p", ["why?", answer_to("why?", 0)])


def test_its_cluster_becomes_valid_objects() -> None:
    resource = yaml.safe_load((EXAMPLE / "cluster.yaml").read_text())
    jsonschema.Draft202012Validator(crd.schema()).validate(resource)
    resource["metadata"] |= {"uid": "a-uid", "generation": 1, "namespace": "default"}
    for wanted in children(parse(with_defaults(resource), SIDECAR_IMAGE), replicas=3):
        kubernetes_schemas.validate(wanted)
