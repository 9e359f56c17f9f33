"""Adapts the catalog to the Prometheus client library; `scrapes` imports this module lazily."""

from collections.abc import Iterable, Iterator, Sequence
from http import HTTPStatus
from itertools import accumulate

from prometheus_client import CollectorRegistry, ProcessCollector
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from parti_server.http.exchange import Handler, HttpRequest, HttpResponse
from parti_sidecar.metrics.exposition import (
    HistogramValue,
    MetricDefinition,
    MetricKind,
    Readings,
    Sources,
    Value,
)


class SidecarCollector(Collector):
    """Collects all metrics of a catalog from one snapshot of the sources."""

    def __init__(self, catalog: Sequence[MetricDefinition], sources: Sources) -> None:
        self._catalog = catalog
        self._sources = sources

    def collect(self) -> Iterator[Metric]:
        readings = Readings(self._sources, self._sources.member())
        for definition in self._catalog:
            yield _family(definition, readings)

    def describe(self) -> Iterable[Metric]:
        """Return nothing, so that registering does not read a sidecar that has not started."""
        return ()


def make_registry(catalog: Sequence[MetricDefinition], sources: Sources) -> CollectorRegistry:
    """Return a private registry with the catalog and the process's memory, CPU and descriptors."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(SidecarCollector(catalog, sources))
    ProcessCollector(namespace="parti", registry=registry)
    return registry


def exposition(registry: CollectorRegistry) -> Handler:
    """Return the `/metrics` handler, which answers in the format that the scraper accepts."""

    async def answer(request: HttpRequest) -> HttpResponse:
        encode, content_type = choose_encoder(request.headers.get("accept", ""))
        return HttpResponse(HTTPStatus.OK, encode(registry), content_type)

    return answer


def _family(row: MetricDefinition, readings: Readings) -> Metric:
    """Return the metric family with its current samples."""
    if row.kind is MetricKind.COUNTER:
        counter = CounterMetricFamily(row.name, row.help_text, labels=row.labels)
        for values, sample in row.read(readings):
            counter.add_metric(values, _number(sample))
        return counter
    if row.kind is MetricKind.GAUGE:
        gauge = GaugeMetricFamily(row.name, row.help_text, labels=row.labels)
        for values, sample in row.read(readings):
            gauge.add_metric(values, _number(sample))
        return gauge
    histogram = HistogramMetricFamily(row.name, row.help_text, labels=row.labels)
    for values, sample in row.read(readings):
        assert isinstance(sample, HistogramValue), row.name
        histogram.add_metric(values, _cumulated(sample), sample.counts.sum_seconds)
    return histogram


def _number(value: Value) -> float:
    assert not isinstance(value, HistogramValue)
    return value


def _cumulated(value: HistogramValue) -> list[tuple[str, float]]:
    bounds = [*(repr(bound) for bound in value.bounds), "+Inf"]
    return list(zip(bounds, accumulate(value.counts.buckets), strict=True))
