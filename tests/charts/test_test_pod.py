"""The pod of `helm test` waits for the operator, since `helm template` starts both at once."""

import io
import sys
import time
import urllib.request
from email.message import Message
from urllib.error import HTTPError, URLError

import pytest

from tests.charts import chart


def run_script(monkeypatch: pytest.MonkeyPatch, failures: list[Exception]) -> float:
    """Run the pod's script in virtual time against these failures; return the seconds it took."""
    pod = chart.one(chart.rendered({}), "Pod")["spec"]
    script, url = pod["containers"][0]["args"]
    slept = [0.0]

    def urlopen(_url: str, timeout: float) -> io.BytesIO:
        assert sum(slept) + timeout < pod["activeDeadlineSeconds"]
        if failures:
            raise failures.pop(0)
        return io.BytesIO(b"ready")

    with monkeypatch.context() as patched:
        patched.setattr(sys, "argv", ["-c", url])
        patched.setattr(urllib.request, "urlopen", urlopen)
        patched.setattr(time, "sleep", slept.append)
        patched.setattr(time, "monotonic", lambda: sum(slept))
        exec(script, {})
    return sum(slept)


def test_the_pod_succeeds_once_the_operator_is_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    unready = HTTPError("", 503, "not ready", Message(), io.BytesIO())
    unready.close()  # newer Pythons warn of an open one
    failures = [URLError("connection refused")] * 50 + [TimeoutError(), unready]
    assert run_script(monkeypatch, failures) > 60
    assert failures == []


def test_the_pod_fails_with_the_cause_before_its_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(SystemExit, match="connection refused"):
        run_script(monkeypatch, [URLError("connection refused")] * 1_000)


def test_the_pod_is_admitted_and_placed_like_the_operator() -> None:
    nodes = {"preferredDuringSchedulingIgnoredDuringExecution": []}
    values = {
        "resources": {"limits": {"cpu": "1"}},
        "priorityClassName": "high",
        "podLabels": {"team": "shop"},
        "affinity": {"nodeAffinity": nodes, "podAntiAffinity": nodes},
    }
    pod = chart.one(chart.rendered(values), "Pod")
    spec = pod["spec"]
    assert (spec["priorityClassName"], spec["affinity"]) == ("high", {"nodeAffinity": nodes})
    assert spec["containers"][0]["resources"]["limits"]["cpu"] == "1"
    assert pod["metadata"]["labels"]["team"] == "shop"
