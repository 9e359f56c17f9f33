"""The restarts of the gateway's process, and when it gets the table."""

import asyncio
from contextlib import suppress
from itertools import pairwise
from unittest.mock import AsyncMock, Mock

import pytest

from parti_gateway import control
from parti_shard.limits import RouterLimits
from parti_shard.member.router import Router
from parti_sidecar.gateway import service
from tests.parti_operator.virtual_time import now_ms, run_virtual
from tests.parti_shard.router_fakes import ME, FakeTable


def test_restarts_back_off_until_a_process_has_lasted(monkeypatch) -> None:
    lives_s, starts_ms = iter([0, 0, 0, 0, 0, 20, 0, 1_000]), []

    async def live() -> None:
        starts_ms.append(now_ms())
        await asyncio.sleep(next(lives_s))

    child = Mock(start=AsyncMock(), watch=live, end=AsyncMock(return_value=1))
    monkeypatch.setattr(service, "Child", lambda _: child)
    gateway = Mock(_left=None, _supply=AsyncMock(), _attach=AsyncMock())
    with suppress(TimeoutError):
        run_virtual(asyncio.wait_for(service.GatewayService.run(gateway, ""), 100))
    gaps_s = [(later - earlier) / 1000 for earlier, later in pairwise(starts_ms)]
    assert gaps_s == [1, 2, 4, 8, 8, 20, 2]


@pytest.mark.parametrize(("leases_ms", "is_sent"), [((), False), ((0,), False), ((100, 0), True)])
def test_the_process_gets_no_table_before_the_first_lease(leases_ms, is_sent) -> None:
    table, child = FakeTable(), Mock()
    router = Router(ME, table, RouterLimits())
    gateway = Mock(_sidecar=Mock(member=Mock(table=table, router=router)))

    async def main() -> None:
        supplying = asyncio.create_task(service.GatewayService._supply(gateway, child, ""))
        await asyncio.sleep(1)
        assert type(child.send.call_args.args[0]) is control.Identity, "other members can dial it"
        for until_ms in leases_ms:
            router.set_lease(table.members[ME].session, until_ms, 0)
        await asyncio.sleep(1)
        assert not supplying.done()
        supplying.cancel()

    run_virtual(main())
    assert (gateway._send_rows.called, gateway._sidecar.on_table_changed.called) == (is_sent,) * 2
