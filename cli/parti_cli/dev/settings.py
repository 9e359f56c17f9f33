"""Turn the `--set` options of `parti dev up` into sidecar flags, adding the local defaults."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import pairwise

from parti_cli.dev.state import ClusterFiles
from parti_common.text.quantities import MILLISECONDS, AmbiguousNumberError, read_number

__all__ = ["extra_stop_s", "sidecar_flags"]

_HOUR_MS = 3_600_000  # the largest timeout that a sidecar accepts
# A worker at a breakpoint answers neither pings nor HTTP requests, but must keep its partitions.
_DEBUGGING = {"--worker-silence-ms": _HOUR_MS, "--worker-timeout-ms": _HOUR_MS}
_GRACE = "--termination-grace-ms"
# The sidecar's defaults of the shutdown timeouts. Each must be shorter than the next.
SHUTDOWN_DEFAULTS_MS = {"--handover-ms": 10_000, "--drain-ms": 20_000, _GRACE: 30_000}
_MARGIN_MS = 10_000


def sidecar_flags(settings: Iterable[str]) -> list[str]:
    """Return flags for NAME=VALUE settings, plus defaults for debugging and dependent timeouts.

    The sidecar validates names and values. Nothing is added to `config=FILE`, because flags would
    override that file.
    """
    flags = [word for setting in settings for word in _as_flag(setting)]
    if "--config" in flags:
        return flags
    added = _DEBUGGING | _derived_timeouts(_shutdown_timeouts(flags))
    return [
        word for flag in added if flag not in flags for word in (flag, str(added[flag]))
    ] + flags


def extra_stop_s(files: ClusterFiles) -> float:
    """Return how many seconds longer than by default a member of this cluster may take to stop."""
    grace_ms = _shutdown_timeouts(files.load().arguments).get(_GRACE, 0)
    return max(0, grace_ms - SHUTDOWN_DEFAULTS_MS[_GRACE]) / 1000


def _as_flag(setting: str) -> list[str]:
    name, equals, value = setting.partition("=")
    flag = "--" + name.strip().lstrip("-").lower().replace("_", "-")
    return [flag, value] if equals else [flag]


def _shutdown_timeouts(flags: Sequence[str]) -> dict[str, int]:
    """Return the shutdown timeouts among the flags, skipping values that are not numbers."""
    given = {}
    for flag, text in pairwise(flags):
        with suppress(AmbiguousNumberError):
            if flag in SHUTDOWN_DEFAULTS_MS and (value := read_number(text, int, MILLISECONDS)):
                given[flag] = value
    return given


def _derived_timeouts(given: dict[str, int]) -> dict[str, int]:
    """Return values for the shutdown timeouts whose defaults would contradict the given ones."""
    values = SHUTDOWN_DEFAULTS_MS | given
    pairs = list(pairwise(SHUTDOWN_DEFAULTS_MS))
    for shorter, longer in pairs:
        if longer not in given and values[longer] <= values[shorter]:
            values[longer] = min(values[shorter] + _MARGIN_MS, _HOUR_MS)
    for shorter, longer in reversed(pairs):
        if shorter not in given and values[longer] <= values[shorter]:
            floor = given.get("--handover-ms", 0)
            values[shorter] = max(1, (floor + values[longer]) // 2)
    return {flag: value for flag, value in values.items() if value != SHUTDOWN_DEFAULTS_MS[flag]}
