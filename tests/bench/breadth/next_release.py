"""The kind `Shelf` of `kinds.py`, as a release with another field in its records declares it."""

from dataclasses import dataclass
from datetime import datetime

from tests.bench.breadth import kinds


@dataclass
class Item:
    id: int
    name: str
    price: float
    paid: bool
    note: str | None
    tags: list[str]
    at: datetime
    discount: int = 0


Shelf = kinds.list_of("Shelf", Item)
ConvertingShelf = kinds.list_of("Shelf", Item, previous=kinds.Shelf)
