"""The operator's components are wired together correctly. `tests/kube` runs the real process."""

import asyncio
from typing import Any, cast
from unittest import mock

import pytest

from parti_operator import main as entry_point
from parti_operator.kube import client
from parti_operator.kube.api import NODE, SECRET, SERVICE, KubeError
from parti_operator.kube.cache import ClusterKey
from parti_operator.kube.resync import RETURN_EVERY_MS, NodesAllowedError
from parti_operator.kube.watches import WatchError
from parti_operator.metrics import Metrics
from parti_operator.names import CLUSTER_LABEL, RENEW_CA_ANNOTATION
from parti_operator.process import lifecycle
from parti_operator.process.config import load_config
from parti_operator.process.lifecycle import Dependencies, Operator
from tests.parti_operator.defaults import particluster
from tests.parti_operator.memory_kube import Call, MemoryKube
from tests.parti_operator.virtual_time import run_virtual

NOTHING = cast("Any", None)


def test_a_namespace_that_cannot_be_read_is_not_watched(monkeypatch: pytest.MonkeyPatch) -> None:
    kube = MemoryKube()
    watched: list[tuple[str, ...]] = []

    def refuse(call: Call) -> None:
        if call.namespace == "gone":
            raise KubeError(403, "Forbidden", "cannot list")

    def watch(*_: object, namespaces: tuple[str, ...], **__: object) -> None:
        watched.append(namespaces)
        raise WatchError

    async def main() -> None:
        kube.rules.append(refuse)
        dependencies = Dependencies(kube, NOTHING, Metrics(), NOTHING, NOTHING, NOTHING)
        variables = {
            "PARTI_OPERATOR_NAMESPACE": "shop",
            "PARTI_OPERATOR_NAMESPACES": "gone,shop",
        }
        with pytest.raises(WatchError):
            await Operator(load_config([], variables), dependencies)._work()

    monkeypatch.setattr(lifecycle, "Watches", watch)
    run_virtual(main())
    assert watched == [("shop",)]


@pytest.mark.parametrize("is_allowed", [True, False])
def test_nodes_are_watched_only_if_they_may_be_listed(monkeypatch, is_allowed):
    kube, watches = MemoryKube(), mock.Mock(side_effect=WatchError)
    kube.rules += [] if is_allowed else [refuse_nodes]

    async def main() -> None:
        dependencies = Dependencies(kube, NOTHING, Metrics(), NOTHING, NOTHING, NOTHING)
        operator = Operator(load_config(["--read-nodes=true"], {}), dependencies)
        with pytest.raises(WatchError):
            await operator._work()
        observer = operator._reconciler(dependencies)._observer
        assert (observer._nodes() is not None) == is_allowed
        assert ("watch.nodes" in observer.nodes_refusal()) != is_allowed

    monkeypatch.setattr(lifecycle, "Watches", watches)
    run_virtual(main())
    assert (NODE in watches.call_args.kwargs["kinds"]) == is_allowed


@pytest.mark.parametrize("is_watched", [True, False])
def test_the_operator_restarts_only_to_begin_the_watch_of_nodes(is_watched):
    kube = MemoryKube()
    kube.rules += [] if is_watched else [refuse_nodes]

    async def main() -> None:
        dependencies = Dependencies(kube, NOTHING, Metrics(), NOTHING, NOTHING, NOTHING)
        resync = Operator(load_config(["--read-nodes=true"], {}), dependencies)._resync
        await resync.first()
        running = asyncio.create_task(resync.run(600_000))
        for rules in ([refuse_nodes], []):
            assert not running.done()
            kube.rules[:] = rules
            await asyncio.sleep(601)
            assert bool(resync.nodes_refusal) == bool(rules)
        assert running.cancel() if is_watched else type(running.exception()) is NodesAllowedError

    run_virtual(main())


def refuse_nodes(call: Call) -> None:
    if call.kind == NODE:
        raise KubeError(403, "Forbidden", "cannot list")


def test_resyncs_are_frequent_after_an_outage() -> None:
    """The leader election notices the outage and notifies the resync."""
    kube = MemoryKube()

    async def main() -> None:
        dependencies = Dependencies(kube, NOTHING, Metrics(), NOTHING, NOTHING, NOTHING)
        operator = Operator(load_config([], {"PARTI_OPERATOR_NAMESPACE": "shop"}), dependencies)
        await operator._resync.first()
        running = asyncio.create_task(operator._resync.run(600_000))
        kube.fail("get", "leases", 500)
        await operator._election.win()
        metadata = {"name": "a", "namespace": "shop", "labels": {CLUSTER_LABEL: "orders"}}
        kube.put({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {}})
        await asyncio.sleep(2 * RETURN_EVERY_MS / 1000)
        assert operator._cache.of_cluster(ClusterKey("shop", "orders"), SERVICE)
        running.cancel()

    run_virtual(main())


def test_a_standby_replica_queues_no_cluster() -> None:
    kube = MemoryKube()

    async def main() -> None:
        dependencies = Dependencies(kube, NOTHING, Metrics(), NOTHING, NOTHING, NOTHING)
        operator = Operator(load_config([], {"PARTI_OPERATOR_NAMESPACE": "shop"}), dependencies)
        kube.feed(operator._cache)
        kube.put(particluster(name="first"))
        await operator._resync.first()
        kube.put(particluster(name="second"))
        assert operator._queue.depth == 0
        leading = asyncio.create_task(operator._lead())
        await asyncio.sleep(1)
        assert operator._queue.stats.runs >= 2
        kube.put(particluster(name="third"))
        assert operator._queue.depth == 1
        leading.cancel()
        await asyncio.gather(leading, return_exceptions=True)
        await operator._queue.drain(0)

    run_virtual(main())


def test_a_newly_elected_replica_reloads_the_ca() -> None:
    """Otherwise it would rotate clusters back to the CA that it cached as a standby."""
    kube = MemoryKube()

    async def main() -> None:
        dependencies = Dependencies(kube, NOTHING, Metrics(), NOTHING, NOTHING, NOTHING)
        config = load_config([], {"PARTI_OPERATOR_NAMESPACE": "shop"})
        standby, former = Operator(config, dependencies), Operator(config, dependencies)
        first = await standby._authority.load()
        [secret] = kube.all(SECRET)
        asked = {"metadata": {"annotations": {RENEW_CA_ANNOTATION: "true"}}}
        kube.edit(SECRET, "shop", secret["metadata"]["name"], asked)
        second = await former._authority.load()
        leading = asyncio.create_task(standby._lead())
        await asyncio.sleep(1)
        assert await standby._authority.load() == second != first
        leading.cancel()
        await asyncio.gather(leading, return_exceptions=True)

    run_virtual(main())


def test_a_pass_that_waits_for_a_late_write_makes_room_for_another(monkeypatch) -> None:
    dependencies = Dependencies(MemoryKube(), NOTHING, Metrics(), NOTHING, NOTHING, NOTHING)
    config = load_config([], {"PARTI_OPERATOR_NAMESPACE": "shop"})

    async def reconcile(*_):
        await dependencies.slow_writes.write(lambda _: asyncio.sleep(30), "/pods", lambda _: None)

    async def main() -> None:
        queue = Operator(config, dependencies)._queue
        for number in range(config.concurrency + 1):
            queue.add(ClusterKey("shop", str(number)))
        running = asyncio.create_task(queue.run())
        for waiting in 1, 0:
            await asyncio.sleep(3)
            assert queue.depth == waiting
        await queue.drain(0)
        await running

    monkeypatch.setattr(lifecycle.Reconciler, "reconcile", reconcile)
    run_virtual(main())


def test_the_operator_gets_the_late_writes_of_its_client(monkeypatch) -> None:
    kube, operator = mock.AsyncMock(), mock.Mock(return_value=mock.AsyncMock())
    monkeypatch.setattr(client, "connect", mock.AsyncMock(return_value=kube))
    monkeypatch.setattr(lifecycle, "Operator", operator)
    assert run_virtual(entry_point._run(load_config([], {}), NOTHING, {})) == 0
    _, dependencies = operator.call_args.args
    assert dependencies.slow_writes is kube.slow_writes
