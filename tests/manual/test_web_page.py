"""The guide to live pages, followed as a reader would."""

import asyncio
import json
import sys
from contextlib import aclosing, suppress
from types import ModuleType
from unittest.mock import Mock

import anyio
import pytest
from httpx import ASGITransport, AsyncClient
from playwright.async_api import async_playwright, expect

from parti.entities.testing import Sandbox
from parti_cli.dev.cluster import DevCluster
from tests.manual.pages import DOCS, blocks
from tests.manual.terminal import follow, type_in
from tests.programs import program
from tests.support.web_servers import ONLY_LOOPBACK, running_gunicorn, running_uvicorn

PAGE = DOCS / "build/entities/web.md"
WAIT_MS = 120_000


@pytest.fixture
def web(monkeypatch):
    for name, code in zip(("auction", "web"), blocks(PAGE, "python"), strict=False):
        monkeypatch.setitem(sys.modules, name, module := ModuleType(name))
        exec(compile(code, name, "exec", dont_inherit=True), vars(module))
    return module


@pytest.mark.process
@pytest.mark.external
@pytest.mark.timeout(400)
async def test_the_page_shows_bids_before_and_after_a_stop(tmp_path):
    chromium = program("chromium")
    arguments = blocks(PAGE, "sh")[0].removeprefix("parti dev run -- uvicorn ")
    with DevCluster(tmp_path / ".parti" / "dev") as cluster:
        await asyncio.to_thread(follow, PAGE, tmp_path)
        with running_uvicorn(arguments, tmp_path, cluster.addresses("m1").app) as url:
            async with async_playwright() as driver:
                browser = await driver.chromium.launch(
                    executable_path=chromium, args=[ONLY_LOOPBACK]
                )
                tab = await browser.new_page()
                await tab.goto(f"{url}/#ann", timeout=WAIT_MS)

                async def bid(user, price, leading):
                    target = f"{url}/lamp/bids?user={user}&price={price}"
                    response = await tab.request.post(target, timeout=WAIT_MS)
                    shown = f'{{"price": {price}, "online": 1, "leading": {leading}}}'
                    await expect(tab.locator("#state")).to_have_text(shown, timeout=WAIT_MS)
                    return response.status

                assert await bid("ann", 5, "true") == 200
                for line in ("parti dev stop m1", "parti dev restart"):
                    await asyncio.to_thread(type_in, tmp_path, line)
                assert await bid("bob", 5, "true") == 422
                assert await bid("bob", 6, "false") == 200
                await browser.close()


@pytest.mark.slow
async def test_a_user_stays_online_while_the_page_reports(web):
    async with Sandbox(web.Auction) as sandbox:
        lamp = sandbox.entity(web.Auction, "lamp")
        for users, online in [("ab", 2), ("a", 1), ("", 0)]:
            for user in users:
                await lamp.visit(user)
            await sandbox.move("lamp")
            await sandbox.run_for(60)
            async with aclosing(lamp.follow()) as states:
                assert (await anext(states)).online == online


@pytest.mark.slow
@pytest.mark.parametrize(("price", "status"), [(2**70, 422), (-(2**70), 422), (2**63 - 1, 200)])
async def test_a_price_that_cannot_be_sent_is_declined(web, price, status):
    http = AsyncClient(transport=ASGITransport(web.app), base_url="http://localhost")
    async with Sandbox(web.Auction) as sandbox, http:
        web.app.state.client = sandbox.client
        assert (await http.post(f"/lamp/bids?user=a&price={price}")).status_code == status


@pytest.mark.slow
@pytest.mark.parametrize("is_stalled", [False, True])
async def test_a_browser_that_leaves_closes_its_subscription(web, is_stalled):
    has_left = asyncio.Event()

    async def states():
        yield (state := sys.modules["auction"].State(0, "", 0))
        while is_stalled:
            yield state
        await asyncio.Event().wait()

    async def receive():
        await has_left.wait()
        return {"type": "http.disconnect"}

    async def send(message):
        if message.get("body"):
            await anyio.wait_all_tasks_blocked()
            has_left.set()
            await asyncio.Event().wait()

    subscription = states()
    web.app.state.client = Mock(**{"entity.return_value.follow.return_value": subscription})
    request = {"method": "GET", "path": "/lamp/events", "query_string": b"user=a", "headers": []}
    with suppress(anyio.BrokenResourceError):  # FastAPI raises this when a stalled browser leaves
        await web.app({"type": "http", **request}, receive, send)
    assert has_left.is_set()
    assert subscription.ag_frame is None


@pytest.mark.slow
@pytest.mark.parametrize("viewers", [5, pytest.param(20, marks=pytest.mark.long)])
async def test_viewers_who_leave_a_quiet_auction_free_the_threads_of_flask(web, tmp_path, viewers):
    for code in blocks(PAGE, "python"):
        (tmp_path / code.split()[1]).write_text(code)
    arguments = blocks(PAGE, "sh")[1].removeprefix("parti dev run -- gunicorn ") + " --threads 4"
    async with Sandbox(web.Auction) as sandbox, AsyncClient(timeout=60, trust_env=False) as http:

        async def first_event(user):
            async with (
                http.stream("GET", f"{url}/lamp/events?user={user}") as response,
                aclosing(response.aiter_lines()) as lines,
            ):
                async for line in lines:
                    if line.startswith("data: "):
                        return json.loads(line.removeprefix("data: "))
            return None

        await sandbox.entity(web.Auction, "lamp").bid("ann", 5)
        with running_gunicorn(arguments, tmp_path, sandbox.sidecar.address) as url:
            for viewer in range(viewers):
                assert await first_event(viewer) == {"price": 5, "online": 0, "leading": False}
            assert await first_event("ann") == {"price": 5, "online": 0, "leading": True}
