"""Create a source by broker kind, importing only that broker's client."""

from importlib import import_module
from typing import Any


def source_of(kind: str, address: str, name: str, partitions: int) -> Any:
    module = import_module(f"parti.{kind}")
    if kind == "redis":
        return module.RedisStreams(name, address, partitions=partitions)
    return (module.NatsStream if kind == "nats" else module.KafkaTopic)(name, address)
