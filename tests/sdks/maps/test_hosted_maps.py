"""Maps in TypeScript and Go, behind the entity host in a cluster with PostgreSQL."""

import asyncio
import collections
import contextlib
import random
import shutil
from pathlib import Path

import asyncpg
import pytest
from click.testing import CliRunner

import parti
from parti.entities._model.maps import new_header, place_of
from parti.entities._runtime.logs import Row
from parti_cli.main import root
from tests.bench.entities.cluster import WAIT_S, cluster_on
from tests.bench.entities.faults import Faults
from tests.bench.usage import cpu_s, descendants
from tests.parti.entities.maps.generator import ENTITIES, KEYS, Traffic
from tests.parti.entities.maps.shelves import DictShelf, Shelf
from tests.parti.entities.tapped import select
from tests.released.programs import TODAY, released
from tests.sdks.deployment import deployment, with_host
from tests.sdks.suites import output
from tests.support.postgres import running_postgres
from tests.support.sdks import go_app, typescript_sdk
from tests.support.seeds import chosen_seeds
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

HERE = Path(__file__).parent
LANGUAGES = ("typescript", "go")
SMALL = 100


class Sized(parti.Entity):
    async def add(self, keys: list[str]) -> int: ...


@pytest.fixture(scope="module")
def postgres():
    with running_postgres("shared_preload_libraries=pg_stat_statements") as server:
        server.sql("CREATE EXTENSION pg_stat_statements")
        yield server


@pytest.fixture(scope="module")
def commands(tmp_path_factory):
    folder = tmp_path_factory.mktemp("maps")
    (folder / "node_modules").mkdir()
    (folder / "node_modules/parti").symlink_to(typescript_sdk())
    script = shutil.copy(HERE / "app.mjs", folder)
    return {"typescript": ["node", str(script)], "go": go_app(HERE / "go")}


def deploy(cluster, application):
    with cluster._changing() as state:
        state.worker_command = application
    cluster.reload_workers()


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(1, new=2))
@pytest.mark.parametrize("language", LANGUAGES)
async def test_a_map_equals_a_dict_under_faults_and_releases(postgres, commands, language, seed):
    async def during(step, *arguments):
        """Each step has its own subscription, which a second death of the application would end."""
        async with traffic.watching(client):
            await traffic.send(client)
            working = asyncio.ensure_future(asyncio.to_thread(step, *arguments))
            while not working.done():
                await traffic.send(client)
                await asyncio.sleep(0.3)
            await working
            await traffic.send(client)
        assert not await asyncio.to_thread(cluster.workers_ended, timeout_s=WAIT_S)

    async def have_maps():
        with contextlib.suppress(parti.NotExecuted):
            return [await client.entity(Shelf, key).read([]) for key in ENTITIES]

    async def is_converted():
        convert = ["entities", "convert", "Shelf", "--addr", cluster.addresses("m2").app]
        result = await asyncio.to_thread(CliRunner().invoke, root, convert)
        assert result.exit_code == 0 or "versions 1 and 2" in result.output, result.output
        return result.exit_code == 0

    url, initial = postgres.fresh_url(), {key: [-1] for key in KEYS[::2]}
    traffic = Traffic(seed, initial)
    with cluster_on(url, members=2, hosted=[*commands[language], "dict"]) as cluster:
        async with parti.Client(cluster.addresses("m2").app) as client:
            for key in (*ENTITIES, "idle"):
                await client.entity(DictShelf, key, timeout=WAIT_S).fill(initial)
            await asyncio.to_thread(deploy, cluster, [*commands[language], "map"])
            await eventually(have_maps, "the hosts' new manifest", WAIT_S)
            faults = Faults(cluster, postgres, random.Random(seed))
            for fault in (faults.split, faults.kill_worker, faults.crash_database):
                await during(fault, "m1")
            await during(deploy, cluster, [*commands[language], "offset"])
            await eventually(is_converted, "the hosts' new version", WAIT_S)
            await traffic.check(client)
    query = "SELECT version, data FROM parti_entity WHERE key ^@ '004idle'"
    assert await select(url, query) == [(2, b'{"left":[999999]}')] * len(initial)


def test_entries_wait_behind_the_last_releases_host(commands, tmp_path):
    def deploy_release(release, host, serves=""):
        cluster.deploy(with_host([*commands["go"], release], store, host.python), serves)

    store, old = f"sqlite:///{tmp_path}/entities.db", released()
    with deployment(tmp_path) as cluster:
        deploy_release("map", TODAY)
        assert "ok" in cluster.call("Shelf.run", "a", [[["set", "left", "k", 1]]])
        deploy_release("dict", old)
        assert "ok" in cluster.call("Shelf.fill", "b", [{"k": [2]}])
        assert cluster.call("Shelf.fill", "a", [{}], timeout_ms=1000)["executed"] == "NO"
        deploy_release("map", TODAY)
        for key, value in (("a", [1]), ("b", [2])):
            assert cluster.call("Shelf.read", key, [[["get", "left", "k"]]])["ok"]["seen"] == [
                value
            ]


def test_the_last_releases_host_refuses_an_application_with_maps(tmp_path):
    program = """
from parti_host.manifest import read_manifest
try:
    read_manifest(b'{"protocol":3,"kinds":{"A":{"methods":{},"maps":["a"]}}}')
except ValueError as error:
    print(error)
"""
    assert "update parti" in output([released().python, "-I", "-c", program], tmp_path)


@pytest.mark.parametrize(
    ("entries", "turns"),
    [(200, 5), pytest.param(1_000_000, 100, marks=[pytest.mark.long, pytest.mark.alone])],
)
async def test_a_turn_takes_two_statements_at_any_size(postgres, commands, entries, turns):
    """With a million entries, it also compares the CPU time of all processes of the cluster."""
    url, chance, sizes = postgres.fresh_url(), random.Random(0), (SMALL, entries)
    server = int((postgres.folder / "data/postmaster.pid").read_text().split()[0])

    async def add(size):
        for _ in range(turns):
            keys = [f"{n:016}" for n in chance.sample(range(size), 20)]
            assert await client.entity(Sized, str(size), timeout=WAIT_S).add(keys) == len(keys)

    with cluster_on(url, members=1, hosted=[*commands["go"], "map"]) as cluster:
        for size in sizes:
            await fill(url, size)
        async with parti.Client(cluster.addresses("m1").app) as client:
            for language in LANGUAGES:
                await asyncio.to_thread(deploy, cluster, [*commands[language], "map"])
                for size in sizes:  # loads the entities, and warms up
                    await add(size)
                member, used_s = cluster.member("m1"), collections.Counter()
                parents = [member.worker.pid, member.host.pid, member.sidecar.pid, server]
                pids = [x for parent in parents for x in (parent, *descendants(parent))]
                postgres.sql("SELECT pg_stat_statements_reset()")
                for size in sizes * 4:  # they alternate, so that other load affects them equally
                    used_s[size] -= cpu_s(pids)
                    await add(size)
                    used_s[size] += cpu_s(pids)
                assert statements(postgres) == {
                    "parti_load": 8 * turns,
                    "parti_run_commit": 8 * turns,
                }
                shown = {size: f"{x * 1000 / (4 * turns):.2f} ms" for size, x in used_s.items()}
                print(language, shown)  # noqa: T201 - the figures of the manual
                assert entries < 1_000_000 or used_s[entries] <= 1.5 * used_s[SMALL]


def statements(postgres):
    """Return how often workers have called each routine that reads or writes entities."""
    query = """SELECT substring(query from 'parti_(?:load|run_commit|keys\\w*)'), sum(calls)
        FROM pg_stat_statements GROUP BY 1"""
    rows = (line.split("|") for line in postgres.sql(query).split())
    return {name: int(count) for name, count in rows if name}


async def fill(url, size):
    """Insert an entity and its entries with SQL, which is much quicker than turns."""
    header = new_header("entries", 1)._replace(end=size)
    row = Row(None, {"entries": header}).encoded()
    link = await asyncpg.connect(url)
    try:
        await link.execute("INSERT INTO parti_entity VALUES ('Sized', $1, $2, $3)", str(size), *row)
        await link.execute(
            """INSERT INTO parti_entity SELECT $1, $2 || lpad(n::text, 16, '0'), 1, $3
            FROM generate_series(0, $4 - 1) AS n""",
            *place_of(("Sized", str(size)), header),
            b'{"entries":{"meter":"api","quantity":1}}',
            size,
        )
    finally:
        await link.close()
