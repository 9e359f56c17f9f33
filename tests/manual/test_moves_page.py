"""The figures of docs/run/moves.md. tests/parti/test_warm.py runs its warm worker."""

import re

import yaml

from tests.manual.pages import DOCS, blocks, written
from tests.parti_operator.defaults import cluster_spec

PAGE = DOCS / "run/moves.md"
RULES = DOCS / "reference/moves.md"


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
