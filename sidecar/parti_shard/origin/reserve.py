"""Keep the last places of a client's budgets for the keys and partitions that answer (G6).

Without this, the backlog of one slow member would in the end fill the stream's window. A target is
slow if a message of this client has waited for it for `slow_target_ms`. The first half of the
reserve refuses slow keys, which spares the neighbours of a hot key. The second half refuses slow
partitions, because a slow member may get a new key with every message.
"""

from typing import Final

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.limits import RESERVE_SHARE
from parti_shard.messages.context import Core
from parti_shard.origin.lanes import ClientStream, Outgoing
from parti_shard.origin.outcomes import Outcomes

SLOW_KEYS_FROM: Final = 1 - 1 / RESERVE_SHARE
_SLOW_PARTITIONS_FROM: Final = 1 - 0.5 / RESERVE_SHARE
_SEARCH_EVERY_MS: Final = 250  # the search for slow targets reads the whole backlog


class Reserve:
    """Refuses messages to slow targets. It begins at `messages` or `size_bytes` in flight."""

    def __init__(self, core: Core, outcomes: Outcomes) -> None:
        self._core = core
        self._outcomes = outcomes
        self.messages = int(core.limits.client_in_flight_max * SLOW_KEYS_FROM)
        self.size_bytes = int(core.limits.client_in_flight_bytes_max * SLOW_KEYS_FROM)

    def admit(
        self, client: ClientStream, messages: list[Outgoing], outside: dict[int, float], now_ms: int
    ) -> list[Outgoing]:
        """Return the new messages that may stay, and refuse the others."""
        limits, stats = self._core.limits, self._core.stats
        fullness = max(
            len(client.in_flight) / limits.client_in_flight_max,
            client.in_flight_bytes / limits.client_in_flight_bytes_max,
        )
        of_streams = max(fullness, stats.streams_open / limits.streamed_replies_max)
        if of_streams <= SLOW_KEYS_FROM and not outside:
            return messages
        self._find_slow_targets(client, now_ms)
        admitted: list[Outgoing] = []
        for message in messages:
            used = fullness if message.flow is None else of_streams
            used = max(used, outside.get(message.client_id, 0.0))
            keys = client.slow_keys.get(message.partition) if used > SLOW_KEYS_FROM else None
            if keys is not None and (message.key in keys or used > _SLOW_PARTITIONS_FROM):
                self._refuse(message, now_ms)
            else:
                admitted.append(message)
        return admitted

    def _find_slow_targets(self, client: ClientStream, now_ms: int) -> None:
        if now_ms < client.slow_keys_until_ms:
            return
        client.slow_keys, client.slow_keys_until_ms = {}, now_ms + _SEARCH_EVERY_MS
        entered_by_ms = now_ms - self._core.limits.slow_target_ms
        for message in client.in_flight.values():
            if message.entered_ms() > entered_by_ms:
                break
            if not message.has_relayed():
                client.slow_keys.setdefault(message.partition, set()).add(message.key)

    def _refuse(self, message: Outgoing, now_ms: int) -> None:
        core = self._core
        core.stats.hit("slow_target_ms")
        if message.lane.unsettled:
            core.count_shed(message, core.table.owner[message.partition], now_ms)
        text = (
            f"too many messages are unanswered, and partition {message.partition} is slow: "
            "the remaining places are kept for others. See `parti top`."
        )
        failure = Failure(Reason.OVERLOADED, Executed.NO, text, core.limits.refusal_retry_ms)
        self._outcomes.fail(message, failure)
