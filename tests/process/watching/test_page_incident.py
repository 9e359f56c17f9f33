"""One incident on the live page, from a failing tell to the death of all members."""

import asyncio
import re
import shlex
from urllib.parse import quote

import pytest
from playwright.async_api import expect

from parti import partition_of
from parti_cli.dev.member_processes import Part
from tests.process.watching.viewer import PARTITIONS, READABLE, Viewer, post

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

PAYER = "zoe's bill"  # it sorts after all others
PHONE, DESK = {"width": 360, "height": 640}, {"width": 1200, "height": 800}
# Collects every position of the section's first and last button.
WATCH_POSITIONS = """() => {
  window.positions = new Set();
  const watched = [...document.querySelectorAll("#entities [value=keys], #entity-more")];
  const note = () => {
    positions.add(String(watched.map(each => Math.round(each.getBoundingClientRect().y))));
    requestAnimationFrame(note);
  };
  note();
}"""


async def a_click_looks_up_the_exact_key(viewer: Viewer) -> None:
    page, address = viewer.page, viewer.cluster.addresses("m1").http
    keys = {"k" * 50 + "-1-" + "k" * 50: "k" * 50 + "-1-" + "k" * 50, "a\nb": "a\\nb"}
    paths = [f"/v1/entities/Bill/expire_tomorrow?key={quote(key)}" for key in keys]
    calling = viewer.keep_doing(lambda: asyncio.gather(*(post(address, x) for x in paths)))
    for key, shown in keys.items():
        await page.locator("#keys a", has_text=shown).dispatch_event("click")
        await expect(page.locator("#found h3")).to_have_text([f'Key "{shown}"'])
        partition = str(partition_of(key, PARTITIONS))
        await expect(page.locator("#found dd").first).to_have_text(partition)
        await expect(page.locator("#found")).to_be_in_viewport()
        assert next(iter((await viewer.look_up(shown)).values()))["Partition"] == partition
    calling.cancel()


async def the_failing_tell_comes_first(viewer: Viewer, pictures) -> list[str]:
    """Return the arguments of the repair that the page shows."""
    page, rows = viewer.page, viewer.page.locator("#entity-answer tbody tr")
    await page.get_by_role("button", name="Reminders").press("Enter")
    cells = [PAYER, "failed 1 time", "pay(5)", "Bill shop", re.compile(r" (s|min) ago")]
    cells += [re.compile(r"in \d min"), "2 behind it", "KeyError: 'currency'"]
    await expect(rows.first.locator("td")).to_contain_text(cells)
    await expect(rows.nth(1)).to_contain_text(re.compile("scheduled.*in 23 h"))
    for name, size in (("desk", DESK), ("phone", PHONE)):
        await page.set_viewport_size(size)
        await page.locator("#entity-footer").scroll_into_view_if_needed()
        await page.screenshot(path=pictures / f"failing-tell-{name}.png")
        assert await page.evaluate(READABLE)
    return shlex.split(await rows.first.locator("code").inner_text())[1:]


async def the_viewer_stands_still_on_a_phone(viewer: Viewer) -> None:
    page = viewer.page
    answer, more, age = (page.locator(f"#entity-{x}") for x in ("answer", "more", "age"))
    await page.evaluate("scrollTo(0, document.body.scrollHeight)")
    await viewer.next_event()
    await page.evaluate(WATCH_POSITIONS)
    keys = []
    while True:
        await expect(age).to_contain_text("As of")
        keys += await answer.get_by_role("link").all_inner_texts()
        if await more.get_attribute("aria-disabled") == "true":
            break
        await more.press("Enter")
    assert (len(keys), len(set(keys))) == (353, 351)
    await expect(more).to_be_focused()
    await answer.get_by_role("link").first.dispatch_event("click")
    await expect(page.locator("#entity-title")).to_contain_text("State of Bill")
    await expect(answer).to_be_focused()
    await expect(age).to_have_text(re.compile("As of [2-9] s ago"))
    assert len(await page.evaluate("[...positions]")) == 1
    await page.set_viewport_size(DESK)


async def the_last_drain_is_refused_without_workers(viewer: Viewer) -> None:
    page = viewer.page
    for member in ("m1", "m2"):
        await asyncio.to_thread(viewer.cluster.kill, member, Part.WORKER)
    await expect(page.locator("#state")).to_have_text("not serving")
    await expect(viewer.row("m2").locator(".badge")).to_have_text(["no worker", "drain"])
    await expect(page.locator("#problems")).to_contain_text("m2: drained")
    await page.locator("#member").select_option(label="m1")
    await viewer.press("Drain")
    await expect(page.locator("#outcome")).to_contain_text("refused: m1 is the last")
    await asyncio.to_thread(viewer.cluster.reload_workers)
    await expect(page.locator("#state")).to_have_text("ready")
    await expect(viewer.row("m2").locator(".badge")).to_have_text(["drain"])


async def test_an_incident_is_shown_from_its_start_to_its_end(viewer: Viewer, pictures) -> None:
    page = viewer.page
    await viewer.start(2, viewer.worker("bills"))
    await viewer.give_key(PAYER, "m2")
    await viewer.parti("entities", "call", "Bill", "shop", "open", "350", PAYER)
    await expect(page.locator("#problems")).to_contain_text("m2: reminders or tells of Bill")
    await viewer.parti("drain", "m2")
    [banner] = await viewer.shown_after(5, "problems")
    assert re.search("m1(, m2)?: reminders or tells of Bill", banner)

    repair = await the_failing_tell_comes_first(viewer, pictures)
    await the_viewer_stands_still_on_a_phone(viewer)
    viewer.switch_on("fixed")
    await viewer.parti(*repair)
    await expect(page.locator("#state")).to_have_text("ready")
    assert '"paid": 15' in await viewer.parti("entities", "show", "Bill", PAYER)

    await a_click_looks_up_the_exact_key(viewer)
    await the_last_drain_is_refused_without_workers(viewer)
    await asyncio.to_thread(viewer.cluster.kill, "m2")
    await expect(page.locator("#problems")).to_contain_text("served by the other members")
    await asyncio.to_thread(viewer.cluster.kill, "m1")
    await expect(page.locator("#status")).to_have_text("disconnected")
    await expect(page.locator("#problems")).not_to_contain_text("served by the other members")
