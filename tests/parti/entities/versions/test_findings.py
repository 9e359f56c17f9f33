"""What `check` reports about changed values and classes."""

from __future__ import annotations

import functools
import sys
from contextlib import aclosing

import pytest

from parti.entities._checks.dry_run import DryRun
from parti.entities.stores._scan import open_scan
from parti.entities.testing import Sandbox
from tests.parti.entities.findings import having
from tests.parti.entities.versions.two_sources import both

SOURCE = """
@dataclass
class Charge:
    cents: int
    <~note: str = "none">
@dataclass
class Refund:
    cents: int
    reason: str
class Account:
    items: dict[str, Charge | Refund] = {}
    history: parti.Log[Charge | Refund]
    <~limit: int = 5>
    async def add(self, item: Charge | Refund) -> None: ...
"""
FILL = """
self.items = {self.key: Charge(1), "last": Refund(2, "late")}
self.history.extend(self.items.values())
self.remind(Account.add, Charge(1), after=60)
"""
BEFORE, AFTER = both(SOURCE)


@pytest.fixture
async def findings(release, tmp_path):
    url = f"sqlite:///{tmp_path}/shop.db"
    async with Sandbox(old := release(BEFORE), store=url) as box:
        for key in "ab":
            await box.entity(old, key).run(FILL)

    async def check(*source, **options):
        release(*source, **options)
        run = DryRun(sys.modules["shop"], on_progress=len)
        async with aclosing(await open_scan(url)) as scan:
            await run.read_all(scan)
        return [*run.report()][:-1]

    return check


async def test_a_gained_default_is_no_change(findings):
    lines = await findings(AFTER)
    for place in ("Account.items", "Account.history", "Account.add"):
        assert having(lines, "default", "Charge.note", place, "nothing -> 'none'", "2 of them")
    assert having(lines, "default", "Account.limit", "nothing -> 5")
    assert len(lines) == 4


@pytest.mark.slow
async def test_older_code_names_the_version_of_newer_data(findings, release, tmp_path):
    empty = "@parti.converts(Account)\ndef charge(old: v1.Charge, new: Charge): ..."
    new = release(AFTER, empty, previous=BEFORE)
    async with Sandbox(new, store=f"sqlite:///{tmp_path}/shop.db") as box:
        await box.entity(new, "a").run(FILL)
    lines = await findings(BEFORE)
    assert having(lines, "fails", "an entry of Account.history", "version 2", "2 of them")
    assert having(lines, "fails", "the arguments of Account.add", "version 2")
    assert all("version 2" in line for line in lines), lines


@pytest.mark.slow
async def test_each_kind_of_conversion_shows_a_value_before_and_after(findings):
    functions = """
        Old = v1.Account
        @parti.converts(Account)
        def charge(old: v1.Charge, new: Charge):
            new.cents *= 100
        @parti.converts(Account)
        def refund(old: v1.Refund) -> Charge:
            return Charge(-old.cents, old.reason)
    """
    lines = await findings(AFTER, functions, previous=BEFORE)
    for place in ("Account.items", "Account.history", "Account.add"):
        assert having(lines, "changes", "Charge.cents", place, "1 -> 100")
        assert having(lines, "default", "Charge.note", place)
    assert having(lines, "changes", "Charge.note", "nothing -> 'late'")
    assert having(lines, "changes", "reason", "'late' -> nothing")
    assert having(lines, "changes", "turns a Refund", "into a Charge")
    assert not having(lines, "fails")


@pytest.mark.parametrize(("made", "verdict"), [("{'cents': 2}", "fails"), ("Charge(2)", "changes")])
async def test_upgrade_changes_a_class_only_by_returning_an_object(findings, made, verdict):
    hooks = f"""
    version = 2
    upgrade = classmethod(lambda _, raw, __: {{"items": raw["items"] | {{"last": {made}}}}})
    upgrade_entry = classmethod(lambda *_: {made})
    """
    lines = await findings(AFTER + hooks)
    assert len(having(lines, verdict, "a Refund in Account", "a Charge")) == 2
    assert bool(having(lines, "fails")) == (verdict == "fails")


async def test_a_renamed_member_fails_and_a_dropped_value_does_not(findings):
    assert having(await findings(AFTER.replace("Refund", "Fee")), "fails", "Refund", "as a Fee")
    lines = await findings(AFTER + "    version = 2\n    upgrade = classmethod(lambda *_: {})")
    assert having(lines, "changes", "Account.items", "-> {}")
    assert not having(lines, "fails")


async def test_a_removed_value_shows_its_largest_example_and_counts_those_with_data(
    release, tmp_path
):
    before, after = both("""
@dataclass
class Trip:
    <tolls: list[int] = field(default_factory=list)~pass>
class Account:
    trips: list[Trip] = []
    <costs: list[int] = [0]~>
""")
    functions = """
        @parti.converts(Account)
        def trip(old: v1.Trip, new: Trip): ...
        @parti.converts(Account)
        def account(old: v1.Account, new: Account): ...
    """
    url = f"sqlite:///{tmp_path}/shop.db"
    async with Sandbox(old := release(before), store=url) as box:
        for key, held in {"a": [], "b": [1], "c": [47, 11], "d": [2]}.items():
            code = f"self.costs, self.trips = {held}, [Trip(), Trip({held[:1]}), Trip({held})]"
            await box.entity(old, key).run(code)
        await box.entity(old, "e").run("")
    release(after, functions, previous=before)
    run = DryRun(sys.modules["shop"], on_progress=len)
    async with aclosing(await open_scan(url)) as scan:
        await run.read_all(scan)
    lines = [*run.report()]
    for name in ("costs", "tolls"):
        assert having(lines, "changes", name, "removed: [47, 11] -> nothing", "3 of them", "'c'")
    assert having(lines, "changes", "costs is removed where it is empty", "2 of them")


RENAMES = both("""
@dataclass
class Line:
    <cents~amount>: int = 0
@dataclass
class Entry:
    <text~note>: str = ""
@dataclass
class Order:
    <count~units>: int = 0
class Account:
    <credit~balance>: int = 0
    <is_open~is_closed>: bool = True
    <unused: int = 5~created: float = parti.field(__import__("random").random)>
    lines: list[Line] = []
    history: parti.Log[Entry]
    async def add(self, order: Order) -> None: ...
""")
ASSIGNMENTS = {
    "Account.credit": "new.balance = old.credit",
    "Account.is_open": "new.is_closed = not old.is_open",
    "Line.cents": "new.amount = old.cents // 100",
    "Entry.text": "new.note = old.text",
    "Order.count": "new.units = old.count",
}


@pytest.fixture
async def omitted(release, tmp_path):
    """Return a function that checks a release, and returns the fields that fail."""
    url = f"sqlite:///{tmp_path}/shop.db"
    async with Sandbox(old := release(RENAMES[0]), store=url) as box:
        for key, cents in (("a", 5), ("b", 500)):
            await box.entity(old, key).run(
                f"self.credit, self.is_open, self.lines = {cents}, False, [Line({cents})]\n"
                "self.history.append(Entry('x')); self.remind(Account.add, Order(2), after=60)"
            )

    async def check(*source, dropped=(), **options):
        release(*source, **options)
        run = DryRun(sys.modules["shop"], len, dropped)
        async with aclosing(await open_scan(url)) as scan:
            await run.read_all(scan)
        return {line.split()[1] for line in having([*run.report()], "fails")}

    return check


@pytest.mark.slow
async def test_a_function_that_omits_a_removed_field_fails_unless_that_is_dropped(omitted):
    for forgotten in ("", *ASSIGNMENTS):
        functions = ""
        for cls in ("Account", "Line", "Entry", "Order"):
            body = [y for x, y in ASSIGNMENTS.items() if x.startswith(cls) and x != forgotten]
            head = f"@parti.converts(Account)\ndef of_{cls}(old: v1.{cls}, new: {cls}):"
            functions += f"{head} {'; '.join(body) or 'pass'}\n"
        check = functools.partial(omitted, RENAMES[1], functions, previous=RENAMES[0])
        assert await check() == {forgotten} - {""}
        assert await check(dropped=[forgotten]) == set()


@pytest.mark.slow
async def test_upgrade_fails_for_a_removed_field_that_it_leaves_alone(omitted):
    source = RENAMES[0].replace("credit", "balance") + "    version = 2\n"
    hook = "    upgrade = classmethod(lambda _, raw, __: raw | {'%s': raw['credit']})"
    assert await omitted(source + hook % "blance") == {"Account.credit"}
    assert await omitted(source + hook % "balance") == set()
