"""Environment variables for gRPC's C core; they must be set before `grpc` is imported."""

import re
from importlib.util import find_spec
from pathlib import Path
from typing import Final

# With this experiment off, the thread that waits for completions also polls. That saves one
# thread switch per frame, a fifth of a single message's latency. gRPC logs an error for an
# experiment that it has removed, so it is named only up to the newest version known to have it.
_EXPERIMENT: Final = "event_engine_client"
_NEWEST_WITH_EXPERIMENT: Final = (1, 86)


def grpc_environment() -> dict[str, str]:
    """Return the environment variables for the installed gRPC version."""
    version = _installed_version()
    has_experiment = version is not None and version <= _NEWEST_WITH_EXPERIMENT
    return {
        "GRPC_VERBOSITY": "NONE",  # parti's errors and logs report what matters
        "GRPC_EXPERIMENTS": f"-{_EXPERIMENT}" if has_experiment else "",
        # The system's resolver, as for all other connections. gRPC's own merges the lines of
        # /etc/hosts that share an alias, and so finds other members under a member's name.
        # It blocks gRPC's threads, so names that may hang go through `resolve_target` first.
        "GRPC_DNS_RESOLVER": "native",
    }


def _installed_version() -> tuple[int, int] | None:
    # `grpc` must not be imported yet, and `importlib.metadata` costs megabytes of memory.
    spec = find_spec("grpc")
    if spec is None or spec.origin is None:
        return None
    try:
        text = Path(spec.origin).with_name("_grpcio_metadata.py").read_bytes()
    except OSError:
        return None
    found = re.search(rb"__version__\W+(\d+)\.(\d+)", text)
    return (int(found[1]), int(found[2])) if found else None
