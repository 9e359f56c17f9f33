"""Draws inputs of mixed types from a seed."""

import itertools
import random
from typing import Any, Final

_WORDS: Final = ("order", "Zoë", "naïve", "東京", "a&b", "it's", 'a "b"', "x/y", "42", "warehouse")
_SERIALS: Final = itertools.count()


def fresh_name() -> str:
    """Return a key or a prefix that this process has not used yet."""
    return f"n{next(_SERIALS):06}"


class Inputs:
    def __init__(self, seed: int, size: int) -> None:
        self.seed = seed
        self.size = size
        self.random = random.Random(seed)

    def text(self) -> str:
        return " ".join(self.random.choices(_WORDS, k=self.random.randint(1, 8)))

    def texts(self, count: int = 0) -> list[str]:
        return [self.text() for _ in range(count or self.size)]

    def kilobytes(self, count: int) -> str:
        """Return a text of about so many kB in UTF-8."""
        return " ".join(self.texts(40)).encode().ljust(1000)[:1000].decode(errors="ignore") * count

    def pairs(self, prefix: str, count: int = 0) -> list[tuple[str, str]]:
        """Return keys under a prefix with their values, in random order."""
        pairs = [(f"{prefix}/{number:05}", text) for number, text in enumerate(self.texts(count))]
        return self.random.sample(pairs, len(pairs))

    def records(self, count: int = 0) -> list[dict[str, Any]]:
        """Return the JSON form of `kinds.Record`s, with about 150 bytes each."""
        draw = self.random
        return [
            {
                "id": draw.randrange(10 ** draw.randint(1, 12)),
                "name": self.text(),
                "price": draw.randrange(100_000) + 0.25,
                "paid": draw.random() < 0.5,
                "note": draw.choice([None, *_WORDS[:2]]),
                "tags": draw.sample(_WORDS, draw.randint(0, 2)),
                "at": f"2030-{draw.randint(1, 12):02}-{draw.randint(1, 28):02}T12:00:00Z",
            }
            for _ in range(count or self.size)
        ]

    def deployments(self) -> list[dict[str, Any]]:
        """Return Deployments with the names app0, app1 and so on."""

        def deployment(name: str) -> dict[str, Any]:
            env = [{"name": f"V{n}", "value": text} for n, text in enumerate(self.texts(10))]
            pod = {"containers": [{"name": "app", "image": "app:1", "env": env}]}
            spec = {"replicas": self.random.randint(3, 9), "selector": {"matchLabels": {"a": name}}}
            spec["template"] = {"metadata": {"labels": {"a": name}}, "spec": pod}
            kind = {"apiVersion": "apps/v1", "kind": "Deployment"}
            return {**kind, "metadata": {"name": name}, "spec": spec}

        return [deployment(f"app{number}") for number in range(self.size)]
