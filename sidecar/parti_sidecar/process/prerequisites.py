"""Checks at start-up that the Python installation has what the sidecar needs."""

import sqlite3
import warnings
from importlib.util import find_spec

from parti_common.extras import extra_missing, missing_packages, why_not_imported

SQLITE_MIN = (3, 37, 0)  # the first SQLite version with STRICT tables


def unmet_prerequisite() -> str:
    """Return the reason why the sidecar cannot run here, or "" if it can."""
    # Check at start-up; otherwise the missing package would fail only the first scrape.
    if find_spec("prometheus_client") is None:
        return extra_missing("sidecar", missing_packages("sidecar") or ["prometheus-client"])
    if sqlite3.sqlite_version_info >= SQLITE_MIN:
        return _slow_checksums()
    needed = ".".join(map(str, SQLITE_MIN[:2]))
    return (
        f"this Python comes with SQLite {sqlite3.sqlite_version}, and {needed} or later is needed: "
        "use a newer Python or system, or the image of parti"
    )


def _slow_checksums() -> str:
    """Return an error text if google-crc32c is missing or lacks its C extension, as on Alpine."""
    with warnings.catch_warnings():
        # Suppress the library's warning, because this function returns its own message.
        warnings.simplefilter("ignore", RuntimeWarning)
        try:
            import google_crc32c  # noqa: PLC0415
        except ImportError as error:
            return why_not_imported("sidecar", error)
    if google_crc32c.implementation == "c":
        return ""
    return (
        "google-crc32c was installed without its C part, which is too slow: use a system "
        "that it has wheels for, as every Linux with glibc, or build it with its C library"
    )
