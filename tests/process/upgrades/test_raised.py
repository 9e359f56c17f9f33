"""A running cluster cannot skip a release, and a stopped one can."""

import asyncio

import pytest

import parti
from tests.process.harness import running_cluster
from tests.process.history import Outcome
from tests.process.load import Load, settled
from tests.released.programs import LAST_RELEASE, LAST_VERSION, REFUSED_RELEASE, TODAY, released
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(240)]

MEMBERS = ("m3", "m2", "m1")
REMEDY = f"upgrade all members to {LAST_VERSION.removesuffix('.0')} first"


async def test_both_sides_log_the_refusal_the_cluster_serves_and_the_remedy_works(tmp_path):
    old, last = released(REFUSED_RELEASE), released(LAST_RELEASE)
    async with running_cluster(tmp_path, 3, programs=old, sdk=old) as harness:
        cluster = harness.cluster

        def has_logged(name):
            return REMEDY in cluster.files.log(name, "sidecar").read_text()

        senders = [await harness.sender(name) for name in ("m1", "m2")]
        async with Load(senders):
            await asyncio.to_thread(cluster.stop_gracefully, "m3")
            cluster._sidecar_command = TODAY.sidecar
            await asyncio.to_thread(cluster.start, ["m3"])
            await eventually(lambda: has_logged("m3"), "the upgraded member logs the remedy")
            await eventually(lambda: has_logged("m1") or has_logged("m2"), "an old one does")
            await asyncio.gather(*(settled(each, 50) for each in senders))
        assert set(harness.judge().outcomes) == {Outcome.ACKNOWLEDGED}
        states = [(await harness.status(name)).state for name in MEMBERS]
        assert states == ["joining", "ready", "ready"]

        await harness.kill("m3")
        cluster._sidecar_command = last.sidecar
        await asyncio.to_thread(cluster.start, ["m3"])
        await asyncio.to_thread(cluster.wait_ready, ["m3"])
        for name, programs in (("m2", last), ("m1", last), ("m3", TODAY)):
            await harness.restart(name, programs)
        assert (await harness.status("m3")).state == "ready"


async def test_a_killed_cluster_of_a_refused_release_starts_with_its_data(tmp_path):
    old = released(REFUSED_RELEASE)
    async with running_cluster(tmp_path, 3, programs=old, sdk=old) as harness:
        cluster = harness.cluster
        async with parti.Client(cluster.addresses("m1").app) as client:
            await client.kv.put("fruit", "apple")
        await harness.kill(*MEMBERS)
        cluster._sidecar_command = TODAY.sidecar
        await asyncio.to_thread(cluster.start, MEMBERS)
        await asyncio.to_thread(cluster.wait_ready, MEMBERS)
        for name in MEMBERS:
            assert (await harness.status(name)).version == TODAY.version
            async with parti.Client(cluster.addresses(name).app) as client:
                assert (await client.kv.get("fruit")).value == b"apple"
