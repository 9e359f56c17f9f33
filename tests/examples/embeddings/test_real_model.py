"""The embeddings example and the guides to models, with all-MiniLM-L6-v2 on real clusters."""

import asyncio
import itertools
import json
import subprocess
import sys
from collections import Counter

import numpy as np
import pytest

import parti
from examples.embeddings.demo import DOCUMENTS, QUESTIONS
from examples.embeddings.library import Library, Rejected
from parti_cli.dev.cluster import DevCluster
from tests.bench.usage import resident_mb
from tests.kube.scenarios.console import commands, difference
from tests.manual.page_modules import module
from tests.manual.pages import DOCS, ROOT, blocks, written
from tests.manual.terminal import follow, type_in
from tests.support.embedding_model import model_environment, model_folder
from tests.support.waiting import eventually

pytestmark = [pytest.mark.external, pytest.mark.process, pytest.mark.timeout(400)]

PAGES = (DOCS / "build/computing.md", DOCS / "build/model-per-key.md")
TEXTS = [*DOCUMENTS["bakery"], *DOCUMENTS["garage"], "Crème brûlée, 蛋糕 and 🎂. " * 8]
# The model's direct result: each text alone, without the example's padding, grouping and pooling.
DIRECTLY = """
import json, sys, numpy as np, onnxruntime, tokenizers
session = onnxruntime.InferenceSession(sys.argv[1] + "/onnx/model.onnx")
tokenizer = tokenizers.Tokenizer.from_file(sys.argv[1] + "/tokenizer.json").compile()
for text in sys.argv[2:]:
    ids = np.array([tokenizer.encode(text, padding=None).ids])
    inputs = dict(input_ids=ids, attention_mask=np.ones_like(ids), token_type_ids=0 * ids)
    mean = session.run(None, inputs)[0][0].mean(axis=0)
    print(json.dumps((mean / np.linalg.norm(mean)).tolist()))
"""
# Runs the page's tenants.py, and records how many models exist after each load.
COUNTING = """
import runpy, weakref, model
alive, load = weakref.WeakSet(), model.Model.__init__
def counted(self):
    alive.add(self)
    load(self)
    self.itself = self  # as in the models of sentence-transformers
    with open("counts", "a") as counts:
        print(len(alive), file=counts)
model.Model.__init__ = counted
runpy.run_path("tenants.py", run_name="__main__")
"""


@pytest.fixture(autouse=True)
def _downloaded_model(monkeypatch, tmp_path):
    for name, value in model_environment().items():
        monkeypatch.setenv(name, value)
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    monkeypatch.chdir(tmp_path)


def run_python(*arguments, folder=None):
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)


def direct_vectors(texts):
    done = run_python("-c", DIRECTLY, model_folder(), *texts)
    assert done.returncode == 0, done.stderr
    return dict(zip(texts, map(np.array, map(json.loads, done.stdout.splitlines())), strict=True))


async def unless_busy(method, *arguments):
    """Return the result of a call, which is retried while the worker rejects it as overloaded."""
    results = []

    async def is_answered():
        try:
            results.append(await method(*arguments))
        except parti.HandlerFailed as error:
            if "Busy" not in error.message:
                raise
        return bool(results)

    await eventually(is_answered, "the call is not rejected", 300)
    return results[0]


def test_the_session_of_the_example_prints_what_it_shows(tmp_path):
    install, *session = commands(written(ROOT / "examples/embeddings/README.md"))
    assert install.command == "pip install -r examples/embeddings/requirements.txt"  # has run
    with DevCluster(tmp_path / ".parti" / "dev"):
        printed = [type_in(tmp_path, pasted.command) for pasted in session]
    assert not any(map(difference, session, printed)), printed
    assert "contains no nuts" in printed[3]


def test_the_sessions_of_the_page_print_what_they_show(tmp_path):
    (tmp_path / "batcher.py").write_text((ROOT / "examples/embeddings/batcher.py").read_text())
    with DevCluster(tmp_path / ".parti" / "dev"):
        for page in PAGES:
            follow(page, tmp_path)


def test_a_wrong_folder_is_named(monkeypatch):
    monkeypatch.setenv("MODEL_FOLDER", "elsewhere")
    assert "no elsewhere/onnx/model.onnx" in run_python("-m", "examples.embeddings.library").stderr


async def test_searches_equal_the_direct_result_through_an_added_drained_and_killed_member(
    tmp_path, monkeypatch
):
    vectors = direct_vectors([*TEXTS, *QUESTIONS])
    tenants = {parti.partition_of(f"t{number}", 8): f"t{number}" for number in range(99)}.values()
    added, rounds = {tenant: [] for tenant in tenants}, Counter()
    stopping = asyncio.Event()

    async def check_search(library, texts, question):
        matches = await unless_busy(library.search, question, 100)
        scores = [vectors[text] @ vectors[question] for text in texts]
        best = sorted(scores, reverse=True)[:100]
        assert [match.score for match in matches] == pytest.approx(best, abs=1e-4)
        assert [scores[match.position] for match in matches] == pytest.approx(best, abs=1e-4)
        assert len({x.position for x in matches if x.text == texts[x.position]}) == len(best)

    async def check_rejection(library, text, cause):
        with pytest.raises(Rejected, match=cause):
            await unless_busy(library.search, text)

    async def keep_working(offset, tenant):
        library, texts = client.entity(Library, tenant, timeout=120), added[tenant]
        bad = itertools.cycle([(" ", "empty"), ("a " * 300, "302 tokens")])
        while not stopping.is_set():
            texts.append(TEXTS[(offset + len(texts)) % len(TEXTS)])
            assert await unless_busy(library.add, texts[-1]) == len(texts) - 1
            searches = (check_search(library, texts, question) for question in QUESTIONS)
            await asyncio.gather(*searches, check_rejection(library, *next(bad)))
            rounds[tenant] += 1
            await asyncio.sleep(0.3)

    async def until_all_are_served():
        needed = rounds + Counter(dict.fromkeys(tenants, 2))
        await eventually(lambda: rounds >= needed, "every tenant is served", 120)

    async def change(command, member, share):
        await asyncio.to_thread(type_in, tmp_path, command)
        await eventually(lambda: cluster.status(member).partitions_owned == share, command, 120)
        await until_all_are_served()

    monkeypatch.setenv("MODEL_FOLDER", model_folder())
    monkeypatch.setenv("HF_HOME", str(tmp_path / "empty"))
    with DevCluster(tmp_path / ".parti" / "dev") as cluster:
        cluster.up(3, partitions=8, worker=[sys.executable, "-m", "examples.embeddings.library"])
        assert not cluster.workers_ended(timeout_s=120)
        async with (
            parti.Client(cluster.addresses("m1").app) as client,
            asyncio.TaskGroup() as tasks,
        ):
            for offset, tenant in enumerate(tenants):
                tasks.create_task(keep_working(offset, tenant))
            await until_all_are_served()
            await change("parti dev add", "m4", 2)
            await change("parti dev run -- parti drain m2", "m2", 0)
            await change("parti dev kill m3", "m4", 4)
            stopping.set()


@pytest.mark.long
@pytest.mark.alone
async def test_forty_keys_with_a_model_each_never_hold_more_than_ten(tmp_path, monkeypatch):
    files = {code[2:].partition("\n")[0]: code for x in PAGES for code in blocks(x, "python")}
    for name in ("model.py", "tenants.py"):
        (tmp_path / name).write_text(files[name])
    page, expected = module(monkeypatch, "tenants", files["tenants.py"]), direct_vectors(QUESTIONS)
    sizes_mb = []

    async def ask_all(key):
        tenant = client.entity(page.Tenant, key, timeout=120)
        for text in QUESTIONS:
            vector = await unless_busy(tenant.predict, text)
            assert vector == pytest.approx(expected[text], abs=1e-4)
            sizes_mb.append(resident_mb(cluster.member("m1").worker.pid))

    with DevCluster(tmp_path / ".parti" / "dev") as cluster:
        cluster.up(1, partitions=8, worker=[sys.executable, "-c", COUNTING])
        async with parti.Client(cluster.addresses("m1").app) as client:
            await asyncio.gather(*(ask_all(f"t{number}") for number in range(40)))
    counts = [*map(int, (tmp_path / "counts").read_text().split())]
    sys.stdout.write(f"{len(counts)} loads, at most {max(counts)} models, {max(sizes_mb):.0f} MB\n")
    assert len(counts) >= 40
    assert max(counts) <= 10
    assert max(sizes_mb) < 2_000  # the weights of 40 models have 3,600 MB


@pytest.mark.long
@pytest.mark.alone
def test_the_benchmark_prints_its_figures():
    options = ["--cores=2", "--rounds=1", "--seconds=0.2"]
    done = run_python("-m", "tests.bench.embeddings", *options, folder=ROOT)
    sys.stdout.write(done.stdout)
    assert "answered within 1 s" in done.stdout, done.stderr
