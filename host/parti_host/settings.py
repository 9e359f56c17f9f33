"""The host's settings, which come from environment variables."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from parti.entities import _limits as entity_limits
from parti.entities.stores import Store, store_at
from parti_common.logs import LogFormat
from parti_common.text.user_input import bare
from parti_http1.dialling import Endpoint
from parti_sidecar.config.kinds import BindAddress, Choice, Number
from parti_sidecar.config.worker_url import worker_endpoint

T = TypeVar("T")

PREFIX: Final = "PARTI_HOST_"
_SPAN_MS_MAX: Final = entity_limits.SPAN_S_MAX * 1000
# Each optional variable, with the argument of `EntityWorker` that it sets and its type.
_OPTIONS: Final = {
    "TURN_TIMEOUT_MS": ("turn_timeout", Number(1, _SPAN_MS_MAX, "MS")),
    "SLEEP_AFTER_MS": ("sleep_after", Number(0, _SPAN_MS_MAX, "MS")),
    "REMEMBER_CALLS_MS": (
        "remember_calls",
        Number(entity_limits.RECEIPT_MS_MIN, _SPAN_MS_MAX, "MS"),
    ),
    "AWAKE_MAX": ("awake_max", Number(0, 1 << 40)),
}


@dataclass(frozen=True)
class Settings:
    """The checked settings."""

    endpoint: Endpoint
    store: Store
    http_address: str
    log_format: LogFormat
    options: dict[str, Any]  # further arguments of `EntityWorker`


def read_settings(environment: Mapping[str, str]) -> Settings:
    """Read the settings; raise ValueError with the name of a variable that is wrong."""

    def read(name: str, parse: Callable[[str], T], default: str = "") -> T:
        text = bare(environment.get(PREFIX + name, "")) or default
        if not text:
            raise ValueError(f"{PREFIX}{name} is not set: see parti-host --help")
        try:
            return parse(text)
        except (ValueError, ImportError) as error:
            raise ValueError(f"{PREFIX}{name}: {error}") from None

    options = {}
    for name, (argument, kind) in _OPTIONS.items():
        if bare(environment.get(PREFIX + name, "")):
            value: Any = read(name, kind.parse)
            options[argument] = value / 1000 if kind.label == "MS" else value
    return Settings(
        read("APP_URL", _endpoint),
        read("STORE", store_at),
        str(read("HTTP_ADDRESS", BindAddress().parse, "127.0.0.1:5107")),
        LogFormat(str(read("LOG_FORMAT", Choice(LogFormat).parse, LogFormat.JSON))),
        options,
    )


def _endpoint(url: str) -> Endpoint:
    found = worker_endpoint(url.rstrip("/") + "/")
    if not found.port or found.path != "/":
        raise ValueError(f"must have the form http://127.0.0.1:PORT, not {url!r}")
    return Endpoint(found.host, found.port)
