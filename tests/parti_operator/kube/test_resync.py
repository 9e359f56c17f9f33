"""Resyncs correct the cache and detect dead watches."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable

import pytest

from parti_operator import names
from parti_operator.kube.api import (
    NODE,
    PARTI_CLUSTER,
    POD_MONITOR,
    SERVICE,
    KubeError,
    Object,
)
from parti_operator.kube.cache import Cache, ClusterKey
from parti_operator.kube.resync import (
    FIRST_RETRY_MS,
    RETURN_EVERY_MS,
    RETURN_MS,
    KindInstalledError,
    NamespaceReturnedError,
    Resync,
    SilentWatchError,
)
from tests.parti_operator.defaults import particluster
from tests.parti_operator.memory_kube import Call, MemoryKube
from tests.parti_operator.virtual_time import now_ms, run_virtual

ORDERS = ClusterKey("shop", "orders")


class _Fixture:
    """A fake API server, a `Resync`, and a cache that receives no watch events by itself."""

    def __init__(self, *namespaces: str) -> None:
        self.kube = MemoryKube()
        self.news: list[ClusterKey] = []
        self.cache = Cache(self.news.append)
        self.missed: Counter[str] = Counter()
        self.resync = Resync(
            self.kube,
            self.cache,
            kinds=(PARTI_CLUSTER, SERVICE, NODE),
            optional=(POD_MONITOR,),
            namespaces=namespaces,
            missed=self._count,
        )

    def _count(self, plural: str, number: int) -> None:
        self.missed[plural] += number

    def services(self) -> list[str]:
        found = self.cache.of_cluster(ORDERS, SERVICE)
        return [service["metadata"]["name"] for service in found]


def _service(name: str, namespace: str = "shop", **labels: str) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": name,
            "namespace": namespace,
            "labels": labels or {names.CLUSTER_LABEL: "orders"},
        },
        "spec": {},
    }


def _play(fixture: _Fixture, script: Callable[[], Awaitable[None]]) -> None:
    async def main() -> None:
        await script()

    run_virtual(main())


def test_the_first_resync_fills_the_cache() -> None:
    fixture = _Fixture()
    fixture.kube.put(particluster())
    fixture.kube.put(_service("a"))
    fixture.kube.put(_service("foreign", app="x"))

    async def script() -> None:
        assert fixture.resync.last_s is None
        await fixture.resync.first()
        assert list(fixture.cache.clusters()) == [ORDERS]
        assert fixture.services() == ["a"]
        assert fixture.resync.last_s is not None

    _play(fixture, script)


def test_the_first_resync_retries_until_the_api_answers() -> None:
    fixture = _Fixture()
    fixture.kube.unknown_kinds.add(PARTI_CLUSTER.plural)  # the CRD is not there yet

    async def script() -> None:
        first = asyncio.create_task(fixture.resync.first())
        await asyncio.sleep(60)
        assert not first.done()
        assert fixture.kube.calls["list", PARTI_CLUSTER.plural] <= 60_000 // FIRST_RETRY_MS + 1
        fixture.kube.unknown_kinds.clear()
        await asyncio.wait_for(first, FIRST_RETRY_MS / 1000)

    _play(fixture, script)


def test_later_resyncs_detect_and_count_missed_deletions() -> None:
    fixture = _Fixture()
    for name in ("a", "b"):
        fixture.kube.put(_service(name))

    async def script() -> None:
        await fixture.resync.once()
        fixture.news.clear()
        assert fixture.missed == {}
        fixture.kube.remove(SERVICE, "shop", "a")
        await fixture.resync.once()
        assert fixture.services() == ["b"]
        assert fixture.news == [ORDERS]
        assert fixture.missed == {"services": 1}

    _play(fixture, script)


def test_only_watched_namespaces_are_listed() -> None:
    fixture = _Fixture("shop", "bank")
    for namespace in ("shop", "bank", "zoo"):
        fixture.kube.put(_service("a", namespace))

    async def script() -> None:
        await fixture.resync.once()
        assert fixture.cache.count(SERVICE) == 2
        fixture.kube.remove(SERVICE, "bank", "a")
        await fixture.resync.once()
        assert fixture.services() == ["a"]
        assert fixture.cache.count(SERVICE) == 1

    _play(fixture, script)


def test_a_namespace_that_was_deleted_does_not_stop_the_others() -> None:
    """The namespace's Role is deleted with it, so listing there is forbidden."""
    fixture = _Fixture("bank", "shop")
    fixture.kube.put(particluster())
    forbidden = {"bank", "shop"}

    def refuse(call: Call) -> None:
        if call.namespace in forbidden:
            raise KubeError(403, "Forbidden", "cannot list")

    async def script() -> None:
        fixture.kube.rules.append(refuse)
        first = asyncio.create_task(fixture.resync.first())
        await asyncio.sleep(60)
        assert not first.done(), "nothing can be read: that is no deleted namespace"
        forbidden.remove("shop")
        await asyncio.wait_for(first, FIRST_RETRY_MS / 1000)
        assert list(fixture.cache.clusters()) == [ORDERS]
        assert fixture.resync.namespaces == ("shop",)
        running = asyncio.create_task(fixture.resync.run(600_000))
        await asyncio.sleep(3_000)
        assert not running.done()
        forbidden.clear()
        with pytest.raises(NamespaceReturnedError, match="bank"):
            await asyncio.wait_for(running, 601)

    _play(fixture, script)


def test_a_forbidden_optional_kind_counts_as_not_installed() -> None:
    """A namespace admin cannot grant the operator access to PodMonitors."""
    fixture = _Fixture()
    fixture.kube.unknown_kinds.clear()
    fixture.kube.fail("list", "podmonitors", 403)
    run_virtual(fixture.resync.first())
    assert fixture.resync.known_optional == frozenset()


def test_an_optional_kind_is_detected_when_it_is_installed_later() -> None:
    fixture = _Fixture()

    async def script() -> None:
        await fixture.resync.once()
        assert fixture.resync.known_optional == frozenset()
        fixture.kube.unknown_kinds.clear()
        await fixture.resync.once()
        assert fixture.resync.known_optional == {"PodMonitor"}

    _play(fixture, script)


@pytest.mark.parametrize("status", [403, 404])
@pytest.mark.parametrize("is_watched", [True, False])
def test_an_optional_kind_that_appears_needs_a_restart_unless_it_is_watched(is_watched, status):
    fixture = _Fixture()
    fixture.kube.unknown_kinds.clear()

    def refuse(call: Call) -> None:
        if call.kind == POD_MONITOR:
            raise KubeError(status, "Injected", "x")

    async def script() -> None:
        fixture.kube.rules[:] = [] if is_watched else [refuse]
        await fixture.resync.first()
        running = asyncio.create_task(fixture.resync.run(600_000))
        for rules in ([refuse], []):
            assert not running.done()
            fixture.kube.rules[:] = rules
            await asyncio.sleep(601)
        if is_watched:
            assert running.cancel()
        else:
            with pytest.raises(KindInstalledError, match="PodMonitor"):
                running.result()

    _play(fixture, script)


def test_a_failed_resync_is_retried_at_the_next_interval() -> None:
    fixture = _Fixture()
    failing = True

    def fail(call: Call) -> None:
        if failing and call.kind == SERVICE:
            raise KubeError(500, "Injected", "x")

    async def script() -> None:
        nonlocal failing
        fixture.kube.rules.append(fail)
        running = asyncio.create_task(fixture.resync.run(600_000))
        await asyncio.sleep(700)
        assert fixture.resync.last_s is None
        failing = False
        await asyncio.sleep(600)
        assert fixture.resync.last_s is not None
        running.cancel()

    _play(fixture, script)


def test_a_watch_without_events_while_its_kind_changes_is_dead() -> None:
    fixture = _Fixture()

    async def script() -> None:
        await fixture.resync.once()
        fixture.kube.put(_service("a"))
        await fixture.resync.once()  # a single miss may be a race with the watch
        fixture.kube.put(_service("b"))
        with pytest.raises(SilentWatchError, match="services"):
            await fixture.resync.once()

    _play(fixture, script)


def test_after_an_outage_changes_are_found_although_watches_are_silent() -> None:
    """Resyncs are frequent until kopf's inactivity timeout, and declare no watch dead."""
    fixture = _Fixture()

    async def script() -> None:
        await fixture.resync.first()
        running = asyncio.create_task(fixture.resync.run(600_000))
        await asyncio.sleep(100)
        fixture.kube.put(_service("unnoticed"))
        fixture.resync.api_returned()
        await asyncio.sleep(0.1)
        assert fixture.services() == ["unnoticed"]
        for number in range(RETURN_MS // RETURN_EVERY_MS):
            name = f"s{number}"
            fixture.kube.put(_service(name))
            await asyncio.sleep(RETURN_EVERY_MS / 1000)
            assert name in fixture.services()
        asked = fixture.kube.requests()
        await asyncio.sleep(500)
        assert fixture.kube.requests() - asked <= 4  # at most one more resync, of 4 listings
        running.cancel()

    _play(fixture, script)


def test_a_watch_with_some_events_is_alive() -> None:
    fixture = _Fixture()

    async def script() -> None:
        await fixture.resync.once()
        for number in range(6):
            found = fixture.kube.put(_service(f"a{number}"))
            if number % 2:
                fixture.cache.put(SERVICE, found)
            fixture.kube.put(_service(f"b{number}"))
            await fixture.resync.once()

    _play(fixture, script)


def test_resyncs_need_the_same_requests_for_any_number_of_clusters() -> None:
    fixture = _Fixture()
    for number in range(50):
        fixture.kube.put(particluster(name=f"c{number}", uid=f"u{number}"))

    async def script() -> None:
        began_ms = now_ms()
        running = asyncio.create_task(fixture.resync.run(600_000))
        await asyncio.sleep(3_601)
        running.cancel()
        assert now_ms() - began_ms > 3_600_000
        assert fixture.kube.requests() == 6 * 4

    _play(fixture, script)
