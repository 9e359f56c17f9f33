"""kopf is configured only to watch. `tests/kube` tests the watches against a real API server."""

import asyncio

import kopf
import pytest

from parti_operator.kube.api import NODE, PARTI_CLUSTER, SERVICE, STATEFUL_SET, Kind
from parti_operator.kube.cache import Cache
from parti_operator.kube.watches import Watches
from parti_operator.names import CLUSTER_LABEL

_KINDS = (PARTI_CLUSTER, STATEFUL_SET, SERVICE, NODE)


def _watches(*namespaces: str, **environ: str) -> Watches:
    return Watches(
        Cache(lambda _: None),
        kinds=_KINDS,
        namespaces=namespaces,
        on_event=lambda _: None,
        environ=environ,
    )


async def test_only_events_are_handled() -> None:
    """Any other handler would make kopf write annotations or finalizers."""
    registry = _watches("shop")._registry()
    assert len(registry._watching.get_all_handlers()) == len(_KINDS)
    for others in (registry._changing, registry._spawning, registry._indexing, registry._webhooks):
        assert list(others.get_all_handlers()) == []


async def test_kopf_posts_no_events_and_scans_no_resources() -> None:
    settings = _watches("shop")._settings()
    assert not settings.posting.enabled
    assert settings.scanning.disabled
    assert settings.process.ultimate_exiting_timeout is None  # the timeout would send SIGKILL


def _resource(kind: Kind) -> kopf.Resource:
    return kopf.Resource(group=kind.group, version=kind.version, plural=kind.plural)


@pytest.mark.parametrize(
    ("kind", "selectors"),
    [
        (STATEFUL_SET, [CLUSTER_LABEL]),
        (SERVICE, [CLUSTER_LABEL]),
        (PARTI_CLUSTER, []),
        (NODE, []),
    ],
)
async def test_only_the_clusters_own_objects_are_watched(kind: Kind, selectors: list[str]) -> None:
    settings = _watches("shop")._settings()
    assert list(settings.watching.label_selectors.collect(_resource(kind))) == selectors


async def test_watches_are_counted_by_kind_and_namespace() -> None:
    assert _watches()._expected() == 4
    assert _watches("a", "b")._expected() == 7
    watches = _watches("a", "b")
    assert watches.dead_watches() == 7

    async def forever() -> None:
        await asyncio.sleep(1_000)

    tasks = [asyncio.create_task(forever(), name=f"watcher for x@{n}") for n in range(7)]
    assert watches.dead_watches() == 0
    tasks[0].cancel()
    await asyncio.wait([tasks[0]])
    assert watches.dead_watches() == 1
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def test_stop_ends_a_watch_that_kopf_has_left_running() -> None:
    task = asyncio.create_task(asyncio.Event().wait(), name="watcher for nodes")
    await _watches().stop()
    assert task.cancelled()
