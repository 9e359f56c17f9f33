"""Validate objects against the Kubernetes schemas of their kinds."""

from collections.abc import Mapping
from functools import cache
from typing import Any

from kubernetes_validate import utils

KUBERNETES = "1.34"

# Without a cache, the library rereads over a megabyte of definitions for every object.
utils.schema_contents = cache(utils.schema_contents)


def validate(document: Mapping[str, Any]) -> None:
    """Raise utils.ValidationError if the object is invalid or has unknown fields."""
    utils.validate(dict(document), KUBERNETES, strict=True)
