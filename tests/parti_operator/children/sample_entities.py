"""A cluster with hosted entities."""

from typing import Any

from parti_operator.spec import ClusterSpec
from tests.parti_operator.children.sample_applications import HTTP
from tests.parti_operator.defaults import cluster_spec

STORE = {"secretKeyRef": {"name": "shop-db", "key": "url"}}
APP = {"name": "app", "image": "a"}


def shop(entities: dict[str, Any] | None = None, **spec: Any) -> ClusterSpec:
    return cluster_spec(**{"http": HTTP, "entities": {"store": STORE, **(entities or {})}, **spec})
