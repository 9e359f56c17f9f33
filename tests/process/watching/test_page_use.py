"""What an operator does on the live page: blame a member, move, watch its age, show entities."""

import asyncio
import re

import pytest
from playwright.async_api import expect

from parti import Outgoing
from tests.process.watching.viewer import PARTITIONS, Viewer

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

AGE_SHOWN_WITHIN_S = 3
# Reads the page so long after its last event. A browser runs timers in order, however late it is.
WATCH_SILENCE = """seconds => {
  window.afterSilence = new Promise(done => {
    let timer;
    const read = () => done(["age", "status"].map(id => document.getElementById(id).textContent));
    document.addEventListener("live", () => {
      clearTimeout(timer);
      timer = setTimeout(read, 1000 * seconds);
    });
  });
}"""
# Collects every position of the focused element, and of the controls.
WATCH_POSITIONS = """() => {
  window.positions = new Set();
  const watched = [document.activeElement, document.querySelector("#controls button")];
  const top = each => Math.round(each.getBoundingClientRect().y);
  const note = () => positions.add(String(watched.map(top)));
  note();
  document.addEventListener("live", () => requestAnimationFrame(note));
}"""
COLOURS = """Object.fromEntries([...document.querySelectorAll("#map-legend span")]
  .map(each => [each.textContent.split(":")[0], each.style.getPropertyValue("--owner")]))"""
# The contrast (WCAG 2) between the lightest and the darkest pixel in the middle of each cell.
CONTRASTS = """(map, count) => [...Array(count).keys()].map(at => {
  const size = map.height;
  const middle = [at + 0.3, 0.3, 0.35, 0.35].map(each => each * size);
  const { data } = map.getContext("2d").getImageData(...middle);
  const linear = byte => ((byte / 255 + 0.055) / 1.055) ** 2.4;
  const lights = [];
  for (let x = 0; x < data.length; x += 4) {
    const [red, green, blue] = [...data.slice(x, x + 3)].map(linear);
    lights.push(0.2126 * red + 0.7152 * green + 0.0722 * blue);
  }
  return (Math.max(...lights) + 0.05) / (Math.min(...lights) + 0.05);
})"""


async def test_errors_count_at_the_member_whose_handler_fails(viewer: Viewer, pictures) -> None:
    page = viewer.page
    await viewer.start(3, viewer.worker("messages"))
    viewer.switch_on("fails-m3")
    await viewer.keep_sending(through="m2")
    await expect(page.locator("#members .badge")).to_have_text(["ready", "ready", "calls fail"])
    await expect(page.locator("#problems")).to_contain_text(re.compile("^m3: "))
    await expect(page.locator("#members th").last).to_have_text("Handler errors/s")
    errors = page.locator("#members td:last-child")
    await expect(errors).to_have_text(["0", "0", re.compile("[1-9]")])
    await page.screenshot(path=pictures / "blame.png", full_page=True)
    table, document = await asyncio.gather(viewer.parti("top"), viewer.document("top"))
    assert re.match(r".*HANDLER ERRORS/S\nm1 .* 0\nm2 .* 0 +0\nm3 .* [\d.]*[1-9][\d.]*\n", table)
    assert [each["handler_errors_per_s"] > 0 for each in document["members"]] == [0, 0, 1]
    (viewer.folder / "fails-m3").unlink()
    await expect(errors).to_have_text(["0", "0", "0"])


async def test_a_move_says_why_the_partition_stays_and_its_pin_is_shown(
    viewer: Viewer, pictures
) -> None:
    page = viewer.page
    await viewer.start(3, viewer.worker("messages"))
    await expect(page.locator("#members")).not_to_contain_text("learner")
    await expect(page.locator("#pins")).to_have_text("No partition is pinned.")
    colours = await page.evaluate(COLOURS)
    assert len(set(colours.values())) == 3

    async def move(member: str, outcome: str) -> None:
        await page.locator("#member").select_option(label=member)
        await page.locator("#partition").fill("4")
        await viewer.press("Move")
        await expect(page.locator("#outcome")).to_contain_text(outcome)
        assert outcome in await viewer.parti("move", "4", member)

    await viewer.parti("drain", "m2")
    await move("m2", "partition 4 is pinned to m2, but m2 is being drained")
    await expect(page.locator("#pins")).to_contain_text(re.compile(r"4 to m2 \(waiting, m[13] "))
    found = (await viewer.look_up("4"))["Partition 4"]
    assert (found["Pinned to"], found["Owner"] == "m2") == ("m2", False)
    assert "m2 is being drained" in found["Why"]
    await page.screenshot(path=pictures / "pin.png", full_page=True)
    assert await page.evaluate(COLOURS) == colours
    await viewer.parti("uncordon", "m2")
    await expect(page.locator("#pins")).to_have_text("Pinned: 4 to m2")
    await expect(page.locator("#found article").first).to_contain_text("m2 owns partition 4")
    await move("m1", "partition 4 moves to m1 and stays there")
    await viewer.parti("transfer-leader", "m1")
    await asyncio.to_thread(viewer.cluster.kill, "m3")
    await move("m3", "partition 4 is pinned to m3, but m3 does not answer")
    await expect(page.locator("#pins")).to_contain_text("4 to m3 (waiting")
    await viewer.press("Unpin")
    await expect(page.locator("#pins")).to_have_text("No partition is pinned.")
    await viewer.open("m2")
    await expect(page.locator("#status")).to_have_text("live")
    assert await page.evaluate(COLOURS) == colours


async def test_the_age_of_the_figures_is_shown_when_the_member_is_silent(
    viewer: Viewer, pictures
) -> None:
    page, cluster = viewer.page, viewer.cluster
    await viewer.start(1, viewer.worker("messages"))
    drain = page.get_by_role("button", name="Drain")
    await drain.focus()
    for silence, status in ((cluster.pause, "stale"), (cluster.kill, "disconnected")):
        await expect(page.locator("#state")).to_have_text("ready")
        await expect(page.locator("#age")).to_be_empty()
        await page.evaluate(WATCH_SILENCE, AGE_SHOWN_WITHIN_S)
        await viewer.next_event()
        await asyncio.to_thread(silence, "m1")
        age, shown = await page.evaluate("afterSilence")
        assert (age.endswith(" s old."), shown) == (True, status)
        assert "ready" not in await page.locator("body").inner_text()
        await expect(page.locator("#age")).to_have_text(re.compile(r"are ([3-9]|\d\d) s old"))
        await expect(drain).to_be_disabled()
        await expect(drain).to_be_focused()
        await page.screenshot(path=pictures / f"{status}.png", full_page=True)
        if silence == cluster.pause:
            cluster.resume("m1")


async def test_enter_shows_the_typed_entity_and_a_new_kind_appears(viewer: Viewer) -> None:
    page = viewer.page
    await viewer.start(1, viewer.worker("entities"))
    key, title, answer = (page.locator(f"#entity-{x}") for x in ("key", "title", "answer"))
    for name, content in (("alice", "apples"), ("bob", "beans")):
        await viewer.parti("entities", "call", "Cart", name, "put", content)
        await key.fill(name)
        await key.press("Enter")
        await expect(answer).to_contain_text(content)
        await expect(title).to_have_text(f'State of Cart "{name}"')

    held = asyncio.get_running_loop().create_future()
    await page.route("**/live/entities", held.set_result, times=1)
    await key.fill("alice")
    await key.press("Enter")
    late = await held
    await key.fill("bob")
    await key.press("Enter")
    await expect(answer).to_contain_text("beans")
    async with page.expect_request_finished(lambda request: "alice" in (request.post_data or "")):
        await late.continue_()
    await viewer.next_event()
    assert "beans" in await answer.text_content(), "the late reply is dropped"

    viewer.switch_on("orders")
    await asyncio.to_thread(viewer.cluster.reload_workers)
    await expect(page.locator("#entity-kind option")).to_have_text(["Cart", "Order"])
    await expect(key).to_be_focused()
    await page.locator("#entity-kind").select_option("Order")
    await expect(page.locator("#entity-method option")).to_have_text(["ship"])


@pytest.mark.parametrize(("width", "scheme"), [(1200, "light"), (360, "dark")])
async def test_the_controls_stand_still_and_the_figures_can_be_read(
    viewer: Viewer, width: int, scheme: str
) -> None:
    """Lists fill and empty, and a banner appears above the controls."""
    page = viewer.page
    await page.set_viewport_size({"width": width, "height": 700})
    await page.emulate_media(color_scheme=scheme)
    await viewer.start(1, viewer.worker("messages"))
    await expect(page.locator("#chart-legend span")).to_have_text(["Messages/s", "Errors/s"])
    field, client = page.locator("#partition"), await viewer.client()
    await field.press("3")
    await page.evaluate(WATCH_POSITIONS)
    messages = [Outgoing(key=f"key {each}") for each in range(8)] + [Outgoing(partition=0)] * 30
    sending = viewer.keep_doing(lambda: client.send_many(messages))
    await expect(page.locator("#keys tbody tr")).to_have_count(8)
    await viewer.next_event()
    assert min(await page.locator("#map").evaluate(CONTRASTS, PARTITIONS)) >= 4.5
    viewer.switch_on("fails-m1")
    await expect(page.locator("#problems")).to_be_visible()
    sending.cancel()
    await expect(page.locator("#keys")).to_have_text("No key stands out.")
    await viewer.next_event()
    assert len(await page.evaluate("[...positions]")) == 1
    await expect(field).to_be_focused()
    await expect(field).to_have_value("3")
