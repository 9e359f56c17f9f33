"""Keys, values and error texts are shown as text, on a terminal and on the live page."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import pty
import re
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from playwright.async_api import Browser, expect

import parti
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.launching import OWN_PROGRAM, application_environment
from parti_common.formats.checkpoints import Checkpoint, Slot
from parti_common.formats.entity_calls import REPAIRS_VARIABLE
from parti_common.text.escapes import visible, visible_json
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

TEXT = "a:id:7 [b]<i>x\ny\x1b]0;t\x07\x9b\u202ez"
SHOWN = r"a:id:7 [b]<i>x\ny\x1b]0;t\x07\x9b\u202ez"
IN_JSON = r"a:id:7 [b]<i>x\ny\u001b]0;t\u0007\u009b\u202ez"
STYLE = re.compile(r"\x1b\[[01]m")  # the bold titles of a table
PARTI = (*OWN_PROGRAM, "parti_cli.main")
PLUGIN = (sys.executable, "-P", "-c", "from parti_cli.plugin import main; main()")


class Note(parti.Entity):
    text: str = ""
    lines: parti.Log[str]

    async def write(self, text: str) -> str:
        self.text = text
        self.lines.append(text)
        self.remind(Note.fail, after=0, name=TEXT)
        return text

    async def fail(self) -> None:
        raise ValueError(TEXT)

    async def refuse(self) -> None:
        raise parti.EntityError(TEXT)

    async def clear(self) -> None:
        self.text = "cleared"


async def handle(message: parti.Message) -> bytes:
    if message.payload == b"fail":
        raise ValueError(TEXT)
    return message.payload


async def load(partition: int, _epoch: int) -> None:
    if partition == 1:
        raise ValueError(TEXT)


class Terminal:
    """Runs commands whose output and errors go to a pseudo-terminal."""

    def __init__(self, cluster: DevCluster, program: tuple[str, ...] = PARTI) -> None:
        self._program = program
        settings = {"COLUMNS": "300", "PYTHONIOENCODING": "utf-8", "TERM": "xterm"}
        settings["PARTI_DEV_DIR"] = str(cluster.files.directory)
        self._environment = os.environ | application_environment(cluster.member("m1")) | settings

    async def shows(self, wanted: str, *arguments: str) -> None:
        """Repeat a command until it prints the text; it must never print a control character."""

        async def printed() -> bool:
            output = await asyncio.to_thread(self._run, wanted, arguments)
            assert STYLE.sub("", output).replace("\r\n", "").isprintable(), ascii(output)
            print(arguments, output)  # noqa: T201 - pytest shows it after a failure
            return wanted in output

        await eventually(printed, f"{arguments!a} prints {wanted}")

    def _run(self, wanted: str, arguments: tuple[str, ...]) -> str:
        reader, terminal = pty.openpty()
        command, output = [*self._program, *arguments], b""
        streams = {"stdin": subprocess.DEVNULL, "stdout": terminal, "stderr": terminal}
        with subprocess.Popen(command, env=self._environment, **streams) as process:
            os.close(terminal)
            with contextlib.suppress(OSError):  # how Linux reports the end
                while piece := os.read(reader, 1 << 16):
                    output += piece
                    if "watch" in arguments and wanted.encode() in output:
                        process.kill()
        os.close(reader)
        return output.decode()


@pytest.fixture
async def cluster(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> AsyncIterator[DevCluster]:
    caplog.set_level("CRITICAL", "parti")
    with DevCluster(tmp_path / "cluster") as made:
        settings = ["--lease-ttl-ms", "15000"]
        await asyncio.to_thread(made.up, 1, partitions=2, sidecar_arguments=settings)
        yield made


async def keep_sending(client: parti.Client) -> None:
    while True:
        await client.send_many([parti.Outgoing(key=TEXT)], timeout=0.1)
        await asyncio.sleep(0.05)  # its pace


async def test_messages_values_and_errors_are_shown_as_text(cluster: DevCluster) -> None:
    shows, address = Terminal(cluster).shows, cluster.addresses("m1").app
    checkpoint = Checkpoint(1, error=TEXT).encoded().decode()
    async with parti.Worker(handle, address, on_assigned=load), parti.Client(address) as client:
        await shows("revision", "kv", "put", f"k/{TEXT}", TEXT)
        await shows("revision", "kv", "put", Slot("orders", 2, 0).key, checkpoint)
        await shows("added", "items", "add", "set", "item", "--data", json.dumps({"a": TEXT}))
        with cluster.files.log("m1", "worker").open("a") as log:
            log.write(TEXT.replace("\n", "") + "\n")
        sending = asyncio.create_task(keep_sending(client))
        for wanted, *arguments in (
            (f"k/{SHOWN}", "kv", "list", "k/"),
            (f"k/{SHOWN} = {SHOWN}", "kv", "watch", "k/", "--after", "0"),
            (SHOWN.replace("\\n", "\r\n"), "kv", "get", f"k/{TEXT}"),  # a value keeps its lines
            (IN_JSON, "kv", "get", f"k/{TEXT}", "-o", "json"),
            (f"there is no key {SHOWN}", "kv", "delete", TEXT),
            (f"k/{SHOWN} is at revision", "kv", "cas", f"k/{TEXT}", "new", "--expect", "0"),
            (SHOWN, "send", "--partition", "0", TEXT),
            (SHOWN, "send", "--partition", "0", "--stream", TEXT),
            (SHOWN, "send", "--partition", "0", "fail"),
            (SHOWN, "members"),
            (SHOWN, "explain", "1"),
            (SHOWN, "top"),
            (SHOWN, "feeds", "list"),
            (IN_JSON, "items", "list", "set"),
            (IN_JSON, "items", "explain", "set", "item"),
            (SHOWN.replace("\\n", ""), "dev", "logs", "m1", "--part", "worker"),
        ):
            await shows(wanted, *arguments)
        async with client.lock(TEXT):
            await shows(f"the lock {SHOWN}", "lock", "--no-wait", TEXT, "--", "true")
        sending.cancel()
        await asyncio.wait([sending])


async def test_an_error_text_in_the_status_of_a_particluster_is_shown_as_text(
    cluster: DevCluster, tmp_path: Path, monkeypatch
) -> None:
    status = {"conditions": [{"type": "Degraded", "status": "True", "message": TEXT}]}
    answer = json.dumps({"metadata": {"namespace": "shop"}, "status": status})
    kubectl = tmp_path / "kubectl"
    kubectl.write_text(f"#!/bin/sh\nprintf %s '{answer}'\n")
    kubectl.chmod(0o755)
    with monkeypatch.context() as patch:
        patch.setenv("PATH", str(tmp_path))
        terminal = Terminal(cluster, PLUGIN)
    await terminal.shows(SHOWN, "status", "orders")


async def test_entities_are_shown_as_text_and_a_click_acts_on_the_exact_key(
    cluster: DevCluster, browser: Browser, tmp_path: Path, pictures: Path, monkeypatch
) -> None:
    monkeypatch.setenv(REPAIRS_VARIABLE, "true")
    shows, addresses = Terminal(cluster).shows, cluster.addresses("m1")
    async with parti.EntityWorker(Note, store=tmp_path / "notes.db", address=addresses.app):
        for wanted, *arguments in (
            (IN_JSON, "call", "Note", TEXT, "write", TEXT),
            (SHOWN, "call", "Note", TEXT, "fail"),
            (IN_JSON, "call", "Note", TEXT, "refuse"),
            (SHOWN, "list", "Note"),
            (IN_JSON, "show", "Note", TEXT),
            (IN_JSON, "log", "Note", TEXT, "lines"),
            (f"ValueError: {SHOWN}", "reminders", "Note"),
            (f"{SHOWN} is due now", "run-reminder", "Note", TEXT, TEXT),
        ):
            await shows(wanted, "entities", *arguments)

        page = await browser.new_page(viewport={"width": 1200, "height": 800})
        asked: list[str] = []
        page.on("dialog", lambda dialog: asked.append(dialog.message) or dialog.accept())
        await page.goto(f"http://{addresses.http}/")
        answer = page.locator("#entity-answer")

        async def press(button: str, wanted: str) -> None:
            await page.get_by_role("button", name=button, exact=True).press("Enter")
            await expect(answer).to_contain_text(wanted)

        await expect(page.locator("#entities")).to_be_visible()
        await press("List", SHOWN)
        await answer.get_by_role("link").press("Enter")
        await expect(answer).to_contain_text(IN_JSON)
        await expect(page.locator("#entity-key")).to_have_value(SHOWN)
        await expect(page.locator("#keys td.key")).to_contain_text([SHOWN])
        await press("Reminders", f"ValueError: {SHOWN}")
        await page.locator("#entity-method").select_option("fail")
        await press("Call", SHOWN)
        await page.screenshot(path=pictures / "users-text.png", full_page=True)
        await page.locator("#entity-method").select_option("clear")
        await press("Call", "null")
        assert asked[-1] == f"Call Note.clear of {SHOWN}?"
        await shows("cleared", "entities", "show", "Note", TEXT)
        await page.locator("#entity-key").fill("another")
        await press("Show", "No saved state")
        assert await page.locator("i").count() == 0
        await shows(f"{SHOWN} is cancelled", "entities", "cancel-reminder", "Note", TEXT, TEXT)
        await shows(f"{SHOWN} is deleted", "entities", "delete", "Note", TEXT)

        # Python and the browser may know different versions of Unicode, so use old characters.
        codes = [*range(0x250), *range(0x2000, 0x2065), 0x3000, 0xFEFF, 0x1F600, 0xE0041]
        text = "".join(map(chr, codes))
        document = json.dumps([text], indent=2, ensure_ascii=False)
        escape = "async ([name, text]) => (await import('./live/escapes.js'))[name](text)"
        assert await page.evaluate(escape, ["visible", text]) == visible(text)
        assert await page.evaluate(escape, ["visibleJson", document]) == visible_json(document)
