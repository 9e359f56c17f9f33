"""The host's settings, which come from environment variables."""

# ruff: noqa: RUF009 - the calls in the table make immutable fields

import re
from collections.abc import Mapping
from dataclasses import MISSING, dataclass, fields
from typing import Any, Final

import msgspec

from parti.entities._hosting import Store, entity_limits, store_at, store_from_file
from parti_common.logs import LogFormat
from parti_common.settings.definitions import read_values, setting, settings_of
from parti_common.settings.kinds import BadValueError, BindAddress, Choice, Number
from parti_http1_client.dialling import Endpoint
from parti_server.worker_url import worker_endpoint

_SPAN_MS_MAX: Final = entity_limits.SPAN_S_MAX * 1000


class _Verbatim(msgspec.Struct, frozen=True):
    """Text that is checked when it is used. It may hold a password, so no error quotes it."""

    label: str

    def parse(self, raw: object) -> object:
        return str(raw)

    def show(self, value: object) -> object:
        return value


class _ApplicationUrl(_Verbatim, frozen=True):
    def parse(self, raw: object) -> object:
        found = worker_endpoint(str(raw).rstrip("/") + "/")
        if not found.port or found.path != "/":
            raise BadValueError(f"must have the form http://127.0.0.1:PORT, not {raw!r}")
        return Endpoint(found.host, found.port)


class _Secret(_Verbatim, frozen=True):
    def parse(self, raw: object) -> object:
        if not re.fullmatch(r"[!-~]+", str(raw)):
            raise BadValueError("must consist of visible ASCII characters, as a header carries it")
        return str(raw)


def _ms(default: int, minimum: int, help_text: str) -> Any:
    return setting(Number(minimum, _SPAN_MS_MAX, "MS"), help_text, default=default)


@dataclass(frozen=True, kw_only=True)
class HostConfig:
    """The effective settings of one host, in the order of `--help`."""

    app_url: Endpoint = setting(_ApplicationUrl("URL"), "the application, as http://127.0.0.1:PORT")
    secret: str = setting(
        _Secret("TEXT"),
        "a random text by which a web server knows the host; give it the same variable",
        default="",
    )
    store: str = setting(
        _Verbatim("URL"),
        "the database, as postgresql://... or sqlite:///file.db; this or the next is required",
        default="",
    )
    store_file: str = setting(
        _Verbatim("FILE"),
        "a file with that URL, which takes precedence and is read for each new connection",
        default="",
    )
    http_address: str = setting(
        BindAddress(), "serves /healthz, /readyz and /metrics", default="127.0.0.1:5107"
    )
    turn_timeout_ms: int = _ms(60_000, 1, "a turn that takes longer fails")
    app_grace_ms: int = _ms(
        0,
        0,
        "how long partitions wait for an application that refuses connections; below level 7, 0 "
        "means 5000",
    )
    sleep_after_ms: int = _ms(300_000, 0, "an entity leaves memory after this time without a call")
    remember_calls_ms: int = _ms(
        entity_limits.REMEMBER_CALLS_MS,
        entity_limits.RECEIPT_MS_MIN,
        "how long after its deadline a call's id is known",
    )
    awake_max: int = setting(
        Number(0, 1 << 40), "the most idle entities in memory", default=100_000
    )
    log_format: LogFormat = setting(
        Choice(LogFormat), "the format of log lines", default=LogFormat.JSON
    )

    def open_store(self) -> Store:
        """Return the store, which connects later; raise ValueError if its URL is wrong."""
        if not (self.store or self.store_file):
            raise ValueError("PARTI_HOST_STORE is not set: see parti-host --help")
        try:
            return store_from_file(self.store_file) if self.store_file else store_at(self.store)
        except (ValueError, ImportError) as error:
            name = "PARTI_HOST_STORE_FILE" if self.store_file else "PARTI_HOST_STORE"
            raise ValueError(f"{name}: {error}") from None

    @property
    def options(self) -> dict[str, Any]:
        """The arguments of `EntityWorker` that these settings give, except for the store."""
        return {
            "turn_timeout": self.turn_timeout_ms / 1000,
            "sleep_after": self.sleep_after_ms / 1000,
            "remember_calls": self.remember_calls_ms / 1000,
            "awake_max": self.awake_max,
        }


SETTINGS: Final = settings_of(fields(HostConfig), "PARTI_HOST_")


def read_settings(environment: Mapping[str, str]) -> HostConfig:
    """Read the settings; raise ValueError with the name of a variable that is wrong."""
    values = read_values(SETTINGS, environment)
    for row in SETTINGS:
        if row.default is MISSING and row.name not in values:
            raise ValueError(f"{row.env_name} is not set: see parti-host --help")
    return HostConfig(**values)
