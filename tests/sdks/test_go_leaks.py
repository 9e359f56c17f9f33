"""After `Close` and after a shutdown, goleak finds no goroutine of the Go SDK."""

from pathlib import Path

import pytest

from tests.sdks.deployment import deployment, wait_until
from tests.sdks.suites import output
from tests.support.sdks import go_worker_app

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]


def test_neither_the_client_nor_the_server_leaves_a_goroutine(tmp_path):
    app = go_worker_app(Path(__file__).with_name("leaks"))
    with deployment(tmp_path, entity_store="sqlite") as hosted:
        hosted.deploy(app, serves="Counter.add")
        printed = output([*app, "client"], tmp_path, PARTI_URL=hosted.url)
        assert printed.splitlines() == ["open: true", "ended: true true true", "leaks: <nil>"]
        hosted.cluster.reload_workers()
        stopped = tmp_path / "stopped"
        wait_until(lambda: stopped.exists() and stopped.read_text())
        assert stopped.read_text() == "<nil> <nil>"
