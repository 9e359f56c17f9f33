"""Unions, receipts, versions and query tables that releases stored are read and extended today.

In an archive such as `exact-0.14.0-then-0.2.0`, an older release wrote after a newer one.
"""

import json
from datetime import timedelta

import pytest

from parti.entities.testing import Sandbox
from tests.parti.entities.database import fleet
from tests.parti.entities.database.fleet import MILE
from tests.parti.entities.database.fleet_worker import drive
from tests.parti.entities.receipts.till import Till, sale
from tests.parti.entities.table_helpers import command
from tests.parti.entities.tapped import select
from tests.parti_host import inspection_helpers
from tests.released.applications import (
    BILLING,
    BOOKED,
    FLEET,
    KM,
    MILES,
    TABLE,
    billing_model,
    run,
    run_version,
)
from tests.released.archives import each_archive, unpack, version_of
from tests.released.programs import TODAY
from tests.released.receipts import CALLS, KEYS
from tests.released.shop import NOW


def note(url, minute, text):
    return run(TODAY, "tests.released.notes", url, minute, text)


@pytest.mark.process
@each_archive("notes")
def test_plain_forms_are_read_unchanged(url):
    assert note(url, 1, "repeated") == "['old'] {'one': '1'} 130"
    assert note(url, 2, "new") == "['old', \"'1'\", 'new'] {'one': '1'} 130"


@pytest.mark.process
@each_archive("exact")
def test_exact_forms_outlast_a_release_that_did_not_know_them(url):
    found, _ = note(url, 3, "new").rsplit(" ", 1)  # release 0.2 changed the fee at each load
    assert found == "['new', \"'1'\", 'old', \"'1'\", 'new'] {'one': Decimal('1')}"


def step(url, classes, name):
    """Run a step, and return what the account and its journal then hold."""
    return run(TODAY, "tests.released.unions", url, classes, name).splitlines()


def booked(times):
    return " ".join(f"Deposit:{2 * at} Withdrawal:{2 * at}:rent" for at in range(times))


@pytest.mark.process
@each_archive("unions")
def test_members_of_unions_stay_apart_when_their_fields_become_equal(url, archive):
    if version_of(archive) < (0, 5):  # it saved no members, so a turn must add them first
        assert step(url, "old", "book") == [booked(2), booked(1 + (version_of(archive) > (0, 3)))]
        assert step(url, "new", "read")[0] == booked(2)
    else:
        assert step(url, "new", "book") == [booked(2), booked(2)]


@pytest.mark.process
@each_archive("orders")
def test_members_and_unknown_fields_outlast_older_releases_turns_on_other_fields(url):
    step(url, "old", "count")  # as each of the two older releases has done
    orders = "Order:apples:4:for apples Order:pears:1:for pears Order:plums:1:for plums"
    assert step(url, "new", "read") == [f"{booked(1)} {orders}", booked(1)]


@pytest.mark.slow
@each_archive("receipts")
@pytest.mark.parametrize("partitions", [4, 8])
async def test_each_id_keeps_its_first_answer_and_has_no_second_effect(url, partitions):
    later = NOW + timedelta(seconds=10)
    async with Sandbox(Till, store=url, now=later, partitions=partitions) as box:

        async def sales():
            return sorted([one for key in KEYS for one in await box.entity(Till, key).read()])

        before = await sales()
        assert sorted([(call[0], await sale(box.client, *call)) for call in CALLS]) == before
        assert await sales() == before


@pytest.mark.process
@each_archive("versions")
def test_each_value_of_two_versions_is_converted_once(url, archive):
    def ask(day, expected):
        said = run_version(TODAY, FLEET, 2, "sandbox", url, day, lines="\n".join(expected))
        assert said.splitlines() == [*expected.values()]

    first = KM if version_of(archive) >= (0, 7) else MILES  # earlier receipts name no version
    receipts = {f"van(call_id='1').drive({KM})": first, f"van(call_id='2').drive({KM})": KM}
    ask(1, receipts | {"listed(van().replay())": f"[{KM}, {KM}]"})
    ask(3, {"van().noted()": repr([16] * 4)})  # one tell and one reminder for each trip


@pytest.mark.process
@each_archive("versions")
def test_recorded_shapes_pass_and_can_be_completed(archive, tmp_path):
    unpack(archive, tmp_path)
    for version in (1, 2):
        file = tmp_path / f"shapes-{version}.json"
        recorded = file.read_bytes()
        run_version(TODAY, FLEET, version, "check", file)
        assert file.read_bytes() == recorded
    run_version(TODAY, FLEET, 2, "record", file)
    assert "replay()" in file.read_text().partition("results and functions")[2]


@pytest.mark.process
@each_archive("billing")
def test_unions_of_models_pass_through_two_conversions(url):
    said = run_version(TODAY, BILLING, 3, "sandbox", url, 3, BOOKED, BOOKED)
    assert json.loads(said) == ["a", billing_model(BOOKED)]


@pytest.mark.slow
@each_archive("tables")
async def test_query_tables_stay_current_and_can_be_replaced(url, archive):
    async def vehicles():
        return sorted(await select(url, "SELECT key, version, odometer FROM vehicles"))

    assert await vehicles() == [("a", 2, MILE + 1), ("b", 1, 1), ("c", 1, 1)]
    await drive(url, 2, "b")
    assert await vehicles() == [("a", 2, MILE + 1), ("b", 2, MILE + 1), ("c", 1, 1)]
    async with Sandbox(fleet.Vehicle, store=url) as box:
        converted = await inspection_helpers.run(box, "convert", "Vehicle")
        assert "1 converted, 2 unchanged" in converted.stdout
    await command("table", url, *TABLE, "due:time", "--replace")
    await drive(url, 2, "cd")
    assert (await vehicles())[2:] == [("c", 2, MILE + 1), ("d", 2, 1)]
    if version_of(archive) >= (0, 7):  # the first with columns for dates
        dates = {
            key: due and str(due) for key, due in await select(url, "SELECT key, due FROM dates")
        }
        assert dates == dict.fromkeys("abc", "2030-01-31") | {"d": None}
