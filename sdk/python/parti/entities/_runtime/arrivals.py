"""Reads each message to an entity, and counts it among the entity's calls until it is answered."""

import math
import time
from collections.abc import Callable, Mapping

from parti._values import Message
from parti.entities import _limits as limits
from parti.entities._model import wire
from parti.entities._model.storable import entity_key
from parti.entities._runtime.awaiting import AwaitingTurns
from parti.entities._runtime.code import ServedKind, Target
from parti.entities._runtime.held_partitions import HeldPartitions
from parti.entities._runtime.maintenance.conversion import conversion_target
from parti.entities._runtime.maintenance.repairs import REPAIRS, repair_target
from parti.entities._runtime.memory import Memory
from parti.entities._runtime.records import LoadedEntity
from parti.entities._runtime.targets import cancellation_target, kind_named, target_of
from parti_common.formats import entity_calls


class Arrivals:
    """The steps of `Calls.handle` that do not wait.

    `count_queued` gets a partition and a change of its queued calls. An entity's turns count as
    one handler.
    """

    def __init__(
        self,
        kinds: Mapping[str, ServedKind],
        partitions: HeldPartitions,
        memory: Memory,
        awaiting: AwaitingTurns,
        count_queued: Callable[[int, int], None],
    ) -> None:
        self._kinds = kinds
        self._partitions = partitions
        self._memory = memory
        self._awaiting = awaiting
        self._count_queued = count_queued

    def read(self, message: Message, *, msgpack: bool) -> tuple[wire.Call, str, Target | None]:
        """Return a message's call and key, and its method unless it is for the runtime itself."""
        if not (given_key := message.key):
            raise ValueError("send a call of an entity by key, not by partition")
        call, key = wire.read_call(message.payload), entity_key(given_key)
        if call.due is not None or call.hint_ms is not None or call.inspect is not None:
            return call, key, None
        # Reject a call long past its deadline. It may be a duplicate that waited in a frozen
        # process until the record of the first answer expired.
        if 0 < call.until_ms < math.ceil(time.time() * 1000) - limits.CLOCKS_APART_MS_MAX:
            raise ValueError("the call's deadline is long past: check the machines' clocks")
        title = call.call
        if title.endswith(entity_calls.CANCEL_SUFFIX):
            return call, key, cancellation_target(self._kinds, call)
        kind, _, name = title.rpartition(".")
        if name in REPAIRS:
            return call, key, repair_target(self._kinds, kind, name, call, msgpack=msgpack)
        if name == entity_calls.CONVERT:
            return call, key, conversion_target(kind_named(self._kinds, kind), call)
        target = target_of(self._kinds, kind, name, call, msgpack=msgpack)
        depth = call.depth
        if depth and not target.method.shared:
            raise ValueError(f"{title} {wire.SHARED_CALLS_ONLY}")
        if not 0 <= depth <= limits.DEPTH_MAX:
            text = f"{title} is called {depth} deep, the limit is {limits.DEPTH_MAX}"
            raise ValueError(f"{text}: do shared methods call each other in a circle?")
        return call, key, target

    def enter(self, message: Message, kind: str, key: str, *, is_turn: bool) -> LoadedEntity:
        """Return the entity of a call, which stays in memory until `leave`."""
        loaded = self._memory.enter(self._partitions.of(message.partition), (kind, key))
        if is_turn and loaded.turns:
            self._count_queued(message.partition, 1)
            self._awaiting.watch(loaded, message.key)
        loaded.turns += is_turn
        return loaded

    def leave(self, message: Message, loaded: LoadedEntity, *, is_turn: bool) -> None:
        """Release the entity of a call that has ended."""
        loaded.turns -= is_turn
        if is_turn and loaded.turns:
            self._count_queued(message.partition, -1)
        self._memory.leave(loaded)
