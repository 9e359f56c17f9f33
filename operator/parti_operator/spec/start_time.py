"""Derive from the probes in a pod template how long the application may take to start. Pure."""

from collections.abc import Mapping
from typing import Any

_PERIOD_S, _FAILURES = 10, 3  # Kubernetes' defaults for a probe


def start_ms(template: Mapping[str, Any]) -> int:
    """Return the longest time that the probes give the containers, or 0 without such probes.

    Init containers start one after the other, and then all other containers together.
    """
    pod = template.get("spec") or {}
    early = sum(map(_start_s, pod.get("initContainers") or ()))
    return (early + max(map(_start_s, pod.get("containers") or ()), default=0)) * 1000


def _start_s(container: Mapping[str, Any]) -> int:
    """Return the time until the startup probe gives up, plus the delay of the other probes."""
    others = (container.get(probe) for probe in ("readinessProbe", "livenessProbe"))
    seconds = max(_number(probe, "initialDelaySeconds") for probe in others)
    if probe := container.get("startupProbe"):
        period_s = _number(probe, "periodSeconds") or _PERIOD_S
        failures = _number(probe, "failureThreshold") or _FAILURES
        seconds += _number(probe, "initialDelaySeconds") + period_s * failures
    return seconds


def _number(probe: object, field: str) -> int:
    """Return a probe's field, or 0 if it is absent, or malformed and so left to the API server."""
    value = probe.get(field) if isinstance(probe, Mapping) else None
    return value if isinstance(value, int) and value > 0 else 0
