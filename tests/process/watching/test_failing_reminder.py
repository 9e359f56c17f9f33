"""The hint of `parti members` and the runbook name the command that lists a failing reminder."""

import re
import sys

import pytest

from parti_cli.dev.cluster import DevCluster
from tests.manual.pages import DOCS, written
from tests.manual.terminal import type_in
from tests.process.watching import incident_worker
from tests.support.waiting import wait_until


@pytest.mark.process
def test_the_hinted_command_lists_the_failing_reminder(tmp_path):
    def run(command):
        return type_in(tmp_path, f"parti dev run -- {command}")

    def hints():
        return re.findall(r"keep failing: see `(.*?)`", run("parti members -o json"))

    worker = [sys.executable, incident_worker.__file__, "entities", f"sqlite:///{tmp_path}/a.db"]
    with DevCluster(tmp_path / ".parti" / "dev") as cluster:
        cluster.up(1, partitions=2, worker=worker)
        run("parti entities call Bill one open")
        wait_until(hints, "the hint")
        (command,) = hints()
        assert command.endswith("--failing")
        assert re.search(r"one .*RuntimeError: the bank refuses", run(command))
    on_kubernetes = command.replace("parti entities", "kubectl parti entities orders")
    assert f"`{on_kubernetes}`" in written(DOCS / "runbooks.md")
