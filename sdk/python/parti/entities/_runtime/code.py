"""The interface between the runtime and the code of entities, which may run in another process.

The runtime orders calls, remembers answers and commits. The code only computes: it gets a state
and a call, and produces a state, an answer, reminders and tells. The runtime never reads a state.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple, Protocol

from parti.entities._model.activity import SharedCall, Turn
from parti.entities._model.wire import Call, Plan
from parti.entities._runtime.records import Cell, Effect


class RefusedError(ValueError):
    """The call is wrong and did not run. `code` classifies the cause for the HTTP call route."""

    def __init__(self, text: str, code: str = "") -> None:
        super().__init__(text)
        self.code = code


class ServedMethod(Protocol):
    """What the runtime needs to know about a method."""

    name: str
    title: str  # "Kind.method"
    shared: bool

    def read(self, call: Call | Plan, *, packed: bool) -> Any:
        """Return the call's arguments in the form that the code needs; raise TypeError if wrong."""
        ...

    def digest(self, arguments: Any) -> bytes:
        """Return a hash of the arguments that `read` returned, or b"" if there is none."""
        ...


class ServedKind(Protocol):
    """What the runtime needs to know about a kind."""

    name: str
    version: int

    @property
    def methods(self) -> Mapping[str, ServedMethod]:
        """The methods that can be called, by name."""
        ...

    def initial(self) -> bytes:
        """Return the `Cell.state` of an entity that has not been saved; never empty."""
        ...

    def restored(self, version: int, data: bytes) -> tuple[bytes, bytes]:
        """Return `Cell.state` and `Cell.unknown` for a saved state, in MessagePack or JSON."""
        ...


class Target(NamedTuple):
    """A method with the arguments of one call. `kind` and `method` come from `Code.kinds`."""

    kind: Any
    method: Any
    arguments: Any


class Code(Protocol):
    """Runs the methods of the kinds that a worker serves."""

    @property
    def kinds(self) -> Mapping[str, ServedKind]:
        """The served kinds, by name."""
        ...

    async def turn(self, effect: Effect, target: Target, turn: Turn, *, packed: bool) -> bytes:
        """Run a turn on `effect.cell.state` and return its answer, in JSON unless `packed`.

        The new state goes into the cell and `effect.states`, reminders and tells go into `turn`.
        If this raises, neither the cell nor the effect has changed.
        """
        ...

    async def shared(
        self, cell: Cell, state: bytes, target: Target, call: SharedCall, *, packed: bool
    ) -> bytes:
        """Run a shared method on a saved state and return its answer, in JSON unless `packed`."""
        ...
