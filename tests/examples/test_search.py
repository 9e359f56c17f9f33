"""The search example: its answers, its loads and its memory, also while members come and go."""

import asyncio
import itertools
import json
import runpy
import sys
import threading
import weakref
from collections import Counter
from types import SimpleNamespace

import jsonschema
import numpy as np
import pytest
import yaml

import parti
from examples.search import index
from parti.testing import FakeSidecar
from parti_cli.dev.cluster import DevCluster
from parti_operator.spec import parse
from tests.charts import crd
from tests.manual.pages import ROOT
from tests.manual.terminal import follow, type_in
from tests.parti_operator.defaults import SIDECAR_IMAGE, with_defaults
from tests.support.waiting import DEADLINE_S, eventually, until

EXAMPLE = ROOT / "examples/search"
DOCUMENTS = (0, 17, 99)


def reference(tenant):
    """Return the answers by document, from a full sort in double precision."""
    vectors = index.read_vectors(tenant.encode()).astype(np.float64)
    lengths = np.linalg.norm(vectors, axis=1)
    return {x: np.argsort(-(vectors @ vectors[x]) / lengths)[1:4].tolist() for x in DOCUMENTS}


@pytest.fixture
async def service(monkeypatch):
    """The worker with small indexes in one partition. Tenants named "slow..." wait for `gate`."""
    loads, alive, gate = [], weakref.WeakSet(), threading.Event()

    class Watched(index.Index):
        def __init__(self, tenant):
            alive.add(self)
            loads.append(tenant.decode())
            assert not tenant.startswith(b"slow") or gate.wait(DEADLINE_S)
            if tenant == b"missing":
                raise FileNotFoundError(tenant)
            super().__init__(tenant)

    async def ask(tenant, document=17, **options):
        return json.loads((await client.send(key=tenant, payload=str(document), **options)).payload)

    monkeypatch.setattr(index, "DOCUMENTS", 100)
    monkeypatch.setattr(index, "Index", Watched)
    async with FakeSidecar(partitions=1) as sidecar, parti.Client(sidecar.address) as client:
        monkeypatch.setenv("PARTI_ADDRESS", sidecar.address)
        program = SimpleNamespace(**runpy.run_path(str(EXAMPLE / "search.py")))
        with program.loaders:
            async with program.worker:
                yield SimpleNamespace(
                    ask=ask, loads=loads, alive=alive, gate=gate, sidecar=sidecar, program=program
                )
                gate.set()


async def test_a_load_runs_once_and_delays_no_other_tenant(service):
    slow = asyncio.gather(*(service.ask("slow", document) for document in DOCUMENTS))
    await until(lambda: service.loads)
    answer = await service.ask("acme")
    service.gate.set()
    assert await slow == list(reference("slow").values())
    assert answer == reference("acme")[17] != reference("slow")[17]
    assert service.loads == ["slow", "acme"]


async def test_the_least_recently_used_index_is_freed(service):
    for number in range(20):
        await service.ask("busy")
        await service.ask(f"t{number}")
    assert len(service.alive) == service.program.INDEXES_MAX
    assert await service.ask("t0") == reference("t0")[17]
    assert (service.loads.count("busy"), service.loads.count("t0")) == (1, 2)


@pytest.mark.slow
async def test_a_call_that_finds_no_loader_in_time_fails_and_loads_nothing(service):
    slow = asyncio.gather(service.ask("slow1"), service.ask("slow2"))
    await until(lambda: len(service.loads) == 2)
    with pytest.raises(parti.HandlerFailed, match="TimeoutError"):
        await service.ask("acme", timeout=3)
    service.gate.set()
    await slow
    assert "acme" not in service.loads


async def test_a_move_frees_the_indexes_and_leaves_waiting_loads_to_the_next_owner(service):
    await service.ask("warm")
    calls = asyncio.gather(*map(service.ask, ("slow1", "slow2", "waiting")))
    await until(lambda: len(service.loads) == 3)
    move = asyncio.create_task(service.sidecar.move(0))
    await until(lambda: not service.program.worker.partitions)
    service.gate.set()
    await asyncio.gather(calls, move)
    assert list(service.program.indexes) == [(0, b"waiting")]
    await until(lambda: len(service.alive) == 1)


@pytest.mark.parametrize(
    ("tenant", "document", "named"),
    [("a", -1, "-1"), ("a", 100, "100"), ("a", "first", "first"), ("missing", 0, "missing")],
)
async def test_a_failed_call_names_its_cause_and_keeps_no_loader(service, tenant, document, named):
    for _ in range(service.program.LOADS_MAX):
        with pytest.raises(parti.HandlerFailed, match=named):
            await service.ask(tenant, document)
    assert await service.ask("acme") == reference("acme")[17]


def test_the_operator_accepts_the_manifest():
    resource = yaml.safe_load((EXAMPLE / "cluster.yaml").read_text())
    jsonschema.Draft202012Validator(crd.schema()).validate(resource)
    assert not list(crd.unknown_fields({"spec": resource["spec"]}, crd.schema()))
    resource["metadata"] |= {"uid": "a-uid", "generation": 1, "namespace": "default"}
    assert parse(with_defaults(resource), SIDECAR_IMAGE).replicas == 3


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_session_prints_what_it_shows(tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    with DevCluster(tmp_path / ".parti" / "dev"):
        follow(EXAMPLE / "README.md", tmp_path)


@pytest.mark.process
@pytest.mark.timeout(300)
async def test_every_answer_is_right_through_an_added_a_drained_and_a_killed_member(tmp_path):
    tenants = {parti.partition_of(f"t{number}", 8): f"t{number}" for number in range(99)}.values()
    expected = {tenant: reference(tenant) for tenant in tenants}
    answers, epochs = Counter(), {}

    async def keep_asking(tenant):
        for document in itertools.cycle(DOCUMENTS):
            reply = await client.send(key=tenant, payload=str(document), idempotent=True)
            assert json.loads(reply.payload) == expected[tenant][document]
            answers[tenant] += 1
            epochs[tenant] = reply.epoch
            await asyncio.sleep(0.05)

    async def until_all_are_answered():
        needed = answers + Counter(dict.fromkeys(tenants, len(DOCUMENTS)))
        await eventually(lambda: answers >= needed, "every tenant is answered")

    async def change(command, member, share):
        before = dict(epochs)
        await asyncio.to_thread(type_in, tmp_path, command)
        await eventually(lambda: cluster.status(member).partitions_owned == share, command)
        await until_all_are_answered()
        assert epochs != before, f"{command} has moved no tenant"

    worker = ["env", "OMP_NUM_THREADS=1", sys.executable, "-m", "examples.search.search"]
    with DevCluster(tmp_path / ".parti" / "dev") as cluster:
        cluster.up(3, partitions=8, worker=worker, sidecar_arguments=["--worker-silence-ms=5000"])
        assert not cluster.workers_ended()
        cluster.wait_balanced()
        async with (
            parti.Client(cluster.addresses("m1").app) as client,
            asyncio.TaskGroup() as tasks,
        ):
            callers = [tasks.create_task(keep_asking(tenant)) for tenant in tenants]
            await until_all_are_answered()
            await change("parti dev add", "m4", 2)
            await change("parti dev run -- parti drain m2", "m2", 0)
            await change("parti dev kill m3", "m4", 4)
            for caller in callers:
                caller.cancel()
