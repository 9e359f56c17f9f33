"""Single and batched messages from the HTTP API through a real router to an HTTP worker."""

import asyncio
import gzip
from unittest.mock import Mock

import pytest

from parti_common.formats.headers import decode_headers
from parti_proto import app_pb2
from parti_server.http import connection
from parti_server.http.server import CONNECTIONS_MAX, LOCAL_CONNECTIONS_MAX, HttpServer
from parti_sidecar.config.connections import Connections
from parti_sidecar.http_api import batches
from parti_sidecar.http_api.message_headers import from_http, to_http
from parti_sidecar.process.open_files import connections_for, http_connections_for
from tests.parti_sidecar.http_rig import running
from tests.support.waiting import until

POST = b"POST /v1/send?key=a HTTP/1.1\r\nHost: localhost\r\n"
TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


async def test_headers_are_forwarded_and_the_response_names_the_partition() -> None:
    async with running(8) as rig, asyncio.TaskGroup() as group:
        headers = (
            f"Content-Type: text/csv\r\nTraceParent: {TRACE}\r\nbaggage: a=1\r\nbaggage: b=%20\r\n"
            "Parti-H-City: Köln %25\r\nCookie: mine\r\n"
        )
        posted = group.create_task(rig.post("/v1/send?key=b+%C3%B6", b"hi", headers))
        request = await rig.app.next()
        request.answer()
        forwarded = {
            "content-type": "text/csv",
            "traceparent": TRACE,
            "baggage": "a=1,b=%20",
            "parti-h-city": "K%C3%B6ln %25",
            "parti-key": "b%20%C3%B6",
        }
        assert forwarded.items() <= request.headers.items()
        assert "mine" not in request.headers.values()
        assert (await posted).headers["parti-partition"] == request.headers["parti-partition"]


@pytest.mark.parametrize("name", ["traceparent", "tracestate", "content-type", "ce-id"])
def test_the_senders_own_header_wins_over_a_plain_one(name) -> None:
    own, plain = {f"parti-h-{name}": "own"}, {name: "plain"}
    cases = [(own, "own"), (plain, "plain"), (own | plain, "own"), (plain | own, "own")]
    for given, expected in cases:
        assert decode_headers(from_http(given)) == {name: expected}, given


def test_baggage_that_an_instrumented_library_adds_last_is_kept() -> None:
    inherited, current = {"parti-h-baggage": "tenant=a"}, {"baggage": "tenant=a,order=7"}
    assert decode_headers(from_http(inherited | current)) == current
    assert decode_headers(from_http(current | inherited)) == {"baggage": "tenant=a"}


def test_the_state_of_a_replaced_trace_is_dropped() -> None:
    own, state = {"parti-h-traceparent": TRACE}, {"tracestate": "a=1"}
    added = {"traceparent": TRACE.replace("0af", "111"), **state}
    assert decode_headers(from_http(own | added)) == {"traceparent": TRACE}
    assert decode_headers(from_http(own | state)) == {"traceparent": TRACE, **state}
    assert decode_headers(from_http(added)) == added


async def test_large_baggage_is_dropped_but_large_headers_are_refused() -> None:
    async with running() as rig:
        rig.app.echoes = True
        large = "a" * 8_000
        assert (await rig.post("/v1/send?key=a", b"", f"baggage: {large}\r\n")).line == "200 OK"
        received = (await rig.post("/v1/send?key=a", b"", f"parti-h-a: {large}\r\n")).headers
        assert (received["parti-reason"], received["parti-executed"]) == ("PAYLOAD_TOO_LARGE", "no")


@pytest.mark.parametrize(
    "raw",
    [
        POST + b"Connection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 2\r\n\r\nhi",
        POST + b"Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\nOrigin: trailer\r\n\r\n",
        POST.replace(b"\r", b"") + b"Content-Length: 2\n\nhi",
    ],
)
async def test_upgrade_chunked_and_bare_lf_requests_are_served(raw: bytes) -> None:
    async with running() as rig:
        rig.app.echoes = True
        assert [each.body for each in await rig.talk(raw * 2, 2)] == [b"hi", b"hi"]


async def test_pipelined_requests_are_answered_in_order_up_to_an_invalid_one() -> None:
    async with running() as rig:
        rig.app.echoes = True
        missing = b"GET /none HTTP/1.1\r\nHost: x\r\n\r\n"
        raw = POST + b"\r\n" + missing * 1_500 + POST + b"\r\n" + POST + b"Host: twice\r\n\r\n"
        statuses = [each.line[:3] for each in await rig.talk(raw, 1_503)]
        assert statuses == ["200", *["404"] * 1_500, "200", "400"]


@pytest.mark.parametrize("path", ["/v1/send?key=a", "/v1/send-many"])
async def test_pages_of_other_sites_cannot_send(path: str) -> None:
    async with running() as rig:
        answer = await rig.post(path, b'{"key":"a"}', "Origin: https://a\r\n")
        assert answer.line == "403 Forbidden"


async def test_a_client_that_sends_an_oversized_body_can_read_the_refusal() -> None:
    async with running() as rig:
        answer = await rig.post("/v1/send?key=a", bytes(16 << 20))
        assert answer.headers["parti-reason"] == "PAYLOAD_TOO_LARGE"


async def test_unanswered_requests_share_a_limit_of_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "UNANSWERED_BYTES_MAX", 1_100_000)
    async with running() as rig, asyncio.TaskGroup() as group:
        first = group.create_task(rig.post("/v1/send?key=a", bytes(1 << 20)))
        request = await rig.app.next()
        assert (await rig.post("/v1/send?key=a", bytes(1 << 20))).line.startswith("429")
        request.answer()
        assert len((await first).body) == 1 << 20
        await until(lambda: rig.server.local.unanswered_bytes == 0)


async def test_a_stopping_sidecar_without_peers_fails_pending_requests() -> None:
    async with running() as rig, asyncio.TaskGroup() as group:
        posted = group.create_task(rig.post("/v1/send?key=a"))
        await rig.app.next()
        await rig.paths.leave(lambda: asyncio.sleep(0))
        assert (await posted).headers["parti-executed"] == "unknown"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
async def test_each_line_of_a_batch_has_its_own_outcome(encoding: str) -> None:
    lines = [
        '{"key": "a", "data": "ä\\n"}',
        '{"partition": 9}',
        "",
        '{"partition": 0, "data_base64": "/w=="}',
        '{"key": 42, "data": {"n": 1.10}}',
    ]
    async with running(1) as rig:
        rig.app.echoes = True
        answer = await rig.post("/v1/send-many", "\r\n".join(lines).encode(encoding))
        assert answer.json_lines == [
            {"partition": 0, "epoch": 1, "data": "ä\n"},
            {"reason": "BAD_PARTITION", "executed": "NO", "message": "partition 9, cluster has 1"},
            {"partition": 0, "epoch": 1, "data_base64": "/w=="},
            {"partition": 0, "epoch": 1, "data": '{"n": 1.10}'},
        ]
        assert (await rig.post("/v1/send-many")).line == "200 OK"


async def test_lines_have_the_headers_of_their_request_and_their_own() -> None:
    async with running() as rig, asyncio.TaskGroup() as group:
        line = b'{"key": "a", "data": [], "headers": {"b": "2"}}'
        group.create_task(rig.post("/v1/send-many", line, "Parti-H-A: 1\r\nContent-Type: x/y\r\n"))
        request = await rig.app.next()
        request.answer()
        forwarded = {"parti-h-a": "1", "parti-h-b": "2", "content-type": "application/json"}
        assert forwarded.items() <= request.headers.items()


@pytest.mark.parametrize(
    ("second", "reason"),
    [
        (b"{", "line 2"),
        (b"{}", "either key or partition"),
        (b'{"key": "a", "payload": 1}', "payload"),
        (b'{"partition": -1}', "line 2"),
        (b'{"key": "a", "data": 1, "data_base64": ""}', "either data or data_base64"),
        (b'{"key": "\xe4"}', "not utf-8"),
        pytest.param(b'{"key": "a"}\n' * batches.LINES_MAX, "more than 4096", id="many"),
    ],
)
async def test_an_invalid_line_fails_the_whole_batch(second: bytes, reason: str) -> None:
    async with running() as rig:
        answer = await rig.post("/v1/send-many", b'{"key": "a"}\n' + second)
        assert reason in answer.json_lines[0]["message"]
        assert (answer.headers["parti-executed"], rig.router.stats.accepted) == ("no", 0)


async def test_buffered_batch_replies_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "ANSWER_BYTES_MAX", 10)
    async with running() as rig:
        rig.app.echoes = True
        for _ in range(2):
            kept, dropped = (await rig.post("/v1/send-many", b'{"key": "a"}\n' * 2)).json_lines
            assert (kept["data"], dropped["executed"]) == ("", "YES")


@pytest.mark.slow
async def test_local_clients_cannot_use_up_the_kubelets_connections() -> None:
    server = HttpServer(1)
    groups = (True, True, False)
    admitted = [server.admit(Mock(is_idle=False), local=each) is not None for each in groups]
    await server.stop()
    assert admitted == [True, False, True]


def test_http_connections_are_limited_to_the_remaining_file_descriptors() -> None:
    assert http_connections_for(65_536, Connections()) == LOCAL_CONNECTIONS_MAX
    assert http_connections_for(1_024, connections_for(1_024, 1_024)) == CONNECTIONS_MAX


async def test_a_huge_number_in_the_chain_header_does_not_block_other_messages() -> None:
    lines = b'{"key": "a", "headers": {"parti-chain": "%b"}}\n{"key": "b", "data": "fine"}'
    async with running() as rig:
        rig.app.echoes = True
        answer = await rig.post("/v1/send-many", lines % (b"1" * 5_000))
        assert answer.json_lines[1]["data"] == "fine"


@pytest.mark.parametrize(
    ("path", "own", "received"),
    [
        ("/v1/send?key=a", "", "gzip"),
        ("/v1/send?key=a", "Parti-H-Content-Encoding: mine\r\n", "mine"),
        ("/v1/send-many", "", None),
    ],
)
async def test_the_content_encoding_of_a_payload_is_forwarded(
    path: str, own: str, received: str | None
) -> None:
    async with running() as rig, asyncio.TaskGroup() as group:
        group.create_task(rig.post(path, b'{"key": "a"}', f"{own}Content-Encoding: gzip\r\n"))
        request = await rig.app.next()
        request.answer()
    assert request.headers.get("parti-h-content-encoding") == received


async def test_a_compressed_batch_is_refused_with_the_cause() -> None:
    async with running() as rig:
        body = gzip.compress(b'{"key": "a"}', mtime=0)
        answer = await rig.post("/v1/send-many", body, "Content-Encoding: gzip\r\n")
        assert "without Content-Encoding" in answer.json_lines[0]["message"]


@pytest.mark.parametrize(
    "body", [b'{\n  "key": "a"\n}', b'[{"key": "a"}]', b'{"key": "a"},{"key": "b"}']
)
async def test_a_batch_in_another_json_layout_is_refused_with_the_remedy(body: bytes) -> None:
    async with running() as rig:
        (refusal,) = (await rig.post("/v1/send-many", body)).json_lines
    assert "one object per line" in str(refusal["message"])


def test_every_message_header_also_has_a_name_that_gunicorn_and_nginx_pass() -> None:
    given = {"tenant_id": "7", "tenant-id": "8", "a.b": " x ", "region": "eu"}
    lines = to_http(app_pb2.Headers(values=given).SerializeToString()).decode().splitlines()
    assert sorted(line.removeprefix("parti-h-") for line in lines if "parti-h-" in line) == [
        "a-2e-b: %20x%20",
        "a.b: %20x%20",
        "region: eu",
        "tenant-5f-id: 7",
        "tenant-id: 8",
        "tenant_id: 7",
    ]
