"""Events are deduplicated and rate-limited, and a rejected one fails nothing."""

import pytest

from parti_operator.kube.api import EVENT, Object
from parti_operator.names import EventReason
from parti_operator.plan.model.values import Event
from parti_operator.reconcile.events import EVENTS_MAX, REPEAT_MS, Recorder
from tests.parti_operator.defaults import particluster
from tests.parti_operator.memory_kube import MemoryKube
from tests.parti_operator.virtual_time import run_virtual

_SCALED = Event(EventReason.SCALED, "5 members")


class _Fixture:
    """A `Recorder` with a fake API server and an adjustable clock."""

    def __init__(self) -> None:
        self.kube = MemoryKube()
        self.clock_ms = 1_000_000
        self.dropped: list[str] = []
        self.recorder = Recorder(
            self.kube,
            instance="operator-0",
            clock_ms=lambda: self.clock_ms,
            wall_ms=lambda: 1_790_000_000_123,
            dropped=self.dropped.append,
        )
        self.resource = {**particluster(), "metadata": {**particluster()["metadata"]}}
        self.resource["metadata"]["resourceVersion"] = "17"

    def record(self, *events: Event, resource: Object | None = None) -> None:
        run_virtual(self.recorder.record(resource or self.resource, events))

    def written(self) -> list[Object]:
        return list(self.kube.all(EVENT))


def test_an_event_has_its_object_reason_and_time() -> None:
    fixture = _Fixture()
    fixture.record(Event(EventReason.DRAIN_STALLED, "orders-4 owns 3", warning=True))
    [event] = fixture.written()
    assert event["involvedObject"] == {
        "apiVersion": "parti.dev/v1alpha1",
        "kind": "PartiCluster",
        "name": "orders",
        "namespace": "shop",
        "uid": fixture.resource["metadata"]["uid"],
        "resourceVersion": "17",
    }
    assert (event["type"], event["reason"], event["message"]) == (
        "Warning",
        "DrainStalled",
        "orders-4 owns 3",
    )
    assert event["firstTimestamp"] == event["lastTimestamp"] == "2026-09-21T14:13:20Z"
    assert event["metadata"]["namespace"] == "shop"
    assert event["reportingInstance"] == "operator-0"


def test_a_repeated_event_is_written_once_per_interval() -> None:
    fixture = _Fixture()
    for _ in range(5):
        fixture.record(_SCALED)
    assert len(fixture.written()) == 1
    assert fixture.dropped == ["repeated"] * 4
    fixture.clock_ms += REPEAT_MS
    fixture.record(_SCALED)
    assert len(fixture.written()) == 2


def test_another_message_or_cluster_is_another_event() -> None:
    fixture = _Fixture()
    other = particluster(name="other", uid="another")
    other["metadata"]["resourceVersion"] = "18"
    fixture.record(_SCALED, Event(EventReason.SCALED, "6 members"))
    fixture.record(_SCALED, resource=other)
    assert len(fixture.written()) == 3


def test_events_are_limited_per_cluster() -> None:
    fixture = _Fixture()
    for number in range(EVENTS_MAX + 5):
        fixture.record(Event(EventReason.SCALED, str(number)))
    assert len(fixture.written()) == EVENTS_MAX
    assert fixture.dropped == ["too many"] * 5
    fixture.clock_ms += REPEAT_MS
    fixture.record(_SCALED)
    assert len(fixture.written()) == EVENTS_MAX + 1


@pytest.mark.parametrize("warning", [False, True])
def test_warnings_and_normal_events_have_separate_limits(warning) -> None:
    fixture = _Fixture()
    for number in range(EVENTS_MAX + 1):
        fixture.record(Event(EventReason.SCALED, str(number), warning=warning))
    fixture.record(Event(EventReason.SCALED, "of the other type", warning=not warning))
    assert fixture.dropped == ["too many"]
    assert "of the other type" in [event["message"] for event in fixture.written()]


def test_a_rejected_event_is_dropped_and_later_ones_are_written() -> None:
    fixture = _Fixture()
    fixture.kube.fail("create", "events", 403)
    fixture.record(_SCALED, Event(EventReason.ROLL_STARTED, "x"))
    assert [event["reason"] for event in fixture.written()] == ["RollStarted"]
    assert fixture.dropped == ["refused"]


def test_a_long_message_is_truncated() -> None:
    fixture = _Fixture()
    fixture.record(Event(EventReason.INVALID_SPEC, "x" * 5_000))
    assert len(fixture.written()[0]["message"]) <= 1_024
