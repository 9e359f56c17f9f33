"""A kubelet's readiness probe waits briefly for a member that is starting."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from parti_server.http.exchange import HttpRequest
from parti_sidecar.http_api.pages import FIRST_READY_WAIT_S, sidecar_routes
from tests.parti_operator.virtual_time import run_virtual

KUBELET = "kube-probe/1.34"


def probed(agent, ready_s, probes_s):
    """Return the status and the duration of probes of a member that is ready between two times."""

    async def main():
        now_s = asyncio.get_running_loop().time
        began_s = now_s()

        def missing():
            return () if ready_s[0] <= now_s() - began_s < ready_s[1] else ("no session",)

        view = SimpleNamespace(ready_missing=missing, start_missing=tuple, health_missing=tuple)
        probe, answers = sidecar_routes(view, None)["/readyz"]["GET"], []
        for at_s in probes_s:
            await asyncio.sleep(began_s + at_s - now_s())
            answer = await probe(HttpRequest("GET", "/readyz", "", {"user-agent": agent}))
            answers.append((answer.status, pytest.approx(now_s() - began_s - at_s, abs=0.06)))
        return answers

    return run_virtual(main())


def test_a_kubelet_learns_of_the_first_readiness_at_once_and_later_waits_no_more():
    assert probed(KUBELET, (3.5, 5), [0, 3, 6]) == [(503, FIRST_READY_WAIT_S), (200, 0.5), (503, 0)]


def test_other_clients_do_not_wait():
    assert probed("curl/8", (0.5, 5), [0, 1]) == [(503, 0), (200, 0)]
