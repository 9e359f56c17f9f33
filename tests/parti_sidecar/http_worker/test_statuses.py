"""How each status and response framing of an HTTP worker maps to a message's outcome."""

import socket
from contextlib import suppress
from unittest.mock import Mock

import pytest

from parti_http1_client.connection import Connection, Response
from parti_shard.errors import Executed, Reason
from parti_sidecar.app_api.unary_values import Outcome
from parti_sidecar.config.settings import BusyRule
from parti_sidecar.http_worker.answers import retry_after_ms
from tests.parti_sidecar.http_rig import failure_of, running
from tests.support.waiting import until

UNKNOWN = (Reason.WORKER_LOST, Executed.UNKNOWN)
PROMPT = {"worker_busy_rule": BusyRule.PROMPT}


@pytest.mark.parametrize(("status", "body"), [(200, b"\0\xff"), (202, b"later"), (204, b"")])
async def test_2xx_is_success(status: int, body: bytes) -> None:
    async with running() as rig:
        sent = rig.send(0, b"hi")
        (await rig.app.next()).answer(status, body)
        assert await sent == Outcome(1, body)


@pytest.mark.parametrize("status", [429, 503])
async def test_a_busy_message_keeps_its_position_and_is_retried(status: int) -> None:
    async with running(**PROMPT) as rig:
        first, _ = rig.send(0, b"1"), rig.send(0, b"2")
        for count, (header, pause_ms) in enumerate(
            [("", 50), ("", 100), ("Retry-After: 2\r\n", 2_000)]
        ):
            (await rig.app.next()).answer(status, b"", header)
            await until(lambda: rig.verdicts["busy"] > count)  # noqa: B023 - called at once
            rig.passes(pause_ms - 1)
            await rig.app.gets_nothing()
            rig.passes(1)
        (await rig.app.next()).answer()
        assert await first == Outcome(1, b"1")
        assert (await rig.app.next()).body == b"2"


@pytest.mark.parametrize(
    ("rule", "status", "after_ms", "header"),
    [
        (BusyRule.PROMPT, 503, 99, ""),
        (BusyRule.PROMPT, 503, 500, "Retry-After: 0\r\n"),
        (BusyRule.PROMPT, 429, 500, ""),
        (BusyRule.STRICT, 503, 500, "Retry-After: 0\r\n"),
        (BusyRule.STRICT, 429, 0, "Retry-After: 0\r\n"),
    ],
)
async def test_a_refusal_that_the_rule_trusts_is_retried(
    rule: BusyRule, status: int, after_ms: int, header: str
) -> None:
    async with running(worker_busy_rule=rule) as rig:
        sent = rig.send(0, b"1")
        request = await rig.app.next()
        rig.passes(after_ms)
        request.answer(status, b"", header)
        await until(lambda: rig.verdicts["busy"])
        rig.passes(50)
        (await rig.app.next()).answer()
        assert await sent == Outcome(1, b"1")


@pytest.mark.parametrize(
    ("settings", "status", "after_ms", "timeout_ms"),
    [
        (PROMPT, 503, 100, 5_000),
        (PROMPT, 503, 60, 80),  # the middleware took its limit from Parti-Timeout-Ms
        ({}, 503, 0, 5_000),
        ({}, 429, 0, 5_000),
    ],
)
async def test_a_refusal_that_may_have_run_is_unknown_and_not_retried(
    settings: dict[str, BusyRule], status: int, after_ms: int, timeout_ms: int
) -> None:
    async with running(**settings) as rig:
        sent = rig.send(0, timeout_ms=timeout_ms)
        request = await rig.app.next()
        rig.passes(after_ms)
        request.answer(status, b"too slow")
        reason, executed, text = await failure_of(sent)
        assert (reason, executed) == UNKNOWN
        assert "too slow" in text
        assert "send that header" in text
        assert (rig.verdicts["lost"], rig.verdicts["busy"]) == (1, 0)
        rig.passes(1_000)
        await rig.app.gets_nothing()


async def test_busy_until_the_deadline_is_not_executed() -> None:
    async with running() as rig:
        sent = rig.send(0, timeout_ms=1_100)
        (await rig.app.next()).answer(503, b"warming up", "Retry-After: 1\r\n")
        assert await failure_of(sent) == (
            Reason.DEADLINE_EXCEEDED,
            Executed.NO,
            "HTTP 503: warming up",
        )


@pytest.mark.parametrize(
    ("header", "ms"),
    [(b"0.5", 500), (b"Thu, 01 Jan 1970 00:00:09 GMT", 8_000), (b"-1", 0), (b"nan", 0), (b"", 0)],
)
def test_retry_after_is_seconds_or_a_date(header: bytes, ms: int) -> None:
    assert retry_after_ms(header, 1_000) == ms


@pytest.mark.parametrize("status", [502, 504])
async def test_a_gateway_error_is_an_unknown_outcome(status: int) -> None:
    async with running() as rig:
        sent = rig.send(0)
        (await rig.app.next()).answer(status)
        assert await failure_of(sent) == (*UNKNOWN, f"HTTP {status}")


@pytest.mark.parametrize("status", [307, 404, 413, 421, 500])
async def test_any_other_status_is_a_failed_handler(status: int) -> None:
    async with running() as rig:
        sent = rig.send(0, idempotent=True)
        (await rig.app.next()).answer(status, "ä".encode() * 9_000, "Location: /other\r\n")
        text = f"HTTP {status}: " + "ä" * 990
        assert await failure_of(sent) == (Reason.HANDLER_FAILED, Executed.YES, text)


async def test_refused_connections_execute_nothing_and_messages_wait() -> None:
    async with running(1) as rig:
        rig.send(0)
        first = await rig.app.next()
        waiting = [rig.send(0, b"2"), rig.send(0, b"3")]
        await rig.app.stop_listening()
        first.answer(headers="Connection: close\r\n")
        rig.passes(1_000)  # lets the idle connections expire
        await until(lambda: rig.router.stats.workers_lost)
        assert not rig.router.worker_attached
        await rig.app.listen()
        await rig.grant_again()
        for sent, body in zip(waiting, (b"2", b"3"), strict=True):
            (await rig.app.next()).answer()
            assert await sent == Outcome(2, body)


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"HTTP/1.1 200 OK\r\n",
        b"HTTP/1.1 100 Continue\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nha",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nha\r\n",
        b"hello\r\n",
    ],
)
async def test_a_connection_that_ends_before_the_whole_answer_is_unknown(raw: bytes) -> None:
    async with running() as rig:
        sent = rig.send(0)
        request = await rig.app.next()
        request.writer.write(raw)
        request.writer.close()
        assert (await failure_of(sent))[:2] == UNKNOWN


async def test_an_idempotent_message_is_sent_again_after_a_broken_connection() -> None:
    async with running() as rig:
        sent = rig.send(0, b"1", idempotent=True)
        (await rig.app.next()).writer.close()
        await until(lambda: rig.router.stats.sent_again)
        rig.passes(200)
        (await rig.app.next()).answer()
        assert await sent == Outcome(1, b"1")


async def test_a_hanging_handler_ends_its_epoch_and_no_other_partition_waits() -> None:
    async with running(worker_timeout_ms=6_000) as rig:
        hanging, behind = rig.send(0), rig.send(0, b"behind")
        request = await rig.app.next()
        rig.app.echoes = True
        assert await rig.send(1, b"other") == Outcome(1, b"other")
        rig.passes(6_000)
        assert (await failure_of(hanging))[:2] == UNKNOWN
        await until(request.writer.is_closing)
        assert await rig.grant_again() == [0]
        assert await behind == Outcome(2, b"behind")


@pytest.mark.parametrize(
    ("timeout_ms", "answers_others", "cause"),
    [
        (1_000, False, "overloaded"),
        (4_000, True, "overloaded"),
        (4_000, False, "answered no request for 3 s"),
    ],
)
async def test_a_refusal_names_a_server_that_answers_nothing(timeout_ms, answers_others, cause):
    async with running() as rig:
        rig.send(0, timeout_ms=20_000)
        behind = rig.send(0, timeout_ms=timeout_ms)
        await rig.app.next()
        rig.passes(timeout_ms - 500)
        if answers_others:
            rig.app.echoes = True
            await rig.send(1)
        rig.passes(490)
        reason, executed, text = await failure_of(behind)
        assert (reason, executed) == (Reason.DEADLINE_EXCEEDED, Executed.NO)
        assert cause in text


async def test_a_senders_deadline_affects_neither_epoch_nor_order() -> None:
    async with running() as rig:
        impatient, behind = rig.send(0, timeout_ms=10), rig.send(0)
        request = await rig.app.next()
        assert request.headers["parti-timeout-ms"] == "10"
        rig.passes(1_000)
        assert (await failure_of(impatient))[:2] == (Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN)
        await rig.app.gets_nothing()
        request.answer()
        (await rig.app.next()).answer()
        assert await behind == Outcome(1, b"")


@pytest.mark.parametrize(
    "raw",
    [
        b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nhi",
        b"HTTP/1.1 200 OK\nContent-Length: 2\n\nhi",
        b"HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nh\r\n1\r\ni\r\n0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhiHTTP/1.1 204 Twice\r\n\r\n",
    ],
)
async def test_responses_are_read_in_every_framing(raw: bytes) -> None:
    async with running() as rig:
        sent = rig.send(0)
        request = await rig.app.next()
        request.writer.write(raw)
        request.writer.close()
        assert await sent == Outcome(1, b"hi")


@pytest.mark.parametrize("version", [b"1.0", b"1.1"])
@pytest.mark.parametrize("body", [b"", b"balance: 1"])
async def test_a_reply_whose_end_could_be_a_crash_fails(version: bytes, body: bytes) -> None:
    async with running() as rig:
        sent = rig.send(0, idempotent=True)
        request = await rig.app.next()
        request.writer.write(b"HTTP/%b 200 OK\r\n\r\n%b" % (version, body))
        request.writer.close()
        reason, executed, text = await failure_of(sent)
        assert (reason, executed) == (Reason.HANDLER_FAILED, Executed.YES)
        assert "Content-Length" in text


async def test_a_response_without_a_reply_needs_no_length() -> None:
    async with running(1, worker_partitions_path="/partitions") as rig:
        sent = [rig.send(0), rig.send(0)]
        for raw in (b"200 OK\r\n\r\nloaded", b"204 OK\r\n\r\n", b"500 Error\r\n\r\nbroken"):
            request = await rig.app.next()
            request.writer.write(b"HTTP/1.0 " + raw)
            request.writer.close()
        assert await sent[0] == Outcome(1, b"")
        assert (await failure_of(sent[1]))[2] == "HTTP 500: broken"


async def test_oversized_response_bodies_and_headers_fail_the_message() -> None:
    async with running(payload_bytes_max=100) as rig:
        sent = rig.send(0)
        (await rig.app.next()).answer(body=bytes(101))
        assert (await failure_of(sent))[:2] == (Reason.PAYLOAD_TOO_LARGE, Executed.YES)
        sent = rig.send(0)
        (await rig.app.next()).writer.write(b"HTTP/1.1 200 OK\r\nA: " + b"a" * 70_000)
        assert "bytes of headers" in (await failure_of(sent))[2]


def body_follows_at_once(listener: socket.socket) -> bool:
    """Return whether a body that waits for the head's ACK arrives as soon as the head is read."""
    head = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n"
    with socket.create_connection(listener.getsockname()) as ours, listener.accept()[0] as theirs:
        # delayed ACKs, as after some requests
        ours.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        reader = Connection()
        reader.connection_made(Mock(get_extra_info=lambda _name: ours))
        reader.ask(b"", Response())
        theirs.sendall(head)
        theirs.sendall(b"hi")
        reader.data_received(ours.recv(1_000))
        with suppress(BlockingIOError):
            return ours.recv(1_000, socket.MSG_DONTWAIT) == b"hi"
        return False


def test_a_body_in_a_second_packet_waits_for_no_delayed_acknowledgement() -> None:
    """Retried, because an attempt is inconclusive if this process stalls for the whole delay."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert any(body_follows_at_once(listener) for _ in range(50))
