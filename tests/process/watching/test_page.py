"""The live page in Chromium, and `parti top`, at a real cluster under load.

`PARTI_SCREENSHOTS=FOLDER` keeps the screenshots; `live-page.png` is the one of the docs.
"""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from playwright.async_api import Browser, Locator, Page, expect

from parti import Client, Message, Outgoing, Worker
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.launching import OWN_PROGRAM
from parti_proto import app_pb2
from tests.process.watching.conftest import SIDECAR, WAIT_MS
from tests.process.watching.viewer import READABLE
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

MARKUP = "<img src=x>"
KEYS = {"cart/1042": 24, "cart/77": 12, "sensor/köln-3": 7, MARKUP: 4, "report/" + "7f" * 60: 2}
POSITIVE = re.compile(r"^[\d.,]*[1-9]")
# A script clicks, because the map may shift while a real click is under way.
CLICK_SIXTH_CELL = """map => {
  const { x, y, height } = map.getBoundingClientRect();
  const at = { clientX: x + 5.5 * height, clientY: y + height / 2 };
  map.dispatchEvent(new MouseEvent("click", at));
}"""


async def handle(message: Message) -> None:
    if message.key == b"cart/9":
        raise ValueError("no such cart")


async def load(client: Client, keys: dict[str, int]) -> None:
    messages = [Outgoing(key=key) for key, count in keys.items() for _ in range(count)]
    while True:
        await client.send_many(messages)
        await asyncio.sleep(0.1)  # its pace


@pytest.fixture
async def cluster(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> AsyncIterator[DevCluster]:
    """Three members with certificates; m2 sends most, and what m1 sends fails."""
    caplog.set_level("CRITICAL", "parti.worker")
    async with AsyncExitStack() as stack:
        made = stack.enter_context(DevCluster(tmp_path / "cluster", sidecar_command=SIDECAR))
        arguments = ["--page-controls", "on", "--election-ms", "3000", "--lease-ttl-ms", "15000"]
        await asyncio.to_thread(made.up, 3, partitions=12, sidecar_arguments=arguments, tls=True)
        for name in made.running():
            await stack.enter_async_context(Worker(handle, made.addresses(name).app))
        for name, keys in (("m1", {"cart/9": 1}), ("m2", KEYS)):
            client = await stack.enter_async_context(Client(made.addresses(name).app))
            task = asyncio.create_task(load(client, keys))
            stack.push_async_callback(asyncio.wait, [task])
            stack.callback(task.cancel)
        yield made


def figure(page: Page, title: str) -> Locator:
    return page.locator("#figures > div", has_text=title).locator("dd")


def member(page: Page, name: str) -> Locator:
    return page.locator("#members tbody tr", has_text=name)


async def choose(element: Locator) -> None:
    """Activate an element by keyboard: a row that appears in mid-click would make a click miss."""
    await expect(element).to_be_enabled()
    await element.press("Enter")


async def press(page: Page, button: str, outcome: str = "accepted") -> None:
    page.once("dialog", lambda dialog: dialog.accept())
    await choose(page.get_by_role("button", name=button))
    await expect(page.locator("#outcome")).to_have_text(re.compile(f"^{button}.*{outcome}"))


async def shows_the_traffic(page: Page, picture: Path) -> None:
    await expect(page.locator("#status")).to_have_text("live")
    for title in ("Messages/s", "p50", "p99", "Errors/s"):
        await expect(figure(page, title)).to_have_text(POSITIVE)
    for title in ("Parked", "No owner"):
        await expect(figure(page, title)).to_have_text("0")
    assert await page.locator("#figures").evaluate(
        "e => e.offsetTop + e.offsetHeight < innerHeight"
    )
    await expect(page.locator("#notes")).to_contain_text("HANDLER_FAILED")
    await expect(page.locator("#members .badge.bad")).to_have_text(["calls fail"])
    await expect(page.locator("#members .badge.good")).to_have_text(["ready"] * 2)
    await expect(page.locator("#keys td.key")).to_contain_text([key[:20] for key in KEYS])
    await expect(page.locator("#keys tbody tr").first).to_contain_text("m2")
    await expect(page.locator("#sent")).to_have_attribute("d", re.compile(r"L[\d. ]+L"))
    await expect(page.locator("#map-legend")).to_contain_text(re.compile(r"m\d: [1-9].*messages/s"))
    assert await page.locator("img").count() == 0
    await page.screenshot(path=picture, full_page=True)
    await eventually(lambda: page.evaluate(READABLE), "all of it can be read")


def owns(cluster: DevCluster, name: str, partition: int) -> bool:
    row = cluster.partitions(name)[partition]
    return (row.owner, row.phase) == (cluster.status(name).member_id, app_pb2.PHASE_OWNED)


async def controls_work(page: Page, cluster: DevCluster) -> None:
    page.once("dialog", lambda dialog: dialog.dismiss())
    await choose(page.get_by_role("button", name="Drain"))
    await expect(member(page, "m3").locator("td.n").first).to_have_text(POSITIVE)
    await page.locator("#member").select_option(label="m3")
    await press(page, "Drain")
    await expect(member(page, "m3").locator("td.n").first).to_have_text("0")
    await expect(page.locator("#moves")).to_contain_text(re.compile("m3m[12]drain"))
    await page.locator("#member").select_option(label="m1")
    await page.locator("#partition").fill("99")
    await press(page, "Move", "refused.*99")
    await page.locator("#map").evaluate(CLICK_SIXTH_CELL)
    await expect(page.locator("#map-note")).to_contain_text(re.compile(r"Partition 5: m\d"))
    await expect(page.locator("#partition")).to_have_value("5")
    await expect(page.locator("#found h3")).to_have_text(["Partition 5"])
    await press(page, "Move", "moves to m1")
    await eventually(lambda: asyncio.to_thread(owns, cluster, "m1", 5), "the move")
    await page.locator("#member").select_option(label="m2")
    await press(page, "Move", "moves to m2")
    await expect(page.locator("#moves")).to_contain_text("5m1m2manual")
    await press(page, "Unpin", "automatically")
    await page.locator("#member").select_option(label="m3")
    await press(page, "Uncordon")
    logs = "".join(cluster.files.log(name, "sidecar").read_text() for name in cluster.running())
    assert logs.count("page order") == 6, "the order that was not confirmed is not among them"
    assert len(re.findall("admin call.*page of member", logs)) >= 5


async def start_top(cluster: DevCluster, *arguments: str) -> asyncio.subprocess.Process:
    where = ("--addr", cluster.addresses("m1").admin, "--tls-dir", str(cluster.files.certificates))
    command = (*OWN_PROGRAM, "parti_cli.main", "top", "--timeout", "60", *where, *arguments)
    return await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)


async def top(cluster: DevCluster, expected: str, *arguments: str) -> str:
    """Run `parti top` until its output matches; on a busy machine a member may miss a round."""
    for _ in range(10):
        process = await start_top(cluster, *arguments)
        text = (await process.communicate())[0].decode()
        assert process.returncode == 0
        if re.search(expected, text):
            return text
    raise AssertionError(text)


async def top_agrees(cluster: DevCluster) -> None:
    await top(cluster, r"MOST FROM\ncart/1042 +\d+ +[\d.,]+ +m\d +m2\ncart/77 ")
    found = json.loads(await top(cluster, '"top_sender": "m2"', "-ojson", "-n1", "--no-keys"))
    assert (len(found["members"]), len(found["partitions"]), found["keys"]) == (3, 1, [])
    watching = await start_top(cluster, "--watch", "-ojson")
    try:
        for _ in range(2):
            assert json.loads(await watching.stdout.readline()).keys() == found.keys()
    finally:
        watching.kill()
        await watching.communicate()


async def silence_is_shown(page: Page, cluster: DevCluster) -> None:
    await choose(member(page, "m3").get_by_role("link"))
    await expect(page).to_have_title("parti: m3")
    await expect(page.locator("#status")).to_have_text("live")
    await asyncio.to_thread(cluster.kill, "m3")
    await expect(page.locator("#status")).to_have_text("disconnected")
    await expect(page.get_by_role("button", name="Drain")).to_be_disabled()
    await page.goto(f"http://{cluster.addresses('m1').http}/")
    await expect(page.locator("#notes")).to_contain_text("exclude m3")
    await top(cluster, r"\nm3( +-){7}\n")


async def test_the_page_works_on_a_desktop_and_on_a_phone(
    browser: Browser, cluster: DevCluster, pictures: Path
) -> None:
    await top_agrees(cluster)
    desk = await browser.new_page(viewport={"width": 1200, "height": 800})
    phone = await browser.new_page(
        viewport={"width": 360, "height": 740}, is_mobile=True, color_scheme="dark"
    )
    errors: list[Exception] = []
    for page in (desk, phone):
        page.set_default_timeout(WAIT_MS)
        page.on("pageerror", lambda error: errors.append(error))  # noqa: PLW0108 - no built-ins
        await page.goto(f"http://{cluster.addresses('m2').http}/")
    await controls_work(desk, cluster)
    await shows_the_traffic(desk, pictures / "desk.png")
    await desk.get_by_label("Key or partition").fill("cart/9")
    await desk.keyboard.press("Enter")
    await expect(desk.locator("#found h3")).to_have_text(['Key "cart/9"'])
    bottom = await desk.locator("#members").evaluate("e => e.offsetTop + e.offsetHeight")
    upper_part = {"x": 0, "y": 0, "width": 1200, "height": bottom + 20}
    await desk.screenshot(path=pictures / "live-page.png", full_page=True, clip=upper_part)
    await shows_the_traffic(phone, pictures / "phone.png")
    assert await phone.evaluate("innerWidth") == 360
    await phone.route("**/live/events", lambda route: route.fulfill(status=403))
    await phone.reload()
    await expect(phone.locator("#refused")).to_be_visible()
    await expect(phone.locator("#figures")).to_be_hidden()
    await expect(member(phone, "m3")).to_be_visible()
    await phone.close()
    await silence_is_shown(desk, cluster)
    assert errors == []
