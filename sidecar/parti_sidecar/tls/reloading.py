"""The TLS credentials and mode of this process, reloaded when their files change.

`tls_dir` holds the files of `net.credentials`, plus a file `mode` while a running cluster turns
encryption on or off. Members in adjacent modes can reach each other:

| mode | accepts | dials |
|---|---|---|
| accept | TLS and plain | plain |
| prefer | TLS and plain | TLS |
| require, and without the file | TLS | TLS |
"""

import asyncio
import logging
import time
from collections.abc import Callable
from enum import StrEnum
from pathlib import Path
from typing import Final

from parti_common.logs import event
from parti_common.net.credentials import Credentials, CredentialsError, load_credentials

MODE_FILE: Final = "mode"
POLL_EVERY_S: Final = 2.0

_log = logging.getLogger(__name__)


class TlsMode(StrEnum):
    """How strictly TLS is used: accepted only, also used for dialling, or required."""

    ACCEPT = "accept"
    PREFER = "prefer"
    REQUIRE = "require"


class Tls:
    """The current contents of `tls_dir`. Unusable new files are ignored, logged and counted."""

    def __init__(self, directory: Path) -> None:
        """Load the directory. Raises CredentialsError."""
        self.directory = directory
        self.credentials = load_credentials(directory)
        self.mode = _mode(directory)
        self.reloads = 0
        self.reloads_failed = 0
        self.watchers: list[Callable[[], None]] = []  # called after each change
        self._seen = _file_stamps(directory)
        self._complaint = ""
        self._expiry_logged_for: Credentials | None = None

    @property
    def complaint(self) -> str:
        """The reason why the files now on disk are unusable; empty if they are in use."""
        return self._complaint

    @property
    def accepts_plain(self) -> bool:
        """Whether connections without TLS are accepted."""
        return self.mode is not TlsMode.REQUIRE

    @property
    def dials(self) -> Credentials | None:
        """The credentials for dialling other members; None to dial without TLS."""
        return None if self.mode is TlsMode.ACCEPT else self.credentials

    async def run(self) -> None:
        """Poll the directory for changes until cancelled; run it as a supervised task."""
        while True:
            await asyncio.sleep(POLL_EVERY_S)
            self.reload_if_changed()

    def reload_if_changed(self) -> None:
        """Reload the credentials and the mode if any file has changed, and notify the watchers."""
        self._log_expiry()
        stamps = _file_stamps(self.directory)
        if stamps == self._seen:
            return
        try:
            credentials, mode = load_credentials(self.directory), _mode(self.directory)
        # The certificate files may be half written; the next poll retries.
        except CredentialsError as error:
            if str(error) != self._complaint:
                self._complaint = str(error)
                self.reloads_failed += 1
                event(
                    _log,
                    "new TLS files are unusable, keeping the old ones",
                    level=logging.ERROR,
                    why=str(error),
                )
            return
        self._seen, self._complaint = stamps, ""
        self.credentials, self.mode = credentials, mode
        self.reloads += 1
        days = round((credentials.expires_unix_s - time.time()) / 86_400)
        event(_log, "TLS files reloaded", mode=mode.value, days_left=days)
        for notify in list(self.watchers):
            notify()

    def _log_expiry(self) -> None:
        if (
            time.time() > self.credentials.expires_unix_s
            and self._expiry_logged_for is not self.credentials
        ):
            self._expiry_logged_for = self.credentials
            text = "the certificate of this member has expired: others refuse new connections"
            event(_log, text, level=logging.ERROR, directory=str(self.directory))


def _mode(directory: Path) -> TlsMode:
    try:
        text = (directory / MODE_FILE).read_text("utf-8-sig").strip().lower()
    except FileNotFoundError:
        return TlsMode.REQUIRE
    except (OSError, UnicodeDecodeError) as error:
        raise CredentialsError(f"{directory / MODE_FILE}: {error}") from error
    try:
        return TlsMode(text or TlsMode.REQUIRE)
    except ValueError:
        known = ", ".join(TlsMode)
        raise CredentialsError(f"{directory / MODE_FILE}: {text!r} is not one of {known}") from None


def _file_stamps(directory: Path) -> tuple[tuple[str, int, int, int], ...]:
    """Return each file's name, inode, size and mtime, following Kubernetes' symlinks."""
    if not directory.is_dir():
        return ()
    found = []
    for path in sorted(directory.iterdir()):
        try:
            status = path.stat()
        except OSError:  # the file is being replaced
            continue
        found.append((path.name, status.st_ino, status.st_size, status.st_mtime_ns))
    return tuple(found)
