"""A tenant's search index: a vector for each document. This module knows nothing of parti."""

import hashlib

import numpy as np
from numpy.typing import NDArray

DOCUMENTS, DIMENSIONS = 100_000, 128  # 51 MB
RESULTS = 3


def read_vectors(tenant: bytes) -> NDArray[np.float32]:
    """Generate the same vectors in every pod. A real service would download them here."""
    random = np.random.default_rng(int.from_bytes(hashlib.sha256(tenant).digest()))
    vectors = random.random((DOCUMENTS, DIMENSIONS), dtype=np.float32)
    vectors -= 0.5
    return vectors


class Index:
    """Finds similar documents by the cosine of their vectors."""

    def __init__(self, tenant: bytes) -> None:
        """Load the vectors, and scale them in place so that a load needs no second copy."""
        self._vectors = vectors = read_vectors(tenant)
        vectors /= np.sqrt(np.einsum("ij,ij->i", vectors, vectors))[:, np.newaxis]

    def similar(self, document: int) -> list[int]:
        """Return the other documents that are most like this one, the best first."""
        if not 0 <= document < len(self._vectors):
            raise ValueError(f"no document {document}: choose 0 to {len(self._vectors) - 1}")
        scores = self._vectors @ self._vectors[document]
        scores[document] = -np.inf
        best = np.argpartition(scores, -RESULTS)[-RESULTS:]
        return sorted(map(int, best), key=lambda each: -scores[each])
