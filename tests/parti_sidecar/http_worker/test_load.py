"""The load of an HTTP worker: the time of its requests, and the header Parti-Cost."""

import pytest

from parti_shard.state_machine.policy import LoadBy, Policy
from tests.parti_sidecar.http_rig import Rig, running
from tests.support.waiting import until


async def reported(rig: Rig, after_ms: int) -> dict[int, int]:
    """Let time pass, and return the load of the report that is then due."""
    rig.passes(after_ms)
    found: dict[int, int] = {}
    await until(lambda: found.update(rig.router.load()) or found)
    return found


async def test_the_time_of_a_request_is_reported_while_it_runs_and_when_it_ends() -> None:
    async with running() as rig:
        rig.table.policy = Policy(load_aware=True, load_by=LoadBy.TIME)
        sent = rig.send(1, b"long")
        request = await rig.app.next()
        assert await reported(rig, 2_000) == {1: 2_000}
        rig.passes(250)
        request.answer()
        await sent
        assert await reported(rig, 2_000) == {1: 250}


async def test_costs_are_summed_and_an_invalid_one_is_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with running() as rig:
        rig.table.policy = Policy(load_aware=True, load_by=LoadBy.CHARGES)
        for status, cost in ((200, "2.5"), (500, " 1e1 "), (200, "2,5"), (200, "-1"), (200, "nan")):
            sent = rig.send(1, b"")
            (await rig.app.next()).answer(status, b"", f"parti-COST: {cost}\r\n")
            await sent
        assert await reported(rig, 2_000) == {1: 12}
    assert sum("Parti-Cost" in record.getMessage() for record in caplog.records) == 1
