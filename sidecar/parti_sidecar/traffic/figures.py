"""Aggregate sampling periods into a member's traffic, and members' traffic into the cluster's."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from parti_proto import admin_pb2
from parti_sidecar.traffic.sampler import Period, Sample
from parti_sidecar.traffic.slow_targets import worst

TOP_MAX: Final = 50
HITS_MIN: Final = 3  # a key with fewer weighted samples was probably hit by chance

_Target = tuple[int, bytes]  # a partition, and a key or b"" for the whole partition


def of_periods(periods: Sequence[Period]) -> admin_pb2.Traffic:
    """Return the rates, latencies and busiest keys and partitions over these periods."""
    seconds = sum(period.length_s for period in periods)
    if not seconds:
        return admin_pb2.Traffic()
    samples = [sample for period in periods for sample in period.samples]
    failed: Counter[str] = sum((period.failed for period in periods), Counter())
    latency: Counter[int] = sum((period.latency_us for period in periods), Counter())
    traffic = admin_pb2.Traffic(
        measured_ms=round(seconds * 1000),
        sent_per_s=sum(period.sent for period in periods) / seconds,
        delivered_per_s=sum(period.delivered for period in periods) / seconds,
        failed_per_s={reason: count / seconds for reason, count in failed.items()},
        latency_us={step: count / seconds for step, count in latency.items()},
        top_partitions=_top(
            [Sample(each.partition, b"", each.weight) for each in samples], seconds
        ),
        top_keys=_top([each for each in samples if each.key], seconds),
    )
    return _with_quantiles(traffic)


def of_members(members: Sequence[admin_pb2.MemberTraffic]) -> admin_pb2.Traffic:
    """Return the sum of the members' traffic, with quantiles of the merged latency histograms."""
    total = admin_pb2.Traffic(
        measured_ms=max((each.traffic.measured_ms for each in members), default=0),
        top_partitions=_joined((each.name, each.traffic.top_partitions) for each in members),
        top_keys=_joined((each.name, each.traffic.top_keys) for each in members),
        slow=worst(target for each in members for target in each.traffic.slow),
    )
    for member in members:
        traffic = member.traffic
        total.sent_per_s += traffic.sent_per_s
        total.delivered_per_s += traffic.delivered_per_s
        total.parked += traffic.parked
        for reason, rate in traffic.failed_per_s.items():
            total.failed_per_s[reason] += rate
        for step, rate in traffic.latency_us.items():
            total.latency_us[step] += rate
    return _with_quantiles(total)


def _top(samples: Sequence[Sample], seconds: float) -> list[admin_pb2.TopEntry]:
    weights: defaultdict[_Target, list[int]] = defaultdict(list)
    for partition, key, weight in samples:
        weights[partition, key].append(weight)
    rates = {
        target: sum(each) / seconds
        for target, each in weights.items()
        if len(each) >= HITS_MIN or max(each) == 1
    }
    return _ranked(rates)


def _joined(lists: Iterable[tuple[str, Iterable[admin_pb2.TopEntry]]]) -> list[admin_pb2.TopEntry]:
    senders: defaultdict[_Target, list[tuple[float, str]]] = defaultdict(list)
    for name, entries in lists:
        for entry in entries:
            senders[entry.partition, entry.key].append((entry.sent_per_s, name))
    top = _ranked({target: sum(rate for rate, _ in each) for target, each in senders.items()})
    for entry in top:
        _, entry.top_sender = max(senders[entry.partition, entry.key])
    return top


def _ranked(rates: Mapping[_Target, float]) -> list[admin_pb2.TopEntry]:
    first = sorted(rates, key=lambda target: (-rates[target], target))[:TOP_MAX]
    return [
        admin_pb2.TopEntry(partition=partition, key=key, sent_per_s=rates[partition, key])
        for partition, key in first
    ]


def _with_quantiles(traffic: admin_pb2.Traffic) -> admin_pb2.Traffic:
    traffic.p50_us = _quantile(traffic.latency_us, 0.5)
    traffic.p99_us = _quantile(traffic.latency_us, 0.99)
    return traffic


def _quantile(rates: Mapping[int, float], share: float) -> int:
    left = share * sum(rates.values())
    for step in sorted(rates):
        left -= rates[step]
        if left <= 0:
            return step
    return 0
