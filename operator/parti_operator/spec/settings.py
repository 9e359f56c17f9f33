"""Translate `spec.http`, `spec.tracing` and some timeouts into variables of the sidecar. Pure.

They are not ConfigMap keys, because an older sidecar exits on an unknown key. An omitted field
produces no variable, so the sidecar's default applies and existing pods stay unchanged. The
exception is in `default_settings`.
"""

from collections.abc import Iterator
from typing import Final
from urllib.parse import urlsplit

from parti_common.timeouts import derive_timeouts
from parti_operator import names
from parti_operator.spec.reading import Section
from parti_operator.spec.values import ClusterSpec, Http, HttpOrder

_PORT_MAX: Final = 65_535
_CONCURRENCY_MAX: Final = 4_096
_TIMEOUT_MS_MAX: Final = 3_600_000
_FAILOVER_MS_MIN: Final = 3_000
_FAILOVER_MS_DEFAULT: Final = 4_000
_FAILOVER_VARIABLE: Final = "PARTI_UNHEALTHY_FAILOVER_MS"
_HTTP_TEXTS: Final = {
    "healthPath": "PARTI_WORKER_HEALTH_PATH",
    "partitionsPath": "PARTI_WORKER_PARTITIONS_PATH",
}
_TRACING_TEXTS: Final = {
    "endpoint": "PARTI_TRACING_ENDPOINT",
    "serviceName": "PARTI_TRACING_SERVICE_NAME",
}


def read_http(spec: Section) -> Http | None:
    """Return the HTTP worker's container and port, or None if the spec has no `http`."""
    return read_server(spec, "http") if spec.has("http") else None


def read_server(spec: Section, field: str) -> Http:
    """Return the port and the container that `spec.http` or `spec.gateway` names."""
    given = spec.section(field)
    containers = spec.section("template").section("spec").objects("containers")
    return Http(port=_port(given), container=_container(given, containers))


def read_settings(spec: Section) -> Iterator[tuple[str, str]]:
    """Yield the name and value of each sidecar variable that the spec's fields imply."""
    if spec.has("http") and not spec.has("entities"):  # otherwise the entity host is the worker
        yield from _of_http(spec.section("http"))
    if spec.has("tracing"):
        yield from _of_tracing(spec.section("tracing"))
    if (timeouts := spec.section("timeouts")).has("unhealthyFailover"):
        yield _FAILOVER_VARIABLE, str(_unhealthy_failover_ms(timeouts))


def unhealthy_after_ms(cluster: ClusterSpec) -> int:
    """Return `timeouts.unhealthyFailover`, or its default."""
    return int(dict(cluster.settings).get(_FAILOVER_VARIABLE, _FAILOVER_MS_DEFAULT))


def default_settings(cluster: ClusterSpec) -> dict[str, str]:
    """Return the variables for which the operator has another default than the sidecar.

    They are not among the spec's settings, so a new default reaches a running cluster in its
    rollout slot. An HTTP worker and a gateway's server have their own health check instead.
    """
    has_own_check = cluster.server is not None and cluster.entities is None
    if has_own_check or _FAILOVER_VARIABLE in _given(cluster):
        return {}
    return {_FAILOVER_VARIABLE: str(_FAILOVER_MS_DEFAULT)}


def _given(cluster: ClusterSpec) -> set[object]:
    return {row.get("name") for row in cluster.sidecar.env} | dict(cluster.settings).keys()


def derived_settings(cluster: ClusterSpec) -> dict[str, str]:
    """Return the variables that a long handover raises above their defaults, unless they are set.

    Only `timeouts.patience` raises the HTTP timeout.
    """
    derived, defaults = cluster.derived, derive_timeouts()
    has_patience = cluster.timeouts.patience_ms is not None
    given = _given(cluster)
    raised = {}
    if derived.parked_age_ms_max > defaults.parked_age_ms_max:
        raised["PARTI_PARKED_AGE_MS_MAX"] = derived.parked_age_ms_max
    has_http_worker = has_patience and "PARTI_WORKER_URL" in given
    if has_http_worker and derived.worker_timeout_ms > defaults.worker_timeout_ms:
        raised["PARTI_WORKER_TIMEOUT_MS"] = derived.worker_timeout_ms
    return {name: str(value) for name, value in raised.items() if name not in given}


def _unhealthy_failover_ms(timeouts: Section) -> int:
    failover_ms = timeouts.duration_ms("unhealthyFailover", 0, _TIMEOUT_MS_MAX)
    if 0 < failover_ms < _FAILOVER_MS_MIN:
        raise timeouts.refusal("unhealthyFailover", "must be 0s, or lie between 3s and 1h")
    return failover_ms


def _of_tracing(tracing: Section) -> Iterator[tuple[str, str]]:
    if tracing.has("endpoint") and not _is_plain_url(tracing.text("endpoint")):
        text = "must be a URL such as http://localhost:4318, without user, password or query"
        raise tracing.refusal("endpoint", text)
    return text_variables(tracing, _TRACING_TEXTS)


def _is_plain_url(text: str) -> bool:
    """Return whether the URL has a valid host and port, and no credentials, query or fragment.

    A sidecar refuses to start with any other URL, and new senders would receive it immediately.
    """
    try:
        url = urlsplit(text)
        has_address = bool((url.hostname or "").encode("idna")) and url.port != 0
    except ValueError:
        return False
    return has_address and not set(text) & set("@?#")


def _of_http(http: Section) -> Iterator[tuple[str, str]]:
    path = http.text("path") if http.has("path") else ""
    yield "PARTI_WORKER_URL", f"http://127.0.0.1:{_port(http)}{path}"
    if http.has("concurrency"):
        yield "PARTI_WORKER_CONCURRENCY", str(http.number("concurrency", 1, _CONCURRENCY_MAX))
    if http.has("order"):
        yield "PARTI_WORKER_ORDER", http.choice("order", HttpOrder).value
    if http.has("timeout"):
        yield "PARTI_WORKER_TIMEOUT_MS", str(http.duration_ms("timeout", 1, _TIMEOUT_MS_MAX))
    if http.has("prepares") and http.flag("prepares"):
        if not http.has("partitionsPath"):
            raise http.refusal("prepares", "needs partitionsPath, below which the server is called")
        yield "PARTI_WORKER_PREPARES", "true"
    yield from text_variables(http, _HTTP_TEXTS)


def text_variables(section: Section, variables: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the variable and the value of each given field; `variables` maps fields to names."""
    return ((name, section.text(field)) for field, name in variables.items() if section.has(field))


def _port(http: Section) -> int:
    port = http.number("port", 1, _PORT_MAX)
    if port in names.SIDECAR_PORTS:
        raise http.refusal("port", f"{port} is a port of the sidecar")
    return port


def _container(http: Section, containers: list[Section]) -> str:
    """Return the name of the HTTP worker's container, rejecting the spec if it is ambiguous.

    A wrong guess would misplace the preStop hook and lose messages in every rolling update.
    """
    known = [each.text("name") for each in containers]
    if http.has("container"):
        found = [name for name in known if name == http.text("container")]
    else:
        found = [each.text("name") for each in containers if _declares(each, _port(http))] or known
    if len(found) != 1:
        text = f"must name the container that listens at {_port(http)}, one of: {', '.join(known)}"
        raise http.refusal("container", text)
    return found[0]


def _declares(container: Section, port: int) -> bool:
    return any(each.value.get("containerPort") == port for each in container.objects("ports"))
