"""The live page's lookup agrees with `parti locate`, and with where each kind of worker runs."""

import asyncio
from urllib.parse import quote

import pytest
from playwright.async_api import expect

from parti import Outgoing
from tests.process.watching.viewer import GATEWAY, READABLE, Viewer, post
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

MARKUP = "<img src=x onerror=alert(1)> & <b>'\"</b>"
# What is typed, and the arguments of `parti locate` for each answer.
SEARCHES = {
    " two  words ": {'Key " two  words "': ("--key", " two  words ")},
    "Köln/café": {'Key "Köln/café"': ("--key", "Köln/café")},
    "cafe\u0301": {'Key "cafe\u0301"': ("--key", "cafe\u0301")},
    MARKUP: {f'Key "{MARKUP}"': ("--key", MARKUP)},
    "007": {"Partition 7": ("--partition", "7"), 'Key "007"': ("--key", "007")},
    "a%0Ab": {
        'Key "a%0Ab"': ("--key", "a%0Ab"),
        'Key "a\\nb" (percent-decoded, as in a URL)': ("--key", "a\nb"),
    },
}
KEY = "Zoë & <Köln> 7"


async def test_the_answers_equal_those_of_parti_locate(viewer: Viewer, pictures) -> None:
    page = viewer.page
    await page.set_viewport_size({"width": 320, "height": 640})
    await viewer.start(2, viewer.worker("messages"), partitions=16, tls=True)
    await expect(page.locator("#members td.n:nth-child(6)")).to_have_text(["8", "8"])
    await expect(page.locator("#summary")).to_contain_text(" 0 free, 0 on the move")
    await expect(page.locator("#controls")).to_be_hidden()  # the lookup works without them
    for _ in ("metrics", "readiness", "the field"):
        await page.keyboard.press("Tab")
    await expect(page.locator("#lookup-text")).to_be_focused()
    for text, wanted in SEARCHES.items():
        found = await viewer.look_up(text)
        assert list(found) == list(wanted)
        for title, arguments in wanted.items():
            row = await viewer.document("locate", *arguments)
            partition, owner, epoch = row["partition"], row["owner_name"], row["epoch"]
            why = found[title].pop("Why")
            assert list(found[title].values()) == [str(partition), owner, str(epoch), "none"]
            assert why.startswith(f"{owner} owns partition {partition} under epoch {epoch}")
        assert await page.evaluate(READABLE)
        assert await page.locator("#found img, #found b").count() == 0
        await expect(page.locator("#lookup-text")).to_be_focused()
    await page.screenshot(path=pictures / "lookup.png")
    found = await viewer.look_up("1042")
    assert "not in 0..15" in found["Partition 1042"]["Why"]
    assert found['Key "1042"']["Owner"] in ("m1", "m2")


async def looked_up(viewer: Viewer) -> int:
    return int((await viewer.look_up(KEY))[f'Key "{KEY}"']["Partition"])


async def test_a_message_and_an_item_are_found_where_they_run(viewer: Viewer) -> None:
    await viewer.start(1, viewer.worker("messages"), partitions=64)
    partition, note = await looked_up(viewer), viewer.folder / "item"
    client = await viewer.client()
    viewer.keep_doing(lambda: client.send_many([Outgoing(key=KEY)]))
    await busiest_key_is_in(viewer, partition)
    await viewer.parti("items", "add", "cameras", KEY)
    await eventually(lambda: note.exists() and note.read_text(), "the item")
    assert int(note.read_text()) == partition


async def busiest_key_is_in(viewer: Viewer, partition: int) -> None:
    """That list names the partition to which the router has sent the key, and its owner."""
    await expect(viewer.page.locator("#keys th")).to_contain_text(["Key", "Partition", "Owner"])
    cells = viewer.page.locator("#keys tr", has_text=KEY).locator("td")
    await expect(cells).to_contain_text([KEY, str(partition), "m1"])


async def test_an_entity_is_found_by_its_key_alone(viewer: Viewer) -> None:
    await viewer.start(1, viewer.worker("entities"), partitions=64)
    path = f"/v1/entities/Cart/put?key={quote(KEY)}"
    viewer.keep_doing(lambda: post(viewer.cluster.addresses("m1").http, path))
    await busiest_key_is_in(viewer, await looked_up(viewer))


@pytest.mark.parametrize("kind", ["gateway", "HTTP worker"])
async def test_a_key_from_a_url_is_found_where_the_server_gets_it(viewer: Viewer, kind) -> None:
    flags, http_path = (GATEWAY, "") if kind == "gateway" else ((), "/messages")
    await viewer.start(1, viewer.worker("server"), *flags, partitions=64, http_path=http_path)
    addresses, spelled = viewer.cluster.addresses("m1"), quote(KEY)
    where = (addresses.gateway, "/docs/") if flags else (addresses.http, "/v1/send?key=")
    served, found = await asyncio.gather(
        post(where[0], where[1] + spelled), viewer.look_up(spelled)
    )
    decoded = found[f'Key "{KEY}" (percent-decoded, as in a URL)']
    assert int(served) == int(decoded["Partition"]) == await looked_up(viewer)
