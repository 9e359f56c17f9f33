"""Derive the gateway's save time and waits from the three times that users may set.

The sidecar and the operator share these rules, so that both accept the same settings. The CRD
repeats the rule that `closing_ms` must be below the handover timeout.
"""

from dataclasses import dataclass
from typing import Final

# The defaults of the sidecar's settings.
FINISH_MS: Final = 5_000
SAVE_MS: Final = 1_250
WAIT_MS: Final = 10_000

_RESERVED_SAVE_MS: Final = 500  # the part of the default save time that every handover has room for
_WAIT_MARGIN_MS: Final = 4_500  # what the default wait leaves for a release and the next grant
_GRANT_MS: Final = 3_000  # what it leaves for the next grant after a whole handover


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayTimes:
    """The effective times of a gateway."""

    finish_ms: int  # how long streams may continue once a move has begun
    reserved_save_ms: int  # the part of the save time that a handover must have room for
    save_ms: int  # the whole save time, which the server gets as far as the deadlines allow
    wait_ms: int  # how long a request waits, for an owner or for a slot at the server
    extra_wait_ms: int  # how much longer than `wait_ms` it waits for an owner

    @property
    def extends_requests(self) -> bool:
        """Whether requests get the handover timeout. A lowered finish time limits them too."""
        return self.finish_ms >= FINISH_MS

    @property
    def closing_ms(self) -> int:
        """The time that a graceful move reserves for the last responses and the save."""
        return self.finish_ms + self.reserved_save_ms


def derive_gateway_times(
    *,
    finish_ms: int | None = None,
    save_ms: int | None = None,
    wait_ms: int | None = None,
    handover_ms: int = 0,
) -> GatewayTimes:
    """Return the gateway's effective times. An argument is None if the user has not set it.

    A handover reserves all of a configured save time, but only a part of the default one. A save
    may take the rest too, because cutting it short could lose data. So a configured wait is
    extended by that rest, and requests get no 503 during a move. A wait that does not even cover
    the reserved part stays as it is.

    The default wait is extended to outlast a move, including a request that takes the whole
    `handover_ms`. A configured wait that equals the default counts as the default, because
    `--print-config` writes that value.
    """
    finish_ms = FINISH_MS if finish_ms is None else finish_ms
    reserved_ms, whole_ms = (_RESERVED_SAVE_MS, SAVE_MS) if save_ms is None else (save_ms, save_ms)
    extra_ms = 0
    if wait_ms is None or wait_ms == WAIT_MS:
        wait_ms = max(WAIT_MS, finish_ms + reserved_ms + _WAIT_MARGIN_MS)
        if finish_ms >= FINISH_MS:
            extra_ms = max(0, handover_ms + _GRANT_MS - wait_ms)
    elif wait_ms > reserved_ms:
        extra_ms = whole_ms - reserved_ms
    return GatewayTimes(
        finish_ms=finish_ms,
        reserved_save_ms=reserved_ms,
        save_ms=whole_ms,
        wait_ms=wait_ms,
        extra_wait_ms=extra_ms,
    )
