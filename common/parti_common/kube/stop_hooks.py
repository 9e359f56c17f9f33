"""Classify a server's own preStop hook, for the operator and `kubectl parti convert`. Pure.

A server exits at SIGTERM, so its hook must delay that signal until the handover has ended.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

from parti_common.kube.clusters import HTTP_PORT

WAITING_HOOK: Final = (
    "preStop: {exec: {command: [sh, -c, 'curl -s "
    f'"http://127.0.0.1:{HTTP_PORT}/wait-for-drain?pause=true&begin=true"; '
    "YOUR_COMMAND']}}"
)
_SLEEP: Final = re.compile(r"(([\w/]*/)?(ba|a|da)?sh -e?c )?(exec )?([\w/]*/)?sleep [\d.]+[sm]?;?")
_WAITS: Final = ("/wait-for-drain", "prepare-to-stop")


def only_sleeps(container: Mapping[str, Any]) -> bool:
    """Return whether the container's hook is a plain sleep, which the operator's hook replaces."""
    hook = _hook(container)
    words = " ".join(map(str, (hook.get("exec") or {}).get("command") or ())).split()
    return hook.get("sleep") is not None or _SLEEP.fullmatch(" ".join(words)) is not None


def skips_handover(container: Mapping[str, Any]) -> bool:
    """Return whether the container has a hook that must be kept, but does not wait."""
    hook = _hook(container)
    waits = any(each in str(hook) for each in _WAITS)
    return any(hook.values()) and not (waits or only_sleeps(container))


def _hook(container: Mapping[str, Any]) -> Mapping[str, Any]:
    return (container.get("lifecycle") or {}).get("preStop") or {}
