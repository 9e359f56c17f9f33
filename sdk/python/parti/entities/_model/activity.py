"""The call of an entity that is running now, and what it has asked for so far."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final

from parti.entities._model.wire import Call


@dataclass(slots=True)
class Turn:
    """What a turn wants saved beside its state."""

    title: str
    missed_ticks: int = 0
    running: bool = True  # tasks that it began may outlive it
    blank: bytes | None = None  # the state after `delete_state`
    size_bytes: int = 0
    reminders: dict[str, tuple[int, bytes] | None] = field(default_factory=dict)  # time, plan
    tells: list[tuple[str, str, bytes]] = field(default_factory=list)  # kind, key, plan


@dataclass(slots=True)
class SharedCall:
    """A shared call, from whose id those of its own calls are derived."""

    call: Call
    key: str
    on_first_call: Callable[[], None]
    running: bool = True
    made: dict[tuple[str, str], int] = field(default_factory=dict)  # by method and key


ACTIVITY: Final[ContextVar[Turn | SharedCall | None]] = ContextVar("parti-entity", default=None)


def current() -> Turn | SharedCall | None:
    activity = ACTIVITY.get()
    return activity if activity is not None and activity.running else None
