"""Generic entities keep their rows, although release 0.8 read their annotations differently."""

import json

import pytest

from parti.entities.testing import Sandbox
from tests.parti.entities.spellings import usage
from tests.released.applications import run
from tests.released.archives import each_archive, version_of
from tests.released.generics import ORDERS, Order, Page, Shop
from tests.released.programs import TODAY


@pytest.mark.slow
@each_archive("generics")
async def test_rows_keep_their_types_behind_generic_aliases_and_models(url, archive):
    pages = [Page[Order](items=[order]) for order in ORDERS]
    by_id = {str(at): order for at, order in enumerate(ORDERS)}
    async with Sandbox(Shop, store=url) as box:
        assert await box.entity(Shop, "a").put(ORDERS[-1], pages[-1]) == ORDERS[-1]
        await box.restart()
        rows, found_by_id, found_pages, history = await box.entity(Shop, "a").read()
    assert repr((rows, found_by_id, history)) == repr((ORDERS, by_id, ORDERS))
    assert found_pages == pages
    if version_of(archive) > (0, 8):  # which saved only the offset of a time within a page
        assert repr(found_pages) == repr(pages)


def models(folder, url):
    """Return the model of each entity that a release has served, by its program and caller."""
    return {
        (program.name, way): model
        for program in folder.glob("*.py")
        for way, model in json.loads(usage.model_file(program, url).read_text()).items()
        if model
    }


@pytest.mark.process
@pytest.mark.timeout(900)
@each_archive("rows")
def test_rows_are_found_added_and_removed(url, archive, tmp_path):
    """After 0.8, release 0.9 has saved some keys in a second form."""
    then = models(tmp_path, url).values()
    doubles = sum(model["doubles"] for model in then)
    assert len(then) > 2 * len([*tmp_path.glob("*.py")])
    assert bool(doubles) == ("0.8.0-then-0.9.0" in archive.name)
    verified = json.loads(run(TODAY, usage.__name__, "verify", tmp_path, url))
    assert verified == {"entities": len(then), "doubles": doubles}


@pytest.mark.process
@pytest.mark.timeout(900)
@each_archive("repeats")
def test_each_program_that_a_release_served_rightly_still_is(url, tmp_path):
    def served(rounds):
        return {
            x for x, model in models(tmp_path, url).items() if model["right"] == [True] * rounds
        }

    expected = served(2)
    assert len(expected) > 2 * len([*tmp_path.glob("*.py")])
    run(TODAY, usage.__name__, "repeat", tmp_path, url)
    assert not expected - served(3)
