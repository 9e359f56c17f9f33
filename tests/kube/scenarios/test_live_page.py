"""The live page of a cluster with TLS opens in Chromium through `kubectl port-forward`.

The command is the manual's, except that it takes a free local port.
"""

import json
import re

import pytest
from playwright.sync_api import Page, expect, sync_playwright

from tests.kube.scenarios.encryption import encrypted, mode
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.objects import NAME, SIDECAR
from tests.manual.pages import DOCS, written
from tests.programs import program

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.external, pytest.mark.timeout(600)]

WAIT_MS = 60_000
ONLY_LOOPBACK = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost"
KEY = "Zoë & <b>Köln</b> 7"


def test_the_page_opens_through_a_forwarded_port_and_finds_a_key(harness: Harness) -> None:
    chromium, manual = program("chromium"), written(DOCS / "run" / "monitoring.md")
    ((ordinal, port),) = re.findall(r"\$ kubectl port-forward pod/demo-(\d+) (\d+)", manual)
    assert f"`http://localhost:{port}/`" in manual
    pod = f"{NAME}-{ordinal}"
    harness.apply()
    harness.wait_whole()
    harness.wait("encryption", lambda: encrypted(harness) == ("True", "Encrypted"))
    assert mode(harness) == "require"
    command = ("parti", "locate", "--key", KEY, "--output=json")
    located = json.loads(harness.kubectl.exec(pod, *command, container=SIDECAR))
    with sync_playwright() as driver:
        page = driver.chromium.launch(executable_path=chromium, args=[ONLY_LOOPBACK]).new_page()
        page.set_default_timeout(WAIT_MS)
        expect.set_options(timeout=WAIT_MS)
        with harness.kubectl.port_forward(f"pod/{pod}", int(port)) as local:
            page.goto(f"http://localhost:{local}/")
            shows_the_cluster(page, [f"{NAME}-{each}" for each in range(3)])
            finds(page, located)
        expect(page.locator("#status")).to_have_text("disconnected")
        expect(page.locator("#age")).to_contain_text("s old")


def shows_the_cluster(page: Page, members: list[str]) -> None:
    """The figures of the other members have come over TLS, and the controls are off."""
    expect(page.locator("#status")).to_have_text("live")
    expect(page.locator("#members td:first-child")).to_have_text(members)
    expect(page.locator("#members .badge")).to_have_text(["ready"] * len(members))
    expect(page.locator("#state")).to_have_text("ready")
    expect(page.locator("#problems")).to_be_hidden()
    expect(page.locator("#figures dd").first).to_have_text(re.compile("[1-9]"))
    expect(page.locator("#off")).to_be_visible()
    expect(page.locator("#controls")).to_be_hidden()


def finds(page: Page, located: dict[str, object]) -> None:
    partition, owner, epoch = (str(located[name]) for name in ("partition", "owner_name", "epoch"))
    page.get_by_label("Key or partition").fill(KEY)
    page.keyboard.press("Enter")
    expect(page.locator("#found h3")).to_have_text([f'Key "{KEY}"'])
    expect(page.locator("#found dd")).to_have_text([partition, owner, epoch, "none"])
    expect(page.locator("#found p")).to_contain_text(f"{owner} owns partition {partition}")
