"""Raises the limit on open files, because every connection uses a file descriptor."""

import resource

FILES_WANTED = 65_536
MACOS_OPEN_MAX = 10_240


def raise_limit() -> int:
    """Raise the soft limit as far as the hard limit allows, and return the resulting limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return FILES_WANTED
    wanted = FILES_WANTED if hard == resource.RLIM_INFINITY else min(FILES_WANTED, hard)
    if soft < wanted:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except ValueError:  # macOS reports no hard limit, but enforces one
            wanted = max(soft, min(wanted, MACOS_OPEN_MAX))
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    return max(soft, wanted)
