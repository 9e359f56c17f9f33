"""The store and messages over HTTP, on a running driver and real sockets."""

import asyncio
import http.client
import json
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field

import pytest

from parti_common.net.addresses import split_address
from parti_kv.commands import ANY_REVISION
from parti_kv.limits import VALUE_BYTES_MAX
from parti_kv.store import KvStore
from parti_server.http.exchange import HttpRequest, failure_response
from parti_server.http.local_callers import why_not_local
from parti_server.http.server import CONNECTIONS_MAX, HttpServer
from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import BY_KEY
from parti_sidecar.app_api.unary_values import Outcome, SendRequest
from parti_sidecar.http_api.data import DataPaths
from parti_sidecar.http_api.sending import TIMEOUT_MS_MAX
from parti_sidecar.kv_api.calls import KvCalls
from tests.parti_sidecar.driver_harness import drivers
from tests.support.waiting import until

CONNECTIONS_HELD_MAX = 48

Reply = tuple[int, dict[str, str], bytes]


class Sends:
    """A fake that records messages and answers them without routing."""

    def __init__(self) -> None:
        self.sent: list[SendRequest] = []

    def submit(self, message: SendRequest, on_outcome: Callable[[Outcome | Failure], None]) -> int:
        self.sent.append(message)
        if message.payload == b"fail":
            on_outcome(Failure(Reason.NO_WORKER, Executed.NO, "no worker"))
        elif message.payload != b"slow":
            on_outcome(Outcome(7, b"reply to " + message.payload))
        return len(self.sent)

    def give_up(self, failure: Failure) -> None:
        """Do nothing: no message waits for another member."""

    def partition_of(self, key: bytes, epoch: int) -> int:
        return len(key)


@dataclass
class Bench:
    address: str
    store: KvStore
    sends: Sends
    server: HttpServer
    paths: DataPaths
    headers: dict[str, str] = field(default_factory=dict)

    async def ask(self, method: str, path: str, body: bytes = b"", **headers: str) -> Reply:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return await asyncio.to_thread(self._ask, method, path, body, named)

    def _ask(self, method: str, path: str, body: bytes, headers: dict[str, str]) -> Reply:
        connection = http.client.HTTPConnection(*split_address(self.address), timeout=10)
        try:
            connection.request(method, path, body or None, headers)
            reply = connection.getresponse()
            fields = {name.lower(): value for name, value in reply.getheaders()}
            return reply.status, fields, reply.read()
        finally:
            connection.close()


@pytest.fixture
async def bench(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Bench]:
    async with drivers(monkeypatch) as harness:
        run = await harness.found()
        server, sends = HttpServer(CONNECTIONS_MAX), Sends()
        paths = DataPaths(KvCalls(run.driver), sends, server.local.held_max)
        server.add_routes(paths.routes)
        address = await server.start("127.0.0.1:0")
        try:
            yield Bench(address, run.member.store, sends, server, paths)
        finally:
            await server.stop()


async def test_values_are_bodies_and_revisions_are_headers(bench: Bench) -> None:
    status, headers, body = await bench.ask("PUT", "/v1/kv/a", b"\0\xff")
    assert (status, headers["parti-revision"], headers["etag"]) == (200, "1", '"1"')
    assert json.loads(body) == {"ok": True, "revision": 1}
    status, headers, body = await bench.ask("GET", "/v1/kv/a")
    assert (status, body) == (200, b"\0\xff")
    assert (headers["parti-revision"], headers["parti-created"]) == ("1", "1")
    assert headers["content-type"] == "application/octet-stream"
    assert (await bench.ask("GET", "/v1/kv/a?stale=true"))[2] == b"\0\xff"
    assert (await bench.ask("DELETE", "/v1/kv/a"))[0] == 200
    assert (await bench.ask("DELETE", "/v1/kv/a"))[0] == 404
    assert (await bench.ask("GET", "/v1/kv/a"))[0] == 404


async def test_keys_may_hold_any_bytes(bench: Bench) -> None:
    await bench.ask("PUT", "/v1/kv/a%2Fb/c%00%FF?x=1", b"v")
    assert bench.store.get(b"a/b/c\0\xff") is not None
    assert (await bench.ask("GET", "/v1/kv/a/b/c%00%ff"))[2] == b"v"


async def test_queries_may_hold_any_bytes(bench: Bench) -> None:
    await bench.ask("GET", "/set?key=%fe&value=%c3%a4%ff")
    assert (await bench.ask("GET", "/v1/kv/%fe"))[2] == b"\xc3\xa4\xff"
    assert (await bench.ask("GET", "/get?key=%fe"))[2] == b"\xc3\xa4\xff"
    await bench.ask("POST", "/v1/send?key=%ff", b"x")
    await bench.ask("GET", "/send?partition=0&message=%ff")
    assert [(sent.key, sent.payload) for sent in bench.sends.sent] == [
        (b"\xff", b"x"),
        (b"", b"\xff"),
    ]


async def test_conditional_writes(bench: Bench) -> None:
    assert (await bench.ask("PUT", "/v1/kv/a", b"1", if_none_match="*"))[0] == 200
    status, headers, body = await bench.ask("PUT", "/v1/kv/a", b"1", if_none_match="*")
    assert (status, headers["parti-revision"]) == (412, "1")
    assert json.loads(body)["ok"] is False
    assert (await bench.ask("PUT", "/v1/kv/a", b"2", if_match='"1"'))[0] == 200
    assert (await bench.ask("DELETE", "/v1/kv/a", if_match="1"))[0] == 412
    assert (await bench.ask("DELETE", "/v1/kv/a", if_match="2"))[0] == 200


@pytest.mark.parametrize(
    "condition",
    [
        {"if_match": "what"},
        {"if_match": str(ANY_REVISION)},
        {"if_match": "9" * 20},
        {"if_none_match": '"3"'},
    ],
)
async def test_a_condition_that_cannot_be_checked_is_refused(
    bench: Bench, condition: dict[str, str]
) -> None:
    for method in ("PUT", "DELETE"):
        assert (await bench.ask(method, "/v1/kv/a", b"1", **condition))[0] == 400
    assert bench.store.revision == 0


async def test_a_write_only_if_the_key_exists(bench: Bench) -> None:
    for method in ("PUT", "DELETE"):
        status, _, body = await bench.ask(method, "/v1/kv/a", b"1", if_match="*")
        assert (status, json.loads(body)) == (412, {"ok": False, "revision": 0})
    assert bench.store.get(b"a") is None
    await bench.ask("PUT", "/v1/kv/a", b"1")
    status, headers, body = await bench.ask("PUT", "/v1/kv/a", b"2", if_match="*")
    assert (status, headers["etag"], json.loads(body)) == (200, '"2"', {"ok": True, "revision": 2})
    assert (await bench.ask("GET", "/v1/kv/a"))[2] == b"2"
    assert (await bench.ask("DELETE", "/v1/kv/a", if_match="*"))[0] == 200
    assert bench.store.get(b"a") is None


async def test_query_only_set_and_get(bench: Bench) -> None:
    status, _, body = await bench.ask("GET", "/set?key=k%20y&value=v%20w")
    assert (status, json.loads(body)) == (200, {"ok": True, "revision": 1})
    assert (await bench.ask("GET", "/get?key=k%20y"))[2] == b"v w"
    assert (await bench.ask("GET", "/get?key=k%20y&relaxed=true"))[2] == b"v w"
    assert (await bench.ask("GET", "/get?key=other"))[0] == 404
    for path in ("/set?key=k", "/set?value=v", "/get", "/set?key=&value=v"):
        assert (await bench.ask("GET", path))[0] == 400


async def test_send_routes_pass_on_the_target_and_options(bench: Bench) -> None:
    status, headers, body = await bench.ask("POST", "/v1/send?key=k&idempotent=true", b"hello")
    assert (status, body, headers["parti-epoch"]) == (200, b"reply to hello", "7")
    await bench.ask("POST", "/v1/send?partition=3&timeout_ms=200", b"hello")
    status, _, body = await bench.ask("GET", "/send?partition=3&message=hello")
    assert json.loads(body) == {"partition": 3, "epoch": 7, "message": "reply to hello"}
    by_key, by_partition, by_get = bench.sends.sent
    assert (by_key.partition, by_key.key, by_key.idempotent) == (BY_KEY, b"k", True)
    assert (by_partition.partition, by_partition.timeout_ms) == (3, 200)
    assert (by_get.partition, by_get.payload, by_get.idempotent) == (3, b"hello", False)


@pytest.mark.parametrize(
    ("method", "path", "reason"),
    [
        ("POST", "/v1/send", "either key or partition"),
        ("POST", "/v1/send?key=a&partition=1", "either key or partition"),
        ("POST", "/v1/send?partition=x", "partition must be a number"),
        ("POST", "/v1/send?key=a&timeout_ms=-1", "timeout_ms must be a number"),
        ("GET", "/send?message=x", "missing partition"),
        ("PUT", "/v1/kv/", "bytes, not 0"),
    ],
)
async def test_an_invalid_request_gets_400_with_the_reason(
    bench: Bench, method: str, path: str, reason: str
) -> None:
    status, _, body = await bench.ask(method, path, b"x")
    assert status == 400
    assert reason in json.loads(body)["message"]


async def test_a_key_has_a_limit(bench: Bench) -> None:
    status, _, body = await bench.ask("GET", "/v1/kv/" + "k" * 1025)
    assert (status, json.loads(body)["reason"]) == (413, "PAYLOAD_TOO_LARGE")


async def test_a_failure_reports_whether_the_message_ran(bench: Bench) -> None:
    status, _, body = await bench.ask("POST", "/v1/send?key=k", b"fail")
    assert status == 503
    assert json.loads(body) == {
        "reason": "NO_WORKER",
        "executed": "NO",
        "message": "no worker",
    }


async def test_a_stopping_sidecar_refuses_new_requests(bench: Bench) -> None:
    await bench.paths.leave(asyncio.Event().wait)
    status, _, body = await bench.ask("POST", "/v1/send?key=k", b"hello")
    fields = json.loads(body)
    assert (status, fields["reason"], fields["executed"]) == (503, "DRAINING", "NO")
    assert not bench.sends.sent


async def test_slow_messages_leave_room_for_probes(bench: Bench) -> None:
    """Kubernetes restarts a pod whose probes are not answered."""
    callers = [await _ask_slowly(bench.address) for _ in range(CONNECTIONS_HELD_MAX)]
    await until(lambda: len(bench.sends.sent) == CONNECTIONS_HELD_MAX)
    for _ in range(CONNECTIONS_MAX - CONNECTIONS_HELD_MAX):
        callers.append(await _ask_slowly(bench.address))
        answer = await asyncio.wait_for(callers[-1][0].read(), 5)
        assert answer.startswith(b"HTTP/1.1 429")
        assert json.loads(answer.partition(b"\r\n\r\n")[2])["reason"] == "OVERLOADED"
    assert (await bench.ask("GET", "/any"))[0] == 404
    for _, writer in callers:
        writer.close()


async def _ask_slowly(address: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    reader, writer = await asyncio.open_connection(*split_address(address))
    writer.write(b"GET /send?partition=0&message=slow HTTP/1.1\r\nHost: localhost\r\n\r\n")
    return reader, writer


@pytest.mark.parametrize(
    ("reason", "status"),
    [
        (Reason.INVALID_ARGUMENT, 400),
        (Reason.BAD_PARTITION, 400),
        (Reason.PAYLOAD_TOO_LARGE, 413),
        (Reason.CONFLICT, 409),
        (Reason.NO_LEADER, 503),
        (Reason.OVERLOADED, 429),
        (Reason.STORE_FULL, 507),
        (Reason.DEADLINE_EXCEEDED, 504),
        (Reason.OWNER_LOST, 502),
        (Reason.INTERNAL, 500),
    ],
)
def test_every_reason_has_its_status(reason: Reason, status: int) -> None:
    assert failure_response(Failure(reason)).status == status


async def test_the_largest_value_fits_and_a_larger_one_does_not(bench: Bench) -> None:
    largest = bytes(VALUE_BYTES_MAX)
    assert (await bench.ask("PUT", "/v1/kv/a", largest))[0] == 200
    assert (await bench.ask("GET", "/v1/kv/a"))[2] == largest
    status, _, body = await bench.ask("PUT", "/v1/kv/a", largest + b"x")
    assert status == 413
    assert json.loads(body) == {
        "reason": "PAYLOAD_TOO_LARGE",
        "executed": "NO",
        "message": "the request body exceeds the limit of 1048576 bytes",
    }


async def test_other_methods_are_refused_and_counted_by_route(bench: Bench) -> None:
    assert (await bench.ask("POST", "/v1/kv/a", b"x"))[0] == 405
    assert (await bench.ask("GET", "/v1/other"))[0] == 404
    await bench.ask("GET", "/v1/kv/b")
    assert bench.server.answers["/v1/kv/", 404] == 1


# --- access control ---


def request_from(peer: str, host: str = "localhost:5103", **headers: str) -> HttpRequest:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return HttpRequest("GET", "/get", "", {"host": host, **named}, b"", peer)


@pytest.mark.parametrize(
    ("peer", "host"),
    [
        ("127.0.0.1", "localhost:5103"),
        ("::1", "[::1]:5103"),
        ("::ffff:127.0.0.1", "127.0.0.1"),
    ],
)
def test_loopback_clients_are_local(peer: str, host: str) -> None:
    assert why_not_local(request_from(peer, host)) == ""


@pytest.mark.parametrize("peer", ["10.0.0.7", "::ffff:10.0.0.7", "fe80::1", "", "nonsense"])
def test_other_addresses_are_not_local(peer: str) -> None:
    assert "only for this machine" in why_not_local(request_from(peer))


@pytest.mark.parametrize("host", ["a.b", "", "10.0.0.7:5103", "[bad"])
def test_a_non_loopback_host_header_is_refused(host: str) -> None:
    """With DNS rebinding, another site's name can resolve to the loopback address."""
    assert "Host header" in why_not_local(request_from("127.0.0.1", host))


def test_cross_site_requests_are_not_local() -> None:
    for headers in ({"origin": "https://a"}, {"sec_fetch_site": "cross-site"}):
        assert "other sites" in why_not_local(request_from("127.0.0.1", **headers))
    assert not why_not_local(request_from("127.0.0.1", sec_fetch_site="none"))


async def test_a_cross_site_write_gets_403_and_changes_nothing(bench: Bench) -> None:
    status, _, body = await bench.ask("GET", "/set?key=k&value=v", origin="https://a")
    assert status == 403
    assert "other sites" in json.loads(body)["message"]
    assert bench.store.revision == 0


@pytest.mark.parametrize("revision", ["*", '"1"'])
async def test_contradictory_conditions_fail_the_write(bench: Bench, revision: str) -> None:
    both = {"if_match": revision, "if_none_match": "*"}
    assert (await bench.ask("PUT", "/v1/kv/a", b"1", **both))[0] == 412
    assert (await bench.ask("PUT", "/v1/kv/a", b"1", if_match='"0"', if_none_match="*"))[0] == 200
    for method in ("PUT", "DELETE"):
        status, headers, _ = await bench.ask(method, "/v1/kv/a", b"2", **both)
        assert (status, headers["parti-revision"]) == (412, "1")


@pytest.mark.parametrize(
    ("method", "path", "reason"),
    [
        ("POST", "/v1/send?key=a&key=b", "key is given twice"),
        ("POST", "/v1/send?partition=1&partition=2", "partition is given twice"),
        ("GET", "/send?partition=1&message=a&message=b", "message is given twice"),
        ("GET", "/set?key=a&value=1&value=2", "value is given twice"),
        ("POST", f"/v1/send?partition={BY_KEY}", "BAD_PARTITION"),
    ],
)
async def test_an_ambiguous_query_is_refused_without_effect(
    bench: Bench, method: str, path: str, reason: str
) -> None:
    status, _, body = await bench.ask(method, path)
    assert (status, bench.sends.sent, bench.store.revision) == (400, [], 0)
    assert reason in body.decode()


async def test_a_query_may_repeat_its_key_and_override_an_option(bench: Bench) -> None:
    await bench.ask("POST", "/v1/send?key=a&timeout_ms=100&key=%61&timeout_ms=200&x=1&x=2")
    assert [(sent.key, sent.timeout_ms) for sent in bench.sends.sent] == [(b"a", 200)]


async def test_a_timeout_above_the_limit_is_shortened(bench: Bench) -> None:
    for timeout_ms in (TIMEOUT_MS_MAX, TIMEOUT_MS_MAX + 1):
        await bench.ask("POST", f"/v1/send?key=a&timeout_ms={timeout_ms}")
    assert [sent.timeout_ms for sent in bench.sends.sent] == [TIMEOUT_MS_MAX] * 2
