"""Programs that only an extra of the distribution completes say so in one sentence."""

from __future__ import annotations

import re

_REQUIREMENT = re.compile(r"([\w.-]+).*;\s*extra\s*==\s*['\"]([\w-]+)['\"]")


def missing_packages(extra: str) -> list[str]:
    """What this extra of parti would bring and is not installed."""
    from importlib import metadata  # noqa: PLC0415 - large, and a complete program never needs it

    try:
        requirements = metadata.requires("parti") or []
    except metadata.PackageNotFoundError:  # run from its source
        return []
    found = (_REQUIREMENT.match(requirement) for requirement in requirements)
    return [match[1] for match in found if match and match[2] == extra and not _is_here(match[1])]


def extra_missing(extra: str, packages: list[str]) -> str:
    """The sentence."""
    names = ", ".join(packages)
    return f"needs packages that are not installed: `pip install 'parti[{extra}]'` brings {names}"


def why_not_imported(extra: str, error: ImportError) -> str:
    """The same about a failed import; raises it again if the fault is ours."""
    module = (error.name or "parti").partition(".")[0]
    if module.startswith("parti"):
        raise error
    return extra_missing(extra, missing_packages(extra) or [module])


def _is_here(package: str) -> bool:
    from importlib import metadata  # noqa: PLC0415 - as above

    try:
        metadata.distribution(package)
    except metadata.PackageNotFoundError:
        return False
    return True
