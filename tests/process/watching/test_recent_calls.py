"""What the operator reads about failing handlers, from real sidecars with each kind of worker."""

import asyncio
import contextlib
import sys
from pathlib import Path

import pytest

import parti
from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.settings import sidecar_flags
from parti_operator.admin_messages import sidecar_seen
from parti_shard.keys import partition_of
from tests.feeds.servers import running
from tests.process.gateway.harness import CARTS, GRPC, PATIENT, add, gateway_cluster
from tests.sdks.deployment import WAIT_S, deployment, wait_until
from tests.support.clusters import wait_settled
from tests.support.layout import ROOT
from tests.support.sdks import go_app, typescript_app
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(400)]

APPS = Path(__file__).with_name("failing")
SERVERS = ["env", f"PYTHONPATH={ROOT}", sys.executable, str(APPS / "servers.py")]


def seen(cluster, name="m1"):
    return sidecar_seen(cluster.status(name, WAIT_S))


def failures(cluster, name="m1"):
    """Return a member's failed calls and failing keys."""
    sidecar = seen(cluster, name)
    return sidecar.failed_calls, sidecar.failing_keys


def key_at(cluster, name):
    table, member = cluster.partitions(name), seen(cluster, name).member_id
    keys = (f"customer-{number}" for number in range(100))
    return next(key for key in keys if table[partition_of(key.encode(), 4)].owner == member)


def test_a_raised_version_counts_nothing_and_a_bug_counts_at_its_owner(tmp_path):
    store = f"sqlite:///{tmp_path / 'tills.db'}"
    with deployment(tmp_path) as shop:
        cluster = shop.cluster
        shop.deploy([sys.executable, APPS / "till_v1.py", store])
        assert not cluster.workers_ended(timeout_s=WAIT_S)
        script = tmp_path / "run.sh"
        script.write_text(script.read_text().replace("till_v1", "till_v2"))
        cluster.add()
        assert not cluster.workers_ended(timeout_s=WAIT_S)
        member = seen(cluster, "m2").member_id
        wait_until(lambda: [each.owner for each in cluster.partitions("m2")].count(member) == 2)
        wait_settled(cluster, timeout_s=WAIT_S)
        old, new = key_at(cluster, "m1"), key_at(cluster, "m2")
        for how in ("call", "time out", "group", "wrap"):
            assert shop.call("Till.act", new, [how, old])["reason"] == "HANDLER_FAILED", how
        assert "ok" not in shop.call("Till.act", new, ["call", old], timeout_ms=150)
        assert "no method" in shop.call("Till.act", old, ["call", new])["message"]
        assert shop.call("Till.act", new, ["decline", ""])["error"] == "ClosedError"
        assert (failures(cluster), failures(cluster, "m2")) == ((0, 0), (0, 0))
        for _ in range(2):
            assert "a bug" in shop.call("Till.act", new, ["raise", ""])["message"]
        assert (failures(cluster), failures(cluster, "m2")) == ((0, 0), (2, 1))
        assert new.encode() not in cluster.status("m2", WAIT_S).SerializeToString()


@pytest.mark.external
@pytest.mark.parametrize("build", [typescript_app, go_app])
def test_only_a_hosted_methods_own_failure_counts(tmp_path, build):
    with deployment(tmp_path, entity_store="sqlite") as shop:
        shop.deploy(build(APPS), serves="Till.ready")
        assert shop.call("Till.act", "a", ["decline"])["error"] == "Closed"
        for how, count in {"call": 0, "wrap": 0, "raise": 1}.items():
            assert shop.call("Till.act", "customer-17", [how])["reason"] == "HANDLER_FAILED"
            assert failures(shop.cluster) == (count, count), how
        log = shop.cluster.files.log("m1", "worker").read_text()
        assert any("act" in line and "customer-17" in line for line in log.splitlines())


async def test_the_failures_of_an_http_worker(tmp_path):
    with DevCluster(tmp_path) as cluster:
        flags = sidecar_flags(["lease_ttl_ms=20s"])
        cluster.up(
            1, partitions=4, worker=[*SERVERS, "http"], http_path="/", sidecar_arguments=flags
        )
        async with parti.Client(cluster.addresses("m1").app) as client:
            for how, count in {"200": 0, "503": 0, "504": 0, "500": 1, "panic": 2}.items():
                with contextlib.suppress(parti.PartiError):
                    await client.send(key=how, payload=how, timeout=0.3 if how == "503" else WAIT_S)
                assert failures(cluster) == (count, count), how


async def test_the_failures_of_an_http_server_behind_the_gateway(tmp_path):
    answers = ("200", "404", "429", "503", "504", "500", "500", "502", "panic")
    async with gateway_cluster(tmp_path, 1, *PATIENT, command=[*SERVERS, "http"]) as harness:
        assert (await harness.ask("m1", "/static", method="POST", body=b"500")).status == 500
        for how in answers:
            await harness.ask("m1", f"/docs/{how}", method="POST", body=how.encode())
        await eventually(lambda: seen(harness.cluster).calls == len(answers), "the report")
        assert failures(harness.cluster) == (4, 3)
        assert seen(harness.cluster).inconclusive_calls == 2


async def test_the_failures_of_a_grpc_server_behind_the_gateway(tmp_path):
    others = ("OK", "NOT_FOUND", "RESOURCE_EXHAUSTED", "UNAVAILABLE", "DEADLINE_EXCEEDED")
    answers = (*others, "raise", "raise", "INTERNAL", "UNIMPLEMENTED", "DATA_LOSS")
    given = {"command": [*SERVERS, "grpc"], "routes": [CARTS]}
    async with gateway_cluster(tmp_path, 1, *PATIENT, GRPC, **given) as harness:
        for how in answers:
            await add(harness.cluster.addresses("m1").gateway, how, how.encode())
        await eventually(lambda: seen(harness.cluster).calls == len(answers), "the report")
        assert failures(harness.cluster) == (5, 4)
        assert seen(harness.cluster).inconclusive_calls == 3


@pytest.mark.external
@pytest.mark.parametrize(
    "kind", ["redis", *(pytest.param(kind, marks=pytest.mark.long) for kind in ("nats", "kafka"))]
)
async def test_a_feed_reports_its_failing_records_and_its_broker(tmp_path, kind):
    with running(kind, tmp_path) as broker, deployment(tmp_path) as shop:
        cluster, name = shop.cluster, await broker.stream()
        async with broker.source(name) as source:
            for key, how in zip("abcd", (b"time out", b"", b"raise", b"raise"), strict=True):
                await source.publish(key, how)
        shop.deploy([*SERVERS, "feed", kind, broker.address, name])
        await eventually(lambda: seen(cluster).failed_calls >= 6, "the retries", WAIT_S)
        await eventually(lambda: seen(cluster).feeds_connected == {name}, "the broker", WAIT_S)
        assert seen(cluster).failing_keys == 2
        # An old pod must notice an outage, or the outage would hold a good release.
        broker.kill()
        await eventually(lambda: not seen(cluster).feeds_connected, "the outage", WAIT_S)
        cluster.kill("m1", Part.WORKER)
        await eventually(lambda: not seen(cluster).feeds_disconnected, "no worker", WAIT_S)
        await asyncio.to_thread(cluster.reload_workers)
        await eventually(lambda: seen(cluster).feeds_disconnected == {name}, "a new one", WAIT_S)
        broker.start()
        await eventually(lambda: seen(cluster).feeds_connected == {name}, "its return", WAIT_S)
