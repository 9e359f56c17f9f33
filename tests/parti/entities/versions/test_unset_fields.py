"""A new version converts rows that a reverted release has saved, unless it would lose a value."""

import sys
from contextlib import aclosing

import pytest

import parti
from parti.entities._checks.dry_run import FAILS, DryRun
from parti.entities._export import export_kind
from parti.entities._model.kinds import kind_for
from parti.entities.stores._scan import open_scan
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both

SHOP = """
@dataclass
class Order:
    cents: int = 0
    {nested}
class Account:
    orders: list[Order] = []
    history: parti.Log[Order]
    {own}
"""
RELEASED = SHOP.format(nested="", own="")
REVERTED = SHOP.format(nested="is_paid: bool = True", own="note: str = 'none'")
FILL = "self.orders.append(Order(5)); self.history.append(Order(5))"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "lost"),
    [
        ("", ""),
        ("self.note = ''", "note"),
        ("self.orders.append(Order(1, is_paid=False))", "is_paid"),
        ("self.history.append(Order(1, is_paid=False))", "is_paid"),
    ],
)
async def test_only_a_field_that_was_set_stops_a_conversion(release, code, lost):
    async with Sandbox(released := release(RELEASED)) as sandbox:
        await sandbox.restart(reverted := release(REVERTED))
        await sandbox.entity(reverted, "alice").run(f"{FILL}; {code}")
        await sandbox.restart(released)
        await sandbox.restart(new := release(RELEASED, previous=RELEASED))
        show = sandbox.entity(new, "alice").show
        if lost:
            with pytest.raises(parti.PartiError, match=lost):
                _ = await show("orders"), await show("history")
        else:
            assert await show("orders") == await show("history") == "[Order(cents=5)]"


@pytest.mark.slow
@on_both
async def test_a_check_and_an_export_skip_the_same_fields(release, url):
    async with Sandbox(reverted := release(REVERTED), store=url) as sandbox:
        await sandbox.entity(reverted, "alice").run(FILL)
    release(RELEASED, previous=RELEASED)
    check = DryRun(sys.modules["shop"], on_progress=len)
    async with aclosing(await open_scan(url)) as scan:
        await check.read_all(scan)
    assert not check.has(FAILS), [*check.report()]
    current = kind_for(release(RELEASED, previous=RELEASED))
    assert await export_kind(url, "Account", len, len, logs=True, current=current) == 1
