"""The page of examples/docs in two tabs of a real browser, and the commands of its README.md."""

import urllib.request

import pytest
from playwright.async_api import async_playwright, expect

from parti_cli.dev.cluster import DevCluster
from parti_shard.keys import partition_of
from tests.examples.docs.harness import PARTITIONS, DocsHarness, docs_cluster
from tests.manual.pages import ROOT, blocks
from tests.manual.terminal import type_in
from tests.process.insisting import PatientHarness
from tests.programs import program

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(300)]
WAIT_MS = 60_000
ONLY_LOOPBACK = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
PATIENT = ("--election-ms", "3000", "--lease-ttl-ms", "15000")


class PatientDocsHarness(DocsHarness, PatientHarness):
    """Its admin calls outlast the pauses that the browser causes."""


def test_the_readme_starts_a_cluster_that_serves_the_page(tmp_path):
    [block] = blocks(ROOT / "examples/docs/README.md", "sh")
    build, up, show = block.splitlines()
    assert build == "npm ci && npm run build"  # `program` has run these
    (tmp_path / "server.mjs").symlink_to(program("example-docs") / "server.mjs")
    with DevCluster(tmp_path / ".parti" / "dev"):
        type_in(tmp_path, up)
        with urllib.request.urlopen(f"{type_in(tmp_path, show).strip()}/edit", timeout=60) as page:
            assert b"<textarea" in page.read()


async def test_two_tabs_at_two_members_end_with_the_same_text_after_a_move(tmp_path):
    partition = partition_of(b"notes", PARTITIONS)
    async with (
        docs_cluster(tmp_path, 2, *PATIENT, kind=PatientDocsHarness) as harness,
        async_playwright() as driver,
    ):
        chromium = await driver.chromium.launch(
            executable_path=program("chromium"), args=[ONLY_LOOPBACK]
        )
        areas = []
        for url in harness.urls():
            page = await chromium.new_page()
            await page.goto(f"{url}/edit#notes")
            areas.append(page.get_by_role("textbox"))
        first, second = areas
        await first.fill("<b>|")
        await expect(second).to_have_value("<b>|", timeout=WAIT_MS)
        await first.press("Home")
        await second.press("End")

        target = "m1" if partition in await harness.owned("m2", "m1") else "m2"
        await harness.move(partition, target, "m1")
        await first.press_sequentially("left 😀")
        await second.press_sequentially("right")
        await harness.wait_owner(partition, target, "m1")
        await second.press_sequentially(" again")

        for area in areas:
            await expect(area).to_have_value("left 😀<b>|right again", timeout=WAIT_MS)
        await chromium.close()
