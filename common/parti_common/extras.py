"""Error messages for features whose optional dependencies (pip extras) are not installed."""

import re

_REQUIREMENT = re.compile(r"([\w.-]+).*;\s*extra\s*==\s*['\"]([\w-]+)['\"]")


def missing_packages(extra: str) -> list[str]:
    """Return the packages that this extra requires and that are not installed."""
    from importlib import metadata  # noqa: PLC0415  # slow to import, and rarely needed

    try:
        requirements = metadata.requires("parti") or []
    except metadata.PackageNotFoundError:  # running from a source checkout
        return []
    found = (_REQUIREMENT.match(requirement) for requirement in requirements)
    return [
        match[1] for match in found if match and match[2] == extra and not _is_installed(match[1])
    ]


def extra_missing(extra: str, packages: list[str]) -> str:
    """Return an error message that names the missing packages and the pip command."""
    names = ", ".join(packages)
    return f"needs packages that are not installed: `pip install 'parti[{extra}]'` brings {names}"


def why_not_imported(extra: str, error: ImportError) -> str:
    """Return the missing-extra message for a failed import; re-raise if a parti module failed."""
    module = (error.name or "parti").partition(".")[0]
    if module.startswith("parti"):
        raise error
    return extra_missing(extra, missing_packages(extra) or [module])


def _is_installed(package: str) -> bool:
    from importlib import metadata  # noqa: PLC0415  # slow to import, and rarely needed

    try:
        metadata.distribution(package)
    except metadata.PackageNotFoundError:
        return False
    return True
