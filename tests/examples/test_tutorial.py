"""The pages on entities, followed as a reader would."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from parti_cli.dev.cluster import DevCluster
from tests.manual.pages import DOCS, ROOT, blocks
from tests.manual.terminal import follow


@pytest.mark.process
@pytest.mark.timeout(300)
def test_each_step_of_the_tutorial_prints_what_it_shows(tmp_path: Path) -> None:
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(DOCS / "tutorial.md", tmp_path)
    assert (tmp_path / "cart.py").read_text() == (ROOT / "examples/cart/cart.py").read_text()


async def test_the_code_of_the_reference_runs() -> None:
    names: dict[str, Any] = {"__name__": __name__}
    for code in blocks(DOCS / "entities.md", "python"):
        exec(compile(code, "entities.md", "exec", dont_inherit=True), names)
    await names["test_a_sale_outlives_an_upgrade"]()
