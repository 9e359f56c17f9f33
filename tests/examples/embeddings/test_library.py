"""The entity of the embeddings example, with a model that counts letters, and its manifest."""

from __future__ import annotations

import asyncio
import string
from contextlib import nullcontext

import jsonschema
import numpy as np
import pytest
import yaml

import parti
from examples.embeddings import library
from examples.embeddings.batcher import Batcher
from examples.embeddings.library import Library, Rejected
from parti.entities.testing import Sandbox
from parti_operator.spec import parse
from tests.charts import crd
from tests.parti_operator.defaults import SIDECAR_IMAGE, with_defaults
from tests.support.layout import ROOT


def count_letters(texts):
    if "" in texts:
        raise ValueError("the text is empty")
    counts = np.array([[*map(text.count, string.ascii_lowercase)] for text in texts], np.float32)
    return counts / np.linalg.norm(counts, axis=1, keepdims=True)


class Importer(parti.Entity):
    async def send(self, tenant: str, text: str) -> None:
        self.tell(Library.add, tenant, text)


@pytest.fixture
def batcher():
    return Batcher(count_letters)


@pytest.fixture
async def box(monkeypatch, batcher):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    async with Sandbox(Library, Importer, lifespan=nullcontext(batcher)) as sandbox:
        yield sandbox


async def found(box, tenant, text):
    return [(x.position, x.text) for x in await box.entity(Library, tenant).search(text)]


@pytest.mark.slow
async def test_searches_see_each_document_of_their_tenant_once(box):
    assert await found(box, "acme", "a") == []
    await box.entity(Library, "other").add("a")
    expected = []
    for position, text in enumerate(("abc", "ab", "aab")):
        assert await box.entity(Library, "acme").add(text) == position
        expected.insert(0, (position, text))
        assert await asyncio.gather(*(found(box, "acme", "a") for _ in range(4))) == [expected] * 4
    await box.restart()
    assert await found(box, "acme", "a") == expected


@pytest.mark.slow
async def test_a_tenant_that_an_operator_has_deleted_starts_with_an_empty_index(box):
    await box.entity(Library, "acme").add("old")
    assert await found(box, "acme", "a") == [(0, "old")]
    await box.client.send(key="acme", payload='{"call": "Library.|delete", "id": "1"}')
    await box.entity(Library, "acme").add("new")
    assert await found(box, "acme", "a") == [(0, "new")]


@pytest.mark.slow
async def test_invalid_requests_are_rejected_and_save_nothing(box, monkeypatch):
    monkeypatch.setattr(library, "DOCUMENTS_MAX", 1)
    acme = box.entity(Library, "acme")
    for text, cause in (("", "empty"), ("é" * 1001, "2002 bytes")):
        for method in (acme.add, acme.search):
            with pytest.raises(Rejected, match=cause):
                await method(text)
    with pytest.raises(Rejected, match="-1"):
        await acme.search("a", -1)
    assert await acme.add("a") == 0
    with pytest.raises(Rejected, match="1 documents"):
        await acme.add("b")


@pytest.mark.slow
async def test_a_full_queue_fails_a_call_and_only_delays_a_tell(box, batcher, monkeypatch):
    monkeypatch.setattr(batcher, "_waiting_max", 0)
    with pytest.raises(parti.HandlerFailed, match="BusyError"):
        await found(box, "acme", "a")
    await box.entity(Importer, "a").send("acme", "late")
    await box.advance(10)
    monkeypatch.setattr(batcher, "_waiting_max", 256)
    assert await found(box, "acme", "a") == []
    await box.run_for(600)
    assert await found(box, "acme", "a") == [(0, "late")]


def test_the_operator_accepts_the_manifest():
    resource = yaml.safe_load((ROOT / "examples/embeddings/cluster.yaml").read_text())
    jsonschema.Draft202012Validator(crd.schema()).validate(resource)
    assert not list(crd.unknown_fields({"spec": resource["spec"]}, crd.schema()))
    resource["metadata"] |= {"uid": "a-uid", "generation": 1, "namespace": "default"}
    assert parse(with_defaults(resource), SIDECAR_IMAGE).replicas == 3
