"""Finds the rows of receipts that the owner of a partition needs."""

import math
from collections.abc import Iterable
from typing import Final

from parti.entities.stores._interface import Fence

BEFORE_ALL: Final = -(1 << 63)  # is below every row's number


def related_partitions(fence: Fence, moduli: Iterable[int]) -> Iterable[tuple[int, int]]:
    """Yield the modulus and number of each partition that shares keys with that of the fence."""
    for modulus in moduli:
        step = math.gcd(modulus, fence.modulus)
        for partition in range(fence.partition % step, modulus, step):
            yield modulus, partition
