"""The session and figures of docs/run/moves.md. tests/parti/test_warm.py runs its warm worker."""

import re

import pytest
import yaml

from parti_cli.dev.cluster import DevCluster
from tests.manual.pages import DOCS, blocks, written
from tests.manual.terminal import follow
from tests.parti_operator.defaults import cluster_spec

PAGE = DOCS / "run/moves.md"
RULES = DOCS / "reference/moves.md"


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_first_move_prints_what_is_shown(tmp_path):
    example = tmp_path / "example.md"
    example.write_text(written(PAGE).partition("## The steps of a move")[0])
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(example, tmp_path)


def test_the_timeouts_of_a_stop_are_the_operators():
    shown = dict(re.findall(r"^\| `(\S+)` \| (\d+) s \|", written(RULES), re.MULTILINE))
    cluster = cluster_spec()
    assert {name: int(seconds) * 1_000 for name, seconds in shown.items()} == {
        "timeouts.patience": cluster.timeouts.effective_patience_ms,
        "timeouts.handover": cluster.timeouts.handover_ms,
        "timeouts.drain": cluster.timeouts.drain_ms,
        "terminationGracePeriodSeconds": cluster.derived.pod_grace_s * 1_000,
    }
    derived = cluster_spec(**yaml.safe_load(blocks(PAGE, "yaml")[0])["spec"]).derived
    text = f"a drain of {derived.drain_ms // 1_000} s and a grace period of {derived.pod_grace_s} s"
    assert text in written(RULES)
