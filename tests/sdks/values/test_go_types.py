"""Values of random Go types come back equal, or are refused by the name of a lossy field."""

import shutil
from collections import Counter
from pathlib import Path

import pytest

from tests.sdks.suites import output
from tests.sdks.values.go_types import source
from tests.support.sdks import UNOPTIMIZED, go_app
from tests.support.seeds import chosen_seeds

pytestmark = [pytest.mark.external, pytest.mark.timeout(900)]

SEED = chosen_seeds(1, new=1, first=1).start
TYPES = 60


@pytest.mark.seeded
def test_a_value_of_any_type_comes_back_equal_or_is_refused_by_name(tmp_path):
    shutil.copy(Path(__file__).with_name("generated") / "main.go", tmp_path)
    (tmp_path / "cases.go").write_text(source(SEED, TYPES), encoding="utf-8")
    lines = Counter(output(go_app(tmp_path, UNOPTIMIZED), tmp_path).splitlines())
    equal, refused = lines.pop("equal", 0), lines.pop("refused", 0)
    replay = f"replay with PARTI_SEED={SEED}; the types are in {tmp_path / 'cases.go'}"
    assert not lines, "\n".join([replay, *lines])
    assert equal >= TYPES // 2 * 3
    assert refused >= TYPES // 10
