"""The site of `make docs`, in a real browser that can reach only this machine."""

import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from playwright.async_api import Page, async_playwright, expect

from tests.manual.pages import PAGES, ROOT
from tests.manual.terminal import type_in
from tests.programs import program

pytestmark = [pytest.mark.process, pytest.mark.timeout(400)]
WAIT_MS = 90_000
ONLY_LOOPBACK = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
AUDIENCES = ["For users", "For SDK authors", "For contributors"]
PATHS = ["Entities", "An existing server", "Plain messages"]
USERS_SECTIONS = [*PATHS, "Start", "Build", "Run", "On call", "Reference", "Examples", "Appendix"]
FIRST_RESULTS = {
    "backup": "backups",
    "Istio": "platforms",
    "debugger": "getting-started",
    "macOS": "getting-started",
    "autoscaling": "autoscaling",
    "streaming": "streaming",
    "WebSocket": "gateway/index",
    "agent": "examples/agent/index",
}
# One of the first four results defines these terms.
DEFINITIONS = {
    "voter": r"glossary\.html.*#voter",
    "entity": r"glossary\.html.*#entity|entities/index",
}


@pytest.fixture
def site(tmp_path: Path) -> Path:
    type_in(ROOT, f"python -m tools.build_site '{tmp_path}'")
    pages = [path.read_text(encoding="utf-8") for path in tmp_path.rglob("*.html")]
    assert len(pages) == len(PAGES)  # with the one for 404, and without the map of the tests
    foreign = re.compile(r'<(?:script|link|img)[^>]*"(?:https?:)?//[^"]*')
    assert foreign.findall("".join(pages)) == []
    return tmp_path


@pytest.fixture
async def page(site: Path) -> AsyncIterator[Page]:
    application = web.Application()
    application.router.add_static("/", site)
    chromium = program("chromium")
    expect.set_options(timeout=WAIT_MS)
    async with TestServer(application) as server, async_playwright() as driver:
        browser = await driver.chromium.launch(executable_path=chromium, args=[ONLY_LOOPBACK])
        opened = await browser.new_page(base_url=str(server.make_url("/")))
        opened.set_default_timeout(WAIT_MS)
        yield opened
        await browser.close()


@pytest.mark.external
async def test_a_reader_finds_an_answer_without_a_network(page: Page) -> None:
    requests: list[str] = []
    errors: list[str] = []
    page.context.on("request", lambda request: requests.append(request.url))
    page.on("pageerror", lambda error: errors.append(error.message))

    await page.goto("index.html")
    assert await page.locator("article img").first.evaluate("image => image.naturalWidth")
    audiences = page.locator(".md-nav--primary > ul > .md-nav__item--nested")
    await expect(audiences.locator("> .md-nav__link")).to_have_text(AUDIENCES)
    sections = audiences.first.locator(".md-nav__item--nested > .md-nav__link")
    await expect(sections).to_have_text(USERS_SECTIONS)
    await page.get_by_role("button", name="Search").first.click()
    search = page.get_by_placeholder("Search")
    for word, name in FIRST_RESULTS.items():
        await search.fill(word)
        first = page.locator(f'a[href*="?h={word}"]').first
        await expect(first).to_have_attribute("href", re.compile(rf"\b{name}\.html"))
    for word, place in DEFINITIONS.items():
        await search.fill(word)
        results = page.locator(f'a[href*="?h={word}"]')
        await expect(results.nth(3)).to_be_attached()
        first_four = (await results.evaluate_all("links => links.map(link => link.href)"))[:4]
        assert any(re.search(place, link) for link in first_four), first_four
    await search.fill("unschedulable")
    await page.locator('a[href$="=unschedulable#a-pod-is-not-ready"]').click()
    await expect(page.locator("article h1")).to_contain_text("Troubleshooting")

    sidebar = page.locator(".md-nav--primary")
    await expect(sidebar.get_by_role("link", name="Runbooks")).to_be_visible()
    await expect(sidebar.get_by_role("link", name="Python API")).to_be_hidden()
    await sections.filter(has_text="Appendix").click()
    await sidebar.get_by_role("link", name="Python: clients and workers").click()
    await expect(page.locator("#clientsend + div")).to_contain_text("key")

    assert [url for url in requests if not url.startswith("http://127.0.0.1:")] == []
    assert errors == []


@pytest.mark.external
async def test_no_table_is_cut_off_on_a_laptop(page: Page, site: Path) -> None:
    await page.set_viewport_size({"width": 1_360, "height": 768})
    overflow_px = """tables => tables.map(table => table.rows[0].getBoundingClientRect().right
        - table.closest("article").getBoundingClientRect().right)"""
    overflows = {}
    for path in sorted(site.rglob("*.html")):  # noqa: ASYNC240 - nothing else runs meanwhile
        if "<table>" in path.read_text(encoding="utf-8"):
            await page.goto(name := str(path.relative_to(site)))
            overflows[name] = max(await page.locator("article table").evaluate_all(overflow_px))
    assert "reference/particluster.html" in overflows
    assert {name: pixels for name, pixels in overflows.items() if pixels > 1} == {}
