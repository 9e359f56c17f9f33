"""The gateway's reports as metrics, spans and a section of the live page."""

import json
import re
from pathlib import Path

import parti_gateway
from parti_common.formats.gateway_routes import Route
from parti_gateway.control import FinishedSpan, Report
from parti_gateway.limits import RESPONSE_BOUNDS_MS
from parti_proto import admin_pb2
from parti_sidecar.gateway.reports import Reports
from parti_sidecar.http_api.live.cluster_page import ClusterPage
from parti_sidecar.http_api.live.markup import parts
from parti_sidecar.metrics.catalog import CUT_REASONS
from parti_sidecar.metrics.meters import Meters
from parti_sidecar.tracing.otlp import encode

PAGE = ClusterPage("", "m1", "waiting", 0, 0, 0, 0, 0, ())
SPAN = FinishedSpan("parti.send", f"00-{'a' * 32}-{'b' * 16}-01", "c" * 16, 1, 2, {}, "")
REPORT = Report(
    duration_ms=2_000,
    requests={("/a", "answered"): 76, ("/a", "lost"): 8},
    cuts={"move": 1},
    bytes={"in": 10, "out": 20},
    connections={"http": 5, "websocket": 1234, "server": 6},
    waiting=7,
    load={},
    spans=[SPAN],
    spans_dropped=3,
    responses={("/a", "200"): 76},
    waits={"/a": [2, *[0] * (len(RESPONSE_BOUNDS_MS) - 1), 1, 40_004]},
    log_lines_dropped=9,
    errors=8,
)


def section(**member) -> list[str]:
    traffic = admin_pb2.GetTrafficReply(members=[admin_pb2.MemberTraffic(name="m1", **member)])
    return re.findall("<td[^>]*>(?:<span[^>]*>)?(.*?)<", parts(PAGE, traffic, (), 0)["gateways"])


def test_counters_add_up_and_gauges_end_with_the_process():
    meters = Meters()
    reports = Reports(meters, [Route("/a", local=True)])
    reports.add(REPORT)
    reports.add(REPORT)
    cells = section(gateway=reports.traffic, health={"handler_errors_per_s": 3})
    assert cells == ["m1", "42", "4.0", "5", "1,234", "7", "6", "3.0"]
    reports.process_exited()
    meter = meters.gateway
    assert (meter.requests["/a", "lost"], meter.cuts["move"], meters.spans.dropped) == (16, 2, 6)
    assert (meter.connections, meter.waiting, meter.restarts) == ({}, 0, 1)
    assert (meter.responses["/a", "200"], meter.log_lines_dropped) == (152, 18)
    waits = meter.waits["/a"]
    assert (waits.bounds[0], waits.buckets[0], waits.buckets[-1]) == (0.005, 4, 2)
    assert waits.sum_seconds == 80.008


def test_the_page_has_no_section_without_gateways():
    assert section() == []


def test_a_span_is_exported_below_the_clients_span():
    reports, exported = Reports(Meters(), []), []
    reports.export_span = exported.append
    reports.add(REPORT)
    (span,) = json.loads(encode(exported, {}))["resourceSpans"][0]["scopeSpans"][0]["spans"]
    assert (span["traceId"], span["parentSpanId"], span["spanId"]) == ("a" * 32, "b" * 16, "c" * 16)


def test_every_reason_for_a_reset_is_exported_from_zero():
    source = "".join(path.read_text() for path in Path(parti_gateway.__file__).parent.rglob("*.py"))
    assert set(re.findall(r'\.cut\("(\w+)"', source)) | {"upstream", "flood"} == set(CUT_REASONS)
