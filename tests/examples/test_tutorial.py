"""The tutorial, followed as a reader would."""

from pathlib import Path

import pytest

from parti_cli.dev.cluster import DevCluster
from tests.manual.pages import DOCS, ROOT
from tests.manual.terminal import follow


@pytest.mark.process
@pytest.mark.timeout(300)
def test_each_step_of_the_tutorial_prints_what_it_shows(tmp_path: Path) -> None:
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(DOCS / "start/tutorial.md", tmp_path, killed_key="alice")
    assert (tmp_path / "cart.py").read_text() == (ROOT / "examples/cart/cart.py").read_text()
