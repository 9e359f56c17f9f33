"""Ordering, leases, moves and splits, as an HTTP worker sees them."""

import pytest

from parti_proto import app_pb2
from parti_shard.errors import Executed, Reason
from parti_shard.state_machine.commands import Raise, Split
from parti_sidecar.app_api.unary_values import Outcome
from parti_sidecar.config.settings import WorkerOrder
from tests.parti_sidecar.http_rig import failure_of, running
from tests.support.waiting import until


async def test_a_move_waits_for_a_long_request_and_the_next_runs_after_it() -> None:
    async with running() as rig:
        long, behind = rig.send(0, b"long"), rig.send(0, b"behind")
        request = await rig.app.next()
        rig.revoke(0)
        await rig.app.gets_nothing()
        assert rig.sidecar.take_released() == []
        request.answer()
        await rig.grant_again()
        (await rig.app.next()).answer()
        assert [await long, await behind] == [Outcome(1, b"long"), Outcome(2, b"behind")]


@pytest.mark.parametrize("answered_first", [True, False])
async def test_a_busy_message_keeps_its_position_across_a_move(*, answered_first: bool) -> None:
    async with running(1, worker_order=WorkerOrder.KEY) as rig:
        sent = [rig.send(b"a", b"%d" % n) for n in range(3)]
        (await rig.app.next()).answer(429, b"", "Retry-After: 60\r\n")
        if answered_first:
            await until(lambda: rig.verdicts["busy"])
        rig.revoke(0)
        await rig.grant_again()
        for n in range(3):
            (await rig.app.next()).answer()
            assert await sent[n] == Outcome(2, b"%d" % n)


async def test_keys_run_concurrently_each_in_order_and_only_under_a_lease() -> None:
    async with running(1, worker_order=WorkerOrder.KEY) as rig:
        rig.lease(2_000)
        sent = rig.send(b"a", b"a1")
        rig.send(b"a", b"too late", timeout_ms=1_000)
        rig.send(b"a", b"a2")
        first = await rig.app.next()
        rig.send(b"b", b"b1")
        assert (await rig.app.next()).body == b"b1"
        rig.passes(2_000)
        first.answer()
        assert await sent == Outcome(1, b"a1")
        await rig.app.gets_nothing()
        rig.lease(2_000)
        assert (await rig.app.next()).body == b"a2"


async def test_without_order_a_partition_gets_half_of_the_connections() -> None:
    async with running(3, worker_order=WorkerOrder.NONE, worker_concurrency=4) as rig:
        for partition, expected in enumerate((2, 2, 0)):
            for _ in range(5):
                rig.send(partition)
            for _ in range(expected):
                assert (await rig.app.next()).headers["parti-partition"] == str(partition)
            await rig.app.gets_nothing()


async def test_after_a_timeout_no_request_starts_and_running_ones_may_finish() -> None:
    async with running(
        1, worker_order=WorkerOrder.KEY, worker_timeout_ms=6_000, worker_concurrency=4
    ) as rig:
        hanging = rig.send(b"a")
        await rig.app.next()
        rig.passes(5_000)
        other = rig.send(b"b")
        rig.send(b"a")  # waits at the gate for a credit
        request = await rig.app.next()
        rig.passes(1_000)
        await failure_of(hanging)
        await rig.app.gets_nothing()
        assert rig.sidecar.take_released() == []
        request.answer()
        assert await other == Outcome(1, b"")
        await rig.grant_again()
        assert (await rig.app.next()).headers["parti-epoch"] == "2"


async def test_put_comes_before_the_messages_and_delete_after_them() -> None:
    async with running(1, worker_partitions_path="/partitions/") as rig:
        rig.send(0)
        for line in ("PUT /partitions/0", "POST /messages", "DELETE /partitions/0"):
            request = await rig.app.next()
            assert (request.line, request.headers["parti-epoch"]) == (line, "1")
            if line.startswith("POST"):
                rig.revoke(0)
            await rig.app.gets_nothing()
            assert rig.sidecar.take_released() == []
            request.answer()
        assert await rig.grant_again() == [0]


async def test_a_partition_that_fails_to_load_is_released_with_the_reason() -> None:
    async with running(1, worker_partitions_path="/p") as rig:
        (await rig.app.next()).answer(503)
        await until(lambda: rig.verdicts["busy"])
        rig.passes(50)
        for epoch in "123":
            request = await rig.app.next()
            assert (request.line, request.headers["parti-epoch"]) == ("PUT /p/0", epoch)
            request.answer(500, b"no database")
            await rig.grant_again()
        errors = [each.error for each in rig.router.assignment_failures().values()]
        assert errors == ["PUT: HTTP 500: no database"]


async def test_a_cut_off_epoch_aborts_its_requests_and_sends_no_delete() -> None:
    async with running(1, worker_partitions_path="/p") as rig:
        (await rig.app.next()).answer()
        sent = rig.send(0)
        request = await rig.app.next()
        rig.revoke(0)
        rig.passes(rig.sidecar.limits.handover_ms)
        assert (await failure_of(sent))[1] is Executed.UNKNOWN
        await until(request.writer.is_closing)
        await rig.app.gets_nothing()


async def test_children_of_a_split_receive_their_ancestors() -> None:
    async with running(1, worker_partitions_path="/p") as rig:
        await rig.app.next()
        if rig.table.level < 2:
            rig.cluster.apply(Raise(2))
        for count in (2, 4):
            rig.cluster.apply(Split(count))
            for parent in range(count // 2):
                rig.cluster.grant(parent, rig.sidecar)
        puts = {each.line: each for each in [await rig.app.next() for _ in range(4)]}
        assert {each.headers["parti-partition-count"] for each in puts.values()} == {"4"}
        assert "parti-ancestors" not in puts["PUT /p/0"].headers
        ancestors = "1;epoch=3;count=2, 0;epoch=2;count=1"
        assert puts["PUT /p/3"].headers["parti-ancestors"] == ancestors
        puts["PUT /p/3"].answer()
        rig.send(3)
        assert (await rig.app.next()).headers["parti-ancestors"] == ancestors


async def test_keys_and_headers_of_senders_are_escaped() -> None:
    async with running(1) as rig:
        values = {"Parti-Epoch": "9", "a b": "ä\r\n100%", "content-type": "x/y\nz", "ce-id": "%20"}
        rig.send(b"a/\r\n\xff+", b"hi", headers=app_pb2.Headers(values=values).SerializeToString())
        request = await rig.app.next()
        assert request.headers == {
            "host": f"localhost:{rig.app.port}",
            "parti-partition": "0",
            "parti-epoch": "1",
            "parti-key": "a%2F%0D%0A%FF%2B",
            "parti-timeout-ms": "30000",
            "content-length": "2",
            "content-type": "x/y%0Az",
            "ce-id": "%20",
            "parti-h-parti-epoch": "9",
            "parti-h-a%20b": "%C3%A4%0D%0A100%25",
            "parti-h-a-20-b": "%C3%A4%0D%0A100%25",
        }
        request.answer()
        unreadable = rig.send(0, headers=b"\xff")
        assert (await failure_of(unreadable))[:2] == (Reason.INVALID_ARGUMENT, Executed.NO)
