"""The options many commands share."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial, wraps
from typing import Any

import click

from parti_cli.connection import AdminConnection, AppConnection
from parti_cli.params.numbers import Seconds, Whole
from parti_cli.params.paths import HomePath
from parti_common.net.addresses import BadAddressError, read_address
from parti_common.text.user_input import unquoted

__all__ = [
    "PARTITION",
    "REVISION_MAX",
    "Settings",
    "admin_options",
    "app_options",
    "as_bytes",
    "as_label",
    "output_option",
]

DEFAULT_TIMEOUT_S = 10.0
PARTITION = Whole(0, 65_535)
REVISION_MAX = 2**64 - 2  # 2**64 - 1 is reserved for "no condition"

_Command = Callable[..., None]

output_option = click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"]),
    default="table",
    show_default=True,
    help="Output format.",
)


@dataclass(frozen=True, slots=True)
class Settings:
    """The values of the shared options."""

    as_json: bool
    address: str
    timeout_s: float
    tls_dir: str = ""

    def admin(self, timeout_s: float = 0.0) -> AdminConnection:
        """Connect to the admin API; a `timeout_s` of 0 means the value of --timeout."""
        return AdminConnection(self.address, timeout_s or self.timeout_s, self.tls_dir)

    def app(self, *, single_threaded: bool = False) -> AppConnection:
        """Connect to the app API."""
        return AppConnection(self.address, self.timeout_s, single_threaded=single_threaded)


def admin_options(command: _Command) -> _Command:
    """Add -o, --addr, --timeout and --tls-dir, passed to the command as a `Settings`."""
    tls_option = click.option(
        "--tls-dir",
        type=HomePath(readable=False),
        envvar="PARTI_TLS_DIR",
        default="",
        metavar="FOLDER",
        help="Folder with tls.crt, tls.key and ca.crt, if members require a certificate; or "
        "PARTI_TLS_DIR.",
    )
    shared = _shared(_address_option(AdminConnection, "Admin API of any member"))
    return tls_option(shared(command))


def app_options(command: _Command) -> _Command:
    """Add -o, --addr and --timeout for the app API, passed to the command as a `Settings`."""
    return _shared(_address_option(AppConnection, "App API of a sidecar"))(command)


def as_bytes(argument: str) -> bytes:
    """Return the original bytes of an argument, even if they are not UTF-8."""
    return argument.encode(errors="surrogateescape")


def as_label(_context: click.Context, _option: click.Parameter, text: str | None) -> str | None:
    """Trim a name that the cluster will store; reject it if the shell left quotes around it."""
    if text is None:
        return None
    try:
        return unquoted(text)
    except ValueError as error:
        raise click.BadParameter(f"{text} {error}") from None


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
    timeout_option = click.option(
        "--timeout",
        "timeout_s",
        type=Seconds(min=0, min_open=True),
        default=DEFAULT_TIMEOUT_S,
        metavar="SECONDS",
        show_default=True,
        help="Timeout of each call.",
    )

    def decorate(command: _Command) -> _Command:
        @wraps(command)
        def run(
            *, output: str, address: str, timeout_s: float, tls_dir: str = "", **others: Any
        ) -> None:
            command(Settings(output == "json", address, timeout_s, tls_dir), **others)

        return output_option(address_option(timeout_option(run)))

    return decorate
