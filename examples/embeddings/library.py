"""A semantic search: each tenant's documents are one entity, and all tenants share one model."""

import asyncio
import os
from contextlib import nullcontext
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

import parti
from examples.embeddings.batcher import Batcher

# An index takes up to 7 MB, so the idle ones of a worker take up to 450 MB.
DOCUMENTS_MAX, TEXT_BYTES_MAX, AWAKE_MAX = 2_000, 2_000, 64
DELAY_MAX_S = 0.25  # a quarter of the callers' timeout, if that is one second
STORED = np.dtype("<f4")  # the same byte order on every machine


class Rejected(parti.EntityError):
    """The request is invalid, so a retry would fail again."""


@dataclass
class Document:
    text: str
    vector: bytes


@dataclass
class Match:
    position: int
    text: str
    score: float


class Index:
    """The documents of one tenant, with their vectors in one matrix."""

    def __init__(self) -> None:
        self.texts: list[str] = []
        self._vectors = np.empty(0, STORED)

    def extend(self, documents: list[Document]) -> None:
        added = np.frombuffer(b"".join(each.vector for each in documents), STORED)
        self._vectors = np.concatenate([self._vectors, added])
        self.texts += [each.text for each in documents]

    def nearest(self, query: NDArray[np.float32], count: int) -> list[Match]:
        """Return the documents that are most similar to the query, the best first."""
        scores = self._vectors.reshape(-1, len(query)) @ query
        best = np.argsort(-scores, kind="stable")[:count].tolist()
        return [Match(each, self.texts[each], float(scores[each])) for each in best]


async def embed(batcher: Batcher, text: str) -> NDArray[np.float32]:
    if (size := len(text.encode())) > TEXT_BYTES_MAX:
        raise Rejected(f"the text has {size} bytes: split it into parts of {TEXT_BYTES_MAX}")
    try:
        vector: NDArray[np.float32] = await batcher.submit(text)
    except ValueError as error:
        raise Rejected(str(error)) from None
    return vector


class Library(parti.Entity):
    """The documents of the tenant that its key names."""

    batcher = parti.Resources[Batcher]()
    documents: parti.Log[Document]

    def __init__(self) -> None:
        self._index, self._loading = Index(), asyncio.Lock()

    async def add(self, text: str) -> int:
        """Save a document with its vector, and return its position."""
        if self.documents.end >= DOCUMENTS_MAX:
            raise Rejected(f"{self.key} has {DOCUMENTS_MAX} documents already, which is the limit")
        vector = await embed(self.batcher, text)
        return self.documents.append(Document(text, vector.astype(STORED).tobytes()))

    @parti.shared
    async def search(self, text: str, count: int = 3) -> list[Match]:
        """Return the documents that are closest in meaning. Searches run concurrently."""
        if not 1 <= count <= 100:
            raise Rejected(f"count is {count}: choose 1 to 100")
        query = await embed(self.batcher, text)
        # A shared method reads only committed entries, so the index never has to be rolled back.
        async with self._loading:
            if (start := len(self._index.texts)) < self.documents.end:
                self._index.extend(await self.documents.read(start))
        return self._index.nearest(query, count)


if __name__ == "__main__":
    from examples.embeddings.model import Model  # here, so that callers need no model

    # The model loads before the worker attaches and gets partitions.
    lifespan = nullcontext(Batcher(Model().embed, delay_max=DELAY_MAX_S))
    store = os.environ.get("STORE", "sqlite:///embeddings.db")
    parti.EntityWorker(Library, store=store, awake_max=AWAKE_MAX, lifespan=lifespan).run_forever()
