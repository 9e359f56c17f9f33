"""Flow control: limit a client's sent messages to those whose answers can be buffered.

Small messages may have large answers, which would pile up here if the client reads slowly or not at
all. So excess messages are held back per client, unsent. They certainly have not run, and they
block neither other clients nor partitions.

The answer size is estimated from earlier answers. Until the first one arrives, only a small window
is sent. If it is slow to arrive, the window doubles at each tick, because handlers may legitimately
be slow. Clients that do not read share the buffer so that some remains for the next client.

Slow partitions must not take all of a client's room (G6). So its last quarter is a reserve, of
which each partition gets only a little. Clients that read share as much again as one room for their
reserves, because with large answers a few slow partitions would fill that quarter.
"""

from collections.abc import Iterable
from typing import Final

from parti_shard.messages.context import Core
from parti_shard.origin.lanes import WAITING, ClientStream, HeldBack, Outgoing

_CLIENT_SHARE_MIN: Final = 64  # a client may use 1/64 of the buffer, even if others have filled it
_PARTITION_SHARE: Final = 32  # a partition may use 1/32 of what is free in the reserve


class Pace:
    """Flow control for clients. `held` has the clients that are short of room."""

    __slots__ = ("_core", "_room_bytes", "held")

    def __init__(self, core: Core) -> None:
        self._core = core
        # The buffer of each client, given what all clients had left unread at the last tick.
        self._room_bytes = core.limits.answers_bytes_max
        self.held: dict[ClientStream, HeldBack] = {}

    def has_room(self, client: ClientStream) -> bool:
        """Return whether the answers to all of the client's messages fit without its reserve."""
        room = self._room(client)
        # Streamed replies that have begun are bounded by their windows instead.
        return len(client.in_flight) - client.streaming <= room - room // 4

    def _room(self, client: ClientStream) -> int:
        """Return the number of further answers that the client's buffer can take."""
        outbox = client.outbox
        if outbox.ids:
            answer_bytes = max(client.answer_bytes, outbox.size_bytes // len(outbox.ids))
        else:
            answer_bytes = client.answer_bytes
        if not answer_bytes:
            return client.window
        return (max(self._room_bytes, answer_bytes) - outbox.size_bytes) // answer_bytes

    def hold(self, client: ClientStream, messages: list[Outgoing], now_ms: int) -> None:
        """Append messages to the client's held-back queue."""
        for message in messages:
            message.state = WAITING
        held = client.held
        if held is None:
            # The oldest number of partitions, because parked messages may predate a split.
            held = HeldBack(self._core.table.splits.counts[0], now_ms)
            client.held = self.held[client] = held
        for message in messages:
            group = message.partition % held.modulus
            if group not in held.queue.queues and not message.lane.waiting():
                message.lane.cutoff.half_ms = 0
            held.queue.add(group, message)

    def take(self, client: ClientStream, now_ms: int) -> tuple[list[Outgoing], list[Outgoing]]:
        """Remove and return the held-back messages that may be sent now, and those to shed."""
        held, room = self.held[client], self._room(client)
        # The shared part does not shrink when other clients leave their answers unread.
        shared = room * self._core.limits.answers_bytes_max // self._room_bytes // len(self.held)
        reserve = max(0, room // 4 + (shared if client.answer_bytes else 0))
        awaited = len(client.in_flight) - client.streaming - held.queue.count
        messages: list[Outgoing] = []
        late: list[Outgoing] = []
        if not held.queue.count and not awaited:
            self._release(client)
        while held.queue.count:
            is_full = awaited + len(messages) - len(held.in_reserve) >= room - room // 4
            if not is_full and not held.queue.ready:
                held.queue.reconsider()
            share = -(-round(reserve * (1 - held.reserve_used)) // _PARTITION_SHARE)
            message = held.queue.take(share if is_full else room)
            if message is None:
                break
            if message.half_time_ms <= now_ms and self._is_too_late(held, message, now_ms):
                late.append(message)
                continue
            if is_full:
                held.use_reserve(message, 1 / reserve)
            messages.append(message)
        return messages, late

    def _is_too_late(self, held: HeldBack, message: Outgoing, now_ms: int) -> bool:
        """Return whether to refuse a message that has waited long, in favor of later ones (G8)."""
        message.waited_long = True
        later = held.queue.queues.get(message.partition % held.modulus)
        return later is not None and message.is_too_late(len(later), now_ms)

    def _release(self, client: ClientStream) -> None:
        client.held = None
        del self.held[client]

    def remove(self, client: ClientStream, messages: list[Outgoing]) -> None:
        """Remove completed messages from the client's held-back queue."""
        held = self.held[client]
        held.queue.remove([(each.partition % held.modulus, each) for each in messages])

    def tick(self, clients: Iterable[ClientStream], now_ms: int) -> None:
        """Recount the unread bytes, and double the window of clients that have waited long."""
        limits = self._core.limits
        free_bytes = limits.answers_bytes_max - sum(each.outbox.size_bytes for each in clients)
        self._room_bytes = max(free_bytes, limits.answers_bytes_max // _CLIENT_SHARE_MIN)
        for client, held in list(self.held.items()):
            held.queue.reconsider()
            if not held.queue.count and self.has_room(client):
                self._release(client)
            elif not client.answer_bytes and now_ms - held.since_ms >= limits.first_answer_ms:
                client.window *= 2
