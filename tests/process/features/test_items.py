"""Named items on real members."""

from pathlib import Path

import pytest

from tests.bench import items

pytestmark = pytest.mark.process


@pytest.mark.timeout(300)
async def test_one_owner_for_each_item_through_drain_kill_freeze_and_split(tmp_path: Path) -> None:
    figures = await items.run(tmp_path, many=3_000)
    assert figures["signs of life"] > items.BEATING
    assert figures["late signs"] <= len(items.FREEZES), figures


def test_the_judge_notices_two_coroutines_for_one_item() -> None:
    assert items.judge(["1 a 1 1", "2 a 2 2", "3 b 1 1"])["late signs"] == 0
    assert items.judge(["3 a 1 1", "2 a 2 2"])["late signs"] == 1
    assert items.judge(["3 a 1 1", "2 a 1 2"])["late signs"] == 1
