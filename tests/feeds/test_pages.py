"""Run the code of the pages on feeds and the bridge example unchanged."""

import re
import sys
from pathlib import Path

import asyncpg
import pytest

import parti
from parti.testing import FakeSidecar
from tests.feeds.commands import parti_command, python
from tests.feeds.database import ADVANCE, CREATE, PAGE, TAKE_OVER
from tests.feeds.memory import Seen
from tests.feeds.servers import Nats
from tests.manual.pages import DOCS, ROOT, blocks
from tests.support.postgres import running_postgres
from tests.support.waiting import eventually

pytestmark = pytest.mark.process

[WORKER] = blocks(PAGE, "python")
[OWN_SOURCE] = blocks(DOCS / "reference/feeds.md", "python")


async def prepare_as_shown(page: str, nats: Nats) -> None:
    ((line, printed),) = re.findall(r"\$ parti (nats .*)\n(.*\n)", page)
    assert await parti_command(f"{line} --server {nats.address}") == printed


@pytest.mark.external
async def test_the_first_worker_of_the_page_prints_a_record(nats: Nats) -> None:
    await prepare_as_shown(PAGE.read_text(), nats)
    await nats.publish("orders.alice", "paid")
    async with FakeSidecar(partitions=64) as sidecar, python(sidecar, nats, "-c", WORKER) as worker:
        assert await worker.stdout.readline() == b"alice paid\n"


@pytest.mark.external
async def test_prepare_adopts_an_existing_stream_of_arloliu_parti(nats: Nats) -> None:
    await nats.call("STREAM.CREATE", "EVENTS", {"name": "EVENTS", "subjects": ["events.>"]})
    await nats.publish("events.3.a", 1)
    await prepare_as_shown(PAGE.with_name("from-arloliu-parti.md").read_text(), nats)


async def test_the_custom_source_of_the_page_is_read(
    sidecar: FakeSidecar, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "events.txt").write_text("a 1\na 2\n")
    seen, names = Seen(), {}
    exec(OWN_SOURCE, names)
    async with parti.Worker(seen, sidecar.address, sources=[names["Lines"]()]):
        await seen.wait(2)
    assert seen.by_key() == {"a": [1, 2]}


@pytest.mark.external
async def test_the_fencing_statements_work_in_postgres() -> None:
    take_over, advance = (
        sql.replace(":slot", "$1").replace(":epoch", "$2").replace(":position", "$3")
        for sql in (TAKE_OVER, ADVANCE)
    )
    with running_postgres() as server:
        connection = await asyncpg.connect(server.fresh_url())
        try:
            await connection.execute(CREATE)
            assert await connection.fetchval(take_over, "s", 1) is None
            assert await connection.execute(advance, "s", 1, "a") == "UPDATE 1"
            assert await connection.execute(advance, "s", 1, "a") == "UPDATE 0"
            assert [await connection.fetchval(take_over, "s", n) for n in (2, 1)] == ["a", "a"]
            assert await connection.execute(advance, "s", 1, "b") == "UPDATE 0"
        finally:
            await connection.close()


@pytest.mark.external
async def test_the_bridge_empties_a_work_queue_in_order(nats: Nats, sidecar: FakeSidecar) -> None:
    async def holds(count: int) -> bool:
        return (await nats.call("STREAM.INFO", "JOBS"))["state"]["messages"] == count

    queue = {"name": "JOBS", "subjects": ["jobs.*"], "retention": "workqueue"}
    await nats.call("STREAM.CREATE", "JOBS", queue)
    await nats.publish("jobs.a", 1, 2, 3)
    seen = Seen()
    seen.failing = {"2"}
    bridge = str(ROOT / "examples" / "bridge" / "bridge.py")
    async with parti.Worker(seen, sidecar.address), python(sidecar, nats, bridge, "JOBS"):
        await eventually(lambda: seen.begun.count("2") > 1, "it is tried again")
        await eventually(lambda: holds(2), "only what has run is deleted")
        seen.failing.clear()
        await eventually(lambda: holds(0), "the queue is empty")
    assert seen.by_key() == {"a": [1, 2, 3]}


@pytest.mark.parametrize(
    ("extra", "library"), [("nats",) * 2, ("redis",) * 2, ("kafka", "aiokafka")]
)
def test_a_missing_extra_is_named(
    extra: str, library: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in list(sys.modules):
        if name.startswith(f"parti.{extra}"):
            monkeypatch.delitem(sys.modules, name)
        elif name.partition(".")[0] == library:
            monkeypatch.setitem(sys.modules, name, None)
    with pytest.raises(ImportError, match=rf"pip install 'parti\[{extra}\]'"):
        __import__(f"parti.{extra}")
