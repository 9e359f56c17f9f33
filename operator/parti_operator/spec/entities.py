"""Parse `spec.entities` into the settings of the entity host. Pure."""

from typing import Final

from parti_operator.spec.mounts import read_mounts
from parti_operator.spec.reading import Section
from parti_operator.spec.sidecar_resources import DEFAULTS, filled, read_resources
from parti_operator.spec.values import Entities

_HOUR_MS: Final = 3_600_000
_AWAKE_MAX: Final = 10_000_000
# The variable and the bounds of each duration.
_TIMES: Final = {
    "turnTimeout": ("PARTI_HOST_TURN_TIMEOUT_MS", 1, _HOUR_MS),
    "sleepAfter": ("PARTI_HOST_SLEEP_AFTER_MS", 1, 24 * _HOUR_MS),
    "rememberCalls": ("PARTI_HOST_REMEMBER_CALLS_MS", 60_000, 720 * _HOUR_MS),
    "appGrace": ("PARTI_HOST_APP_GRACE_MS", 0, _HOUR_MS),
}
# Fields of `spec.http` that configure the delivery of messages, which the host replaces.
_OF_MESSAGES: Final = (
    *("path", "concurrency", "order", "timeout"),
    *("healthPath", "partitionsPath", "prepares"),
)


def read_entities(spec: Section) -> Entities | None:
    """Return `spec.entities`, or None if it is absent. Raises InvalidSpecError."""
    if not spec.has("entities"):
        return None
    if not spec.has("http"):
        raise spec.refusal("entities", "needs http.port, where the application serves entities")
    http, given = spec.section("http"), spec.section("entities")
    for field in filter(http.has, _OF_MESSAGES):
        raise http.refusal(field, "has no effect with entities: remove it")
    settings = [
        (variable, str(value_ms))
        for field, (variable, low_ms, high_ms) in _TIMES.items()
        # 0 is the default of appGrace, and hosts of 0.15 reject it.
        if given.has(field) and (value_ms := given.duration_ms(field, low_ms, high_ms))
    ]
    if given.has("awakeMax"):
        settings.append(("PARTI_HOST_AWAKE_MAX", str(given.number("awakeMax", 1, _AWAKE_MAX))))
    if given.has("repairs") and given.flag("repairs"):
        settings.append(("PARTI_ENTITY_REPAIRS", "true"))
    secret = given.section("store").section("secretKeyRef")
    return Entities(
        secret=secret.text("name"),
        secret_key=secret.text("key"),
        settings=tuple(settings),
        resources=filled({**DEFAULTS, **read_resources(given)}),
        mounts=read_mounts(spec, "entities"),
    )
