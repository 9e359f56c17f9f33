"""The errors of the command line and their exit codes.

0 ok, 1 failed, 2 usage (click's own code), 3 cannot connect, 130 interrupted by Ctrl-C. Scripts
rely on these numbers.
"""

from enum import IntEnum

__all__ = [
    "AnotherApiError",
    "CannotConnectError",
    "CliError",
    "DevClusterError",
    "ExitCode",
    "UsageError",
]


class ExitCode(IntEnum):
    """The exit codes of `parti`."""

    OK = 0
    FAILED = 1
    USAGE = 2
    CANNOT_CONNECT = 3
    INTERRUPTED = 130  # 128 + SIGINT, as in shells


class CliError(Exception):
    """A command failed. `hint` tells the user how to fix it.

    Line breaks in the message are shown as escapes, unless it is `multiline`. `is_unknown` means
    that the command's request may have been executed.
    """

    exit_code = ExitCode.FAILED

    def __init__(
        self, message: str, *, hint: str = "", multiline: bool = False, is_unknown: bool = False
    ) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.multiline = multiline
        self.is_unknown = is_unknown

    def __str__(self) -> str:
        return f"{self.message}\n{self.hint}" if self.hint else self.message


class UsageError(CliError):
    """The command line itself is wrong."""

    exit_code = ExitCode.USAGE


class CannotConnectError(CliError):
    """The address is unreachable. A retry may succeed if the sidecar is still starting."""

    exit_code = ExitCode.CANNOT_CONNECT


class AnotherApiError(CliError):
    """The server at the address does not implement the call, so retrying cannot help."""

    exit_code = ExitCode.CANNOT_CONNECT


class DevClusterError(CliError):
    """An operation on the local development cluster failed."""
