"""The options many commands share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial, wraps
from typing import Any

import click

from parti_cli.connection import AdminConnection, AppConnection
from parti_cli.params.numbers import Seconds, Whole
from parti_cli.params.paths import HomePath
from parti_common.net.addresses import BadAddressError, read_address
from parti_common.text.user_input import bare, trimmed

__all__ = [
    "PARTITION",
    "REVISION_MAX",
    "Settings",
    "admin_options",
    "app_options",
    "as_bytes",
    "as_label",
]

DEFAULT_TIMEOUT_S = 10.0
PARTITION = Whole(0, 65_535)
REVISION_MAX = 2**64 - 2  # one more means no condition

_Command = Callable[..., None]


@dataclass(frozen=True, slots=True)
class Settings:
    """What the shared options say."""

    as_json: bool
    address: str
    timeout_s: float
    tls_dir: str = ""

    def admin(self, timeout_s: float = 0.0) -> AdminConnection:
        """A connection to the admin API; 0: with the time that was given for each call."""
        return AdminConnection(self.address, timeout_s or self.timeout_s, self.tls_dir)

    def app(self) -> AppConnection:
        """A connection to the app API."""
        return AppConnection(self.address, self.timeout_s)


def admin_options(command: _Command) -> _Command:
    """Add -o, --addr and --timeout; the command gets them as its first argument `settings`."""
    tls_option = click.option(
        "--tls-dir",
        type=HomePath(readable=False),
        envvar="PARTI_TLS_DIR",
        default="",
        metavar="FOLDER",
        help="With tls.crt, tls.key and ca.crt, for members that want to see a certificate; or "
        "PARTI_TLS_DIR.",
    )
    shared = _shared(_address_option(AdminConnection, "Admin API of any member"))
    return tls_option(shared(command))


def app_options(command: _Command) -> _Command:
    """The same for commands that speak with the app API."""
    return _shared(_address_option(AppConnection, "App API of a sidecar"))(command)


def as_bytes(argument: str) -> bytes:
    """An argument as it was typed, also where it is no UTF-8."""
    return argument.encode(errors="surrogateescape")


def as_label(_context: click.Context, _option: click.Parameter, text: str | None) -> str | None:
    """A name that the cluster keeps; quotes that no shell took away would belong to it."""
    if text is None:
        return None
    if bare(text) != trimmed(text):
        words = f"{text} stands in quotes that would belong to it: write {bare(text)}"
        raise click.BadParameter(words)
    return trimmed(text)


def _address_option(
    api: type[AdminConnection | AppConnection], what: str
) -> Callable[[_Command], _Command]:
    return click.option(
        "--addr",
        "address",
        envvar=api.variable,
        default=api.default_address,
        callback=partial(_checked_address, api.default_address),
        metavar="HOST:PORT",
        show_default=True,
        help=f"{what}; or {api.variable}.",
    )


def _checked_address(
    default: str, _context: click.Context, _option: click.Parameter, address: str
) -> str:
    try:
        return read_address(address, int(default.rpartition(":")[2])) or default
    except BadAddressError as error:
        raise click.BadParameter(str(error)) from None


def _shared(address_option: Callable[[_Command], _Command]) -> Callable[[_Command], _Command]:
    output_option = click.option(
        "-o",
        "--output",
        type=click.Choice(["table", "json"]),
        default="table",
        show_default=True,
        help="For people or for programs.",
    )
    timeout_option = click.option(
        "--timeout",
        "timeout_s",
        type=Seconds(min=0, min_open=True),
        default=DEFAULT_TIMEOUT_S,
        metavar="SECONDS",
        show_default=True,
        help="For each call.",
    )

    def decorate(command: _Command) -> _Command:
        @wraps(command)
        def run(
            *, output: str, address: str, timeout_s: float, tls_dir: str = "", **others: Any
        ) -> None:
            command(Settings(output == "json", address, timeout_s, tls_dir), **others)

        return output_option(address_option(timeout_option(run)))

    return decorate
