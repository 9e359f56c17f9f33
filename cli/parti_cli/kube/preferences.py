"""Keep the default options in a user's kuberc away from the plugin's calls of kubectl.

Such defaults could make `delete` ask for a confirmation that is never shown, or turn `create` into
a dry run. `KUBERC=off` would also disable the file's policy for credential plugins, so kubectl gets
a copy without the defaults instead. Versions of kubectl without preferences ignore the variable.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import yaml

__all__ = ["environment_without_defaults"]

_DEFAULTS: Final = ("defaults", "overrides")  # the second is their name in v1alpha1


@contextlib.contextmanager
def environment_without_defaults() -> Iterator[dict[str, str] | None]:
    """Yield the environment for kubectl, or None if the inherited one gives it no defaults."""
    documents = _preferences()
    if not any(each.get(field) for each in documents for field in _DEFAULTS):
        yield None
        return
    kept = [{key: each[key] for key in each if key not in _DEFAULTS} for each in documents]
    with tempfile.TemporaryDirectory(prefix="parti-") as folder:
        copy = Path(folder) / "kuberc"
        copy.write_text(yaml.safe_dump_all(kept), encoding="utf-8")
        yield {**os.environ, "KUBERC": str(copy)}


def _preferences() -> list[dict[str, Any]]:
    """Return the documents of the user's kuberc. kubectl itself reports an unreadable file."""
    named = os.environ.get("KUBERC")
    if named == "off":
        return []
    try:
        path = Path(named) if named else Path.home() / ".kube" / "kuberc"
        documents = list(yaml.safe_load_all(path.read_bytes()))
    except (OSError, RuntimeError, yaml.YAMLError):  # RuntimeError: the user has no home folder
        return []
    return [each for each in documents if isinstance(each, dict)]
