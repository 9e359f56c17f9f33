"""Variables that gRPC's core reads when it is loaded: set them before anything imports `grpc`."""

from __future__ import annotations

import re
from importlib.util import find_spec
from pathlib import Path
from typing import Final

# With these off, the thread that waits for completions polls itself: one hand-over between threads
# less per frame, a fifth of the latency of a lone message. gRPC logs an error for an experiment
# that it has given up, so each stands with the newest version that is known to have it.
_EXPERIMENTS: Final = {"event_engine_client": (1, 86), "event_engine_listener": (1, 85)}


def grpc_environment() -> dict[str, str]:
    """The variables that suit the installed gRPC."""
    version = _installed_version()
    off = (f"-{name}" for name, newest in _EXPERIMENTS.items() if version and version <= newest)
    # It keeps its own lines off standard error; what matters is in our errors and logs.
    return {"GRPC_VERBOSITY": "NONE", "GRPC_EXPERIMENTS": ",".join(off)}


def _installed_version() -> tuple[int, int] | None:
    # Importing `grpc` would be too early, and `importlib.metadata` costs a sidecar megabytes.
    spec = find_spec("grpc")
    if spec is None or spec.origin is None:
        return None
    try:
        text = Path(spec.origin).with_name("_grpcio_metadata.py").read_bytes()
    except OSError:
        return None
    found = re.search(rb"__version__\W+(\d+)\.(\d+)", text)
    return (int(found[1]), int(found[2])) if found else None
