"""Traffic sampling against known traffic in virtual time, and the polling of members."""

import asyncio
from random import Random
from unittest.mock import Mock

import pytest

from parti_common.net.credentials import Role
from parti_common.sampling import SAMPLES_PER_SECOND
from parti_common.text.traffic import key_text, latency_text, rate_text
from parti_gateway.control import Measured
from parti_proto import admin_pb2
from parti_shard.ids import BY_KEY
from parti_shard.messages.batches import SendBatch, WorkerInput, WorkerLoad
from parti_shard.state_machine.policy import LoadBy, Policy
from parti_sidecar.rpc.access import needed_role
from parti_sidecar.traffic import meter, survey
from parti_sidecar.traffic.figures import of_members, of_periods
from parti_sidecar.traffic.partition_load import PartitionRates
from parti_sidecar.traffic.sampler import Period, Sampler
from tests.parti_operator.virtual_time import run_virtual
from tests.parti_shard import router_fakes as fakes
from tests.parti_sidecar.stub_sidecar import FakeCluster
from tests.support.waiting import eventually


class Sampled:
    def __init__(self) -> None:
        self.bench = fakes.linked()
        for partition in (1, 2, 3):
            self.bench.grant(partition, fakes.OTHER)
        self.sampler = Sampler(lambda: self.bench.now_ms / 1000, Random(1))
        self.bench.router.observers.append(self.sampler)

    def second(self, keys: list[bytes], latency_ms: int = 1) -> Period:
        bench, end_ms = self.bench, self.bench.now_ms + 1_000
        for first in range(0, len(keys), 50):
            part = keys[first : first + 50]
            bench.send(SendBatch(list(range(len(part))), [BY_KEY] * len(part), part, part, []))
            bench.now_ms += latency_ms
            while sent := bench.forwarded():
                bench.results(fakes.ok(*dict(sent)))
                bench.outcomes()
        bench.now_ms = end_ms
        return self.sampler.roll()


def test_little_traffic_is_counted_exactly() -> None:
    traffic = of_periods([Sampled().second([b"a"] * 7 + [b"b", b""], latency_ms=20)])
    assert (traffic.sent_per_s, dict(traffic.failed_per_s)) == (9, {"EMPTY_KEY": 1})
    assert [(each.key, each.sent_per_s) for each in traffic.top_keys] == [(b"a", 7), (b"b", 1)]
    assert sum(each.sent_per_s for each in traffic.top_partitions) == 8
    assert traffic.p50_us == pytest.approx(20_000, rel=0.045)


@pytest.mark.slow
def test_a_hot_key_is_found_among_many_with_few_samples() -> None:
    sampled = Sampled()
    keys = [b"%d" % each if each % 4 else b"hot" for each in range(20_000)]
    sudden, steady = sampled.second(keys), sampled.second(keys)
    assert len(sudden.samples) < 3.1 * SAMPLES_PER_SECOND
    assert len(steady.samples) < 1.1 * SAMPLES_PER_SECOND
    assert of_periods([sudden]).top_keys[0].sent_per_s == pytest.approx(5_000, rel=0.15)
    (only,) = of_periods([steady]).top_keys
    assert (only.key, only.sent_per_s) == (b"hot", pytest.approx(5_000, rel=0.15))


def test_members_are_summed_by_their_messages() -> None:
    periods = {"busy": Sampled().second([b"a"] * 95), "slow": Sampled().second([b"a"] * 5, 400)}
    total = of_members(
        [
            admin_pb2.MemberTraffic(name=name, traffic=of_periods([periods[name]]))
            for name in periods
        ]
    )
    assert (total.p50_us, total.p99_us) == pytest.approx((1_000, 400_000), rel=0.045)
    assert [(each.sent_per_s, each.top_sender) for each in total.top_keys] == [(100, "busy")]


def test_abandoned_messages_are_no_longer_tracked() -> None:
    sampled = Sampled()
    sampled.bench.send(fakes.send(b"a", b"b"))
    sampled.bench.router.abandon(fakes.CLIENT, 1, 1_000)
    assert list(sampled.sampler._timed[fakes.CLIENT]) == [2]
    sampled.bench.router.close_client(fakes.CLIENT, 1_000)
    assert not sampled.sampler._timed


async def test_sampling_stops_without_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(meter, "PERIOD_S", 0.001)
    router, traffic = fakes.make_bench().router, meter.TrafficMeter()
    for _ in range(2):
        assert traffic.read(router).measured_ms == traffic.read(router).measured_ms == 0
        assert len(router.observers) == 1
        await eventually(lambda: not router.observers, "sampling to stop")


@pytest.mark.parametrize("process", ["replies", "is stuck", "has exited"])
def test_a_period_includes_the_gateways_requests_and_ends_without_them(process, monkeypatch):
    router, traffic = fakes.make_bench().router, meter.TrafficMeter()
    gateway = traffic.gateway = Mock(traffic=admin_pb2.GatewayTraffic(waiting=5))
    gateway.measure.return_value = process != "has exited"

    async def main() -> None:
        monkeypatch.setattr(meter, "time", Mock(monotonic=asyncio.get_running_loop().time))
        traffic.read(router)
        gateway.measure.assert_called_once()
        await asyncio.sleep(1.25)
        assert traffic.read(router).measured_ms == (1_000 if process == "has exited" else 0)
        if process == "replies":
            (on_reply,) = gateway.measure.call_args.args
            on_reply(Measured(10, 5, {"HANDLER_FAILED": 5}, [(3, b"hot", 1)] * 10, [(0.02, 1)]))
            got = traffic.read(router)
            assert (got.sent_per_s, got.delivered_per_s, got.parked) == (8, 4, 5)
            assert dict(got.failed_per_s) == {"HANDLER_FAILED": 4}
            assert [(x.partition, x.key, x.sent_per_s) for x in got.top_keys] == [(3, b"hot", 8)]
            assert got.p50_us == pytest.approx(20_000, rel=0.045)
        await asyncio.sleep(1)
        assert traffic.read(router).measured_ms
        await asyncio.sleep(meter.UNREAD_PERIODS_MAX)
        gateway.measure.assert_called_with(None)

    run_virtual(main())


async def test_a_reply_from_another_member_at_the_address_is_ignored(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name, value in {"ASK_TIMEOUT_S": 30, "FRESH_S": 60, "MEMBERS_MAX": 3}.items():
        monkeypatch.setattr(survey, name, value)
    cluster = FakeCluster(4)
    await cluster.start()
    try:
        sidecar = cluster.nodes[0].sidecar
        sidecar.addresses[cluster.members[2]] = sidecar.addresses[cluster.members[1]]
        asking = survey.Survey(sidecar)
        reply = await asking.answer(admin_pb2.GetTrafficRequest())
        assert await asking.cluster() is await asking.cluster()
    finally:
        await cluster.stop()
    reported = [(each.name, each.HasField("traffic")) for each in reply.members]
    assert reported == [("m1", True), ("m2", True), ("m3", False), ("m4", False)]


def test_the_load_of_partitions_is_measured_beside_the_reports_to_the_leader() -> None:
    bench, rates = fakes.serving(), PartitionRates()
    for second in range(3):
        rates.add(*bench.router.load_totals(), second)
        bench.router.load()
        bench.arrive(fakes.forward(b"a", b"b", epoch=1, first=1 + 2 * second))
        bench.delivered()
        bench.worker_sends(WorkerInput(load=WorkerLoad([0], [0.5])))
    assert rates.per_second() == {0: 2}
    bench.table.policy = Policy(load_by=LoadBy.TIME)
    rates.add(*bench.router.load_totals(), 3)
    assert rates.per_second() == {}
    bench.worker_sends(WorkerInput(load=WorkerLoad([0], [0.5])))
    rates.add(*bench.router.load_totals(), 4)
    assert rates.per_second() == {0: 0.5}


def test_listing_keys_needs_the_admin_role() -> None:
    assert needed_role("Admin.GetTraffic", admin_pb2.GetTrafficRequest(keys=True)) is Role.ADMIN


def test_rates_latencies_and_keys_are_formatted() -> None:
    assert list(map(rate_text, (0, 0.33, 12_345.6))) == ["0", "0.3", "12,346"]
    assert list(map(latency_text, (0, 431, 123_000, 999_999))) == ["-", "0.43 ms", "120 ms", "1 s"]
    assert key_text("Köln\x1b[2J\n\u202e".encode() + b"\xff") == r"Köln\x1b[2J\n\u202e\xff"
    assert key_text(b"a" * 500 + b"z") == "a" * 40 + "..." + "a" * 36 + "z"
