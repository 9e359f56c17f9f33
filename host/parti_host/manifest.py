"""The manifest in which an application lists its kinds and methods."""

from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from parti.entities._hosting import checked_name, entity_limits
from parti_host import limits
from parti_http1_client.connection import fetch
from parti_http1_client.dialling import Endpoint

Mode = Literal["turn", "shared", "stream", "watch"]


class Resumable(msgspec.Struct, frozen=True):
    """The options of a `stream` method that continues without readers."""

    on_cancel: str | None = None  # the turn that runs after a cancellation


class KindEntry(msgspec.Struct, frozen=True):
    """One kind of a manifest."""

    methods: dict[str, Mode]
    version: Annotated[int, Meta(ge=1, le=entity_limits.VERSION_MAX)] = 1
    logs: tuple[str, ...] = ()
    maps: tuple[str, ...] = ()
    resumable: dict[str, Resumable] = {}
    fan_out: tuple[str, ...] = ()  # the subscriptions whose equal calls share their runs
    intercepts: bool = False  # it has interceptors, which must also see the retry of a call
    fields: dict[str, list[str]] = {}  # the names in its state, by the path of their object
    defaults: dict[str, dict[str, Any]] = {}  # of those fields, by the same paths
    nested: dict[str, list[str]] = {}  # like `fields`, but a change of these is no rename
    upgrades: bool = True  # it converts the states of lower versions


class Manifest(msgspec.Struct, frozen=True):
    """What an application serves."""

    protocol: int
    kinds: Annotated[dict[str, KindEntry], Meta(min_length=1)]
    batch: Annotated[int, Meta(ge=1, le=limits.BATCH_MAX)] = 1  # the most lines in a request
    digest: Annotated[str, Meta(pattern=r"\A[A-Za-z0-9._-]{0,128}\Z")] = ""
    converts: bool = False  # every kind has the built-in turn that only converts its state
    private: bool = False  # it checks the host's secret, or has no routes for web clients
    warnings: tuple[str, ...] = ()  # faults of the application's set-up, for the log


def common_headers(endpoint: Endpoint, secret: str) -> str:
    """Return the header lines that all requests to the application have."""
    proof = f"\r\nparti-host-secret: {secret}" if secret else ""
    return f"host: {endpoint.authority}{proof}"


async def fetch_manifest(endpoint: Endpoint, secret: str = "") -> Manifest:
    """Read the manifest on a new connection; raise OSError, or ValueError for a wrong answer."""
    head = (
        f"GET /parti/manifest HTTP/1.1\r\n{common_headers(endpoint, secret)}\r\nconnection: close"
    )
    request = f"{head}\r\n\r\n".encode()
    response = await fetch(endpoint, request, limits.PROBE_TIMEOUT_S, limits.MANIFEST_BYTES_MAX)
    if not response.status:
        raise response.error or ConnectionResetError(response.failure)
    if response.status == 403:
        raise ValueError(
            "GET /parti/manifest was answered with status 403: give the host and the application "
            "the same PARTI_HOST_SECRET, and mount the entity routes before any authentication"
        )
    if response.status != 200:
        raise ValueError(f"GET /parti/manifest was answered with status {response.status}")
    if response.size_bytes > limits.MANIFEST_BYTES_MAX:
        raise ValueError(f"the manifest has more than {limits.MANIFEST_BYTES_MAX} bytes")
    return read_manifest(b"".join(response.parts))


def read_manifest(body: bytes) -> Manifest:
    """Decode and check a manifest; raise ValueError with the cause if it is wrong."""
    try:
        manifest = msgspec.json.decode(body, type=Manifest)
    except msgspec.DecodeError as error:
        raise ValueError(f"the manifest is wrong: {error}") from None
    if manifest.protocol not in limits.PROTOCOLS:
        text = f"the manifest has protocol {manifest.protocol}"
        raise ValueError(f"{text}, and this host has {limits.PROTOCOLS[-1]}: update parti")
    for kind, entry in manifest.kinds.items():
        checked_name(kind, "name of a kind")
        for name in entry.methods:
            if {".", "|"} & set(checked_name(name, "name of a method")):
                raise ValueError(f"the method {name!r} of {kind} has . or | in its name: rename it")
        # Protocol 1 lacks these fields: a host may ignore them, and acknowledge unsaved entries.
        if manifest.protocol == 1 and (entry.logs or entry.resumable):
            raise ValueError(f"{kind} has logs or resumable methods: say protocol 2, not 1")
        if manifest.protocol < limits.MAPS_PROTOCOL and entry.maps:
            raise ValueError(f"{kind} has maps: say protocol 3, not {manifest.protocol}")
        _check_logs_and_maps(kind, entry)
        _check_resumable(kind, entry)
        for name in entry.fan_out:
            if entry.methods.get(name) != "watch":
                raise ValueError(f"{kind}.{name} is under fan_out, so it must be listed as a watch")
    return manifest


def _check_logs_and_maps(kind: str, entry: KindEntry) -> None:
    for name in (names := entry.logs + entry.maps):
        if names.count(checked_name(name, "name of a log or map")) > 1:
            raise ValueError(f"{kind} lists the log or map {name!r} twice")
        if "." in name and name in entry.maps:  # commands take `Kind.map` as one argument
            raise ValueError(f"the map {name!r} of {kind} has a dot in its name: rename it")
    if names and entry.version == entity_limits.VERSION_MAX:
        raise ValueError(f"{kind} has logs or maps, so its version must be below {entry.version}")


def _check_resumable(kind: str, entry: KindEntry) -> None:
    for name, options in entry.resumable.items():
        if entry.methods.get(name) != "stream":
            raise ValueError(f"{kind}.{name} is resumable, so it must be listed as a stream")
        if options.on_cancel is not None and entry.methods.get(options.on_cancel) != "turn":
            text = f"{kind}.{options.on_cancel} is the on_cancel of {name}"
            raise ValueError(f"{text}, so it must be listed as a turn")
