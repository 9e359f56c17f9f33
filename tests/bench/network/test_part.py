"""The part `network` runs, at a size that only shows that it still works."""

import json
from collections import Counter
from contextlib import ExitStack

import pytest

from tests.bench.message_path import routed_cluster
from tests.bench.nats_peer import nats_server
from tests.bench.network import part
from tests.bench.network.links import BypassError
from tests.bench.parts import PARTS
from tests.bench.report import Report
from tests.bench.rounds import Plan

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(400)]


def test_a_short_run_reports_every_way_and_link(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(part, "ROUND_TRIPS_MS", (0.0, 1.0))
    PARTS["network"](Plan(1, 0.1), report := Report())
    written = json.loads(json.dumps(report.as_dict()))
    loopback, apart = written["network"]
    assert not loopback["links_ms"]
    links = Counter(name.partition(":")[0] for name in apart["links_ms"])
    assert [links[name] for name in (*part.OURS, *part.PEERS)] == [1, 1, 2, 1, 2]
    assert len(written["ratios"]) == 24, "two ways by three peers, two loads and two round trips"
    for name in (*links, *apart["links_ms"]):
        assert f"\n| {name} | " in report.text()


def test_a_responder_that_dials_past_its_link_fails_the_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        part,
        "nats_server",
        lambda command, count, route: nats_server(command, count, lambda url: route(url) and url),
    )
    with ExitStack() as stack, pytest.raises(BypassError, match="responder to server"):
        part.Way(stack, part.NATS, 0).run("0.1 ms", part.SINGLE, 0.1).measure()


def test_an_owner_that_advertises_its_own_port_fails_the_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(part, "routed_cluster", lambda worker, **_: routed_cluster(worker))
    with ExitStack() as stack, pytest.raises(BypassError, match="sidecar to sidecar"):
        part.Way(stack, part.GO, 0).run("0.1 ms", part.SINGLE, 0.1).measure()
