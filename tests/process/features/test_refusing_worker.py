"""A worker that refuses its partitions is named by `parti dev` and in its callers' errors."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

import parti
from parti.entities.stores import Fence, store_at
from parti_cli.dev.cluster import DevCluster
from parti_cli.main import root

pytestmark = pytest.mark.process

_WORKER = """
import parti
class Counter(parti.Entity):
    pass
parti.EntityWorker(Counter, store="sqlite:///counters.db").run_forever()
"""


async def leave_database_of_another_cluster(url: str) -> None:
    store = store_at(url)
    await store.take("former", [Fence(2, 0, 1, 1)])
    await store.close()


@pytest.mark.timeout(200)
def test_the_database_of_a_former_cluster_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "counter.py").write_text(_WORKER)
    asyncio.run(leave_database_of_another_cluster(f"sqlite:///{tmp_path}/counters.db"))
    up = ["dev", "up", "-n", "1", "--partitions", "2", "--worker", f"{sys.executable} counter.py"]
    with DevCluster(tmp_path / ".parti/dev") as cluster:
        said = CliRunner().invoke(root, up).stderr
        with (
            parti.SyncClient(cluster.addresses("m1").app) as client,
            pytest.raises(parti.NotExecuted, match="belongs to cluster former"),
        ):
            client.send(key="a", timeout=6)
        status = CliRunner().invoke(root, ["dev", "status"])
        assert (status.exit_code, "belongs to cluster former" in status.stderr) == (0, True)
        # On a slow machine, `up` returns before the worker attaches; `restart` reports the same.
        if "refuses" not in said:
            said = CliRunner().invoke(root, ["dev", "restart"]).stderr
        (tmp_path / "counter.py").write_text("import signal; signal.pause()")  # still loading
        reloaded = CliRunner().invoke(root, ["dev", "reload"])
        assert cluster.status("m1").troubles
    assert reloaded.exit_code == 0
    assert "has not attached yet" in reloaded.stderr
    assert "refuses" not in reloaded.stderr
    assert "m1 refuses its partitions" in said
    assert "belongs to cluster former" in said
