"""A real cluster, with its live page in Chromium and its commands."""

import asyncio
import json
import sys
import urllib.error
import urllib.request
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from playwright.async_api import Locator, Page, expect

from parti import Client, Outgoing
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.gateway import gateway_flags
from parti_cli.dev.launching import OWN_PROGRAM
from tests.process.watching import switched_worker
from tests.support.waiting import eventually

PARTITIONS = 6
# On a busy machine, the default times would end leases, which the page would show.
PATIENT = ("--election-ms", "1500", "--lease-ttl-ms", "5000")
GATEWAY = (*gateway_flags(["/docs/{key}"]), "--gateway-no-stale-state")
# Nothing has to be scrolled sideways, and no text is too small.
READABLE = """() => ![...document.querySelectorAll('html, dd, section, section > div, th, td, p')]
  .some(each => each.scrollWidth > each.clientWidth + 1
    || parseFloat(getComputedStyle(each).fontSize) < 12)"""
NEXT_EVENT = """ids => new Promise(done => document.addEventListener(
  'live', () => done(ids.map(id => document.getElementById(id).textContent)), {once: true}))"""
_APP_COMMANDS = ("entities", "feeds", "items", "locate")


@dataclass
class Viewer:
    """What an operator sees and does, through the member m1."""

    cluster: DevCluster
    page: Page
    folder: Path
    stack: AsyncExitStack

    def worker(self, mode: str) -> list[str]:
        return [sys.executable, switched_worker.__file__, mode, str(self.folder)]

    async def start(self, members: int, worker: Sequence[str], *flags: str, **options: Any) -> None:
        """Start the cluster, and open the page once it is healthy."""
        options = {"partitions": PARTITIONS, "sidecar_arguments": [*PATIENT, *flags]} | options
        await asyncio.to_thread(self.cluster.up, members, worker=worker, **options)
        await self.open("m1")
        await expect(self.page.locator("#members .badge")).to_have_text(["ready"] * members)
        await expect(self.page.locator("#summary")).to_contain_text(" 0 free, 0 on the move")

    async def open(self, member: str) -> None:
        await self.page.goto(f"http://{self.cluster.addresses(member).http}/")

    def switch_on(self, name: str) -> None:
        (self.folder / name).touch()

    def row(self, member: str) -> Locator:
        return self.page.locator("#members tbody tr", has_text=member)

    async def next_event(self, *ids: str) -> list[str]:
        """Wait for an event, and return the texts of these elements at that moment."""
        return await self.page.evaluate(NEXT_EVENT, list(ids))

    async def parti(self, *arguments: str) -> str:
        """Run a command that must succeed; return its output, followed by its notes."""
        return "".join(await self._run(arguments))

    async def document(self, *arguments: str) -> Any:
        return json.loads((await self._run((*arguments, "-o", "json")))[0])

    async def _run(self, arguments: Sequence[str]) -> list[str]:
        addresses = self.cluster.addresses("m1")
        address = addresses.app if arguments[0] in _APP_COMMANDS else addresses.admin
        command = (*OWN_PROGRAM, "parti_cli.main", *arguments, "--addr", address)
        pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.PIPE}
        process = await asyncio.create_subprocess_exec(*command, **pipes)
        outputs = [each.decode() for each in await process.communicate()]
        assert process.returncode == 0, outputs
        return outputs

    async def give_key(self, key: str, member: str) -> None:
        """Move a key's partition to a member, and wait until it is there."""
        partition = (await self.document("locate", "--key", key))["partition"]
        await self.parti("move", str(partition), member)
        owner = self.cluster.status(member).member_id
        await eventually(
            lambda: self.cluster.partitions("m1")[partition].owner == owner, "the move"
        )

    async def shown_after(self, seconds: float, *ids: str) -> list[str]:
        """Return the texts of these elements at the first event after so many seconds."""
        await asyncio.sleep(seconds)
        return await self.next_event(*ids)

    async def client(self, member: str = "m1") -> Client:
        return await self.stack.enter_async_context(Client(self.cluster.addresses(member).app))

    def keep_doing(self, step: Callable[[], Awaitable[object]]) -> asyncio.Task[None]:
        """Repeat a step ten times a second, until the test ends or the task is cancelled."""

        async def repeat() -> None:
            while True:
                await step()
                await asyncio.sleep(0.1)  # its pace

        task = asyncio.create_task(repeat())
        self.stack.callback(lambda: task.cancelled() or task.result())  # raises a step's error
        self.stack.push_async_callback(asyncio.wait, [task])
        self.stack.callback(task.cancel)
        return task

    async def keep_sending(self, through: str = "m1") -> None:
        """Keep sending to every partition."""
        client = await self.client(through)
        messages = [Outgoing(partition=each) for each in range(PARTITIONS)]
        self.keep_doing(lambda: client.send_many(messages, timeout=30))

    async def look_up(self, text: str) -> dict[str, dict[str, str]]:
        """Search by keyboard. Return each answer's facts and its "Why", by its title."""
        field = self.page.get_by_role("textbox", name="Key or partition")
        await field.fill(text)
        await field.press("Enter")
        await expect(self.page.locator("#found article").first).to_be_visible()
        return await self.page.evaluate(_ANSWERS)

    async def press(self, button: str) -> None:
        """Use a control by keyboard, and confirm."""
        self.page.once("dialog", lambda dialog: dialog.accept())
        await expect(self.page.get_by_role("button", name=button)).to_be_enabled()
        await self.page.get_by_role("button", name=button).press("Enter")


_ANSWERS = """Object.fromEntries([...document.querySelectorAll('#found article')].map(one => [
  one.querySelector('h3').textContent,
  Object.fromEntries([
    ...[...one.querySelectorAll('dt')].map(dt => [dt.textContent, dt.nextSibling.textContent]),
    ['Why', one.querySelector('p').textContent],
  ]),
]))"""


async def post(address: str, path: str) -> bytes:
    """Return the body of the response to an empty POST, whatever its status."""

    def ask() -> bytes:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            response = opener.open(f"http://{address}{path}", b"", timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.read()

    return await asyncio.to_thread(ask)
