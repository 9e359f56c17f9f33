"""Flow control: limit a client's sent messages to those whose answers can be buffered.

Small messages may have large answers, which would pile up here if the client reads slowly or not at
all. So excess messages are held back per client, unsent. They certainly have not run, and they
block neither other clients nor partitions.

The answer size is estimated from earlier answers. Until the first one arrives, only a small window
is sent. If it is slow to arrive, the window doubles at each tick, because handlers may legitimately
be slow. Clients that do not read share the buffer so that some remains for the next client.
"""

from __future__ import annotations

from collections.abc import Iterable

from parti_shard.messages.context import Core
from parti_shard.origin.lanes import WAITING, ClientStream, Outgoing


class Pace:
    """Flow control for clients. `held` maps each client with held-back messages to since when."""

    __slots__ = ("_core", "_unread_bytes", "held")

    def __init__(self, core: Core) -> None:
        self._core = core
        self._unread_bytes = 0  # The size of all clients' unread answers at the last tick.
        self.held: dict[ClientStream, int] = {}

    def room(self, client: ClientStream) -> int:
        """Return how many more messages the client may send; negative if it has sent too many."""
        outbox, limits = client.outbox, self._core.limits
        if outbox.ids:
            answer_bytes = max(client.answer_bytes, outbox.size_bytes // len(outbox.ids))
        else:
            answer_bytes = client.answer_bytes
        # Streamed replies that have begun are bounded by their windows instead.
        on_the_way = len(client.in_flight) - len(client.waiting) - client.streaming
        if not answer_bytes:
            return client.window - on_the_way
        free_bytes = limits.answers_bytes_max - self._unread_bytes
        room_bytes = min(limits.answers_bytes_per_client, free_bytes)
        return (max(room_bytes, answer_bytes) - outbox.size_bytes) // answer_bytes - on_the_way

    def hold(self, client: ClientStream, messages: Iterable[Outgoing], now_ms: int) -> None:
        """Append messages to the client's held-back queue."""
        for message in messages:
            message.state = WAITING
            client.waiting.append(message)
        self.held.setdefault(client, now_ms)

    def take(self, client: ClientStream) -> list[Outgoing]:
        """Remove and return the held-back messages that may be sent now."""
        waiting = client.waiting
        count = min(self.room(client), len(waiting))
        messages = [waiting.popleft() for _ in range(count)]
        if not waiting:
            self.held.pop(client, None)
        return messages

    def forget_done(self, client: ClientStream) -> None:
        """Remove completed messages from the client's held-back queue."""
        kept = [message for message in client.waiting if message.state == WAITING]
        client.waiting.clear()
        client.waiting.extend(kept)
        if not kept:
            self.held.pop(client, None)

    def tick(self, clients: Iterable[ClientStream], now_ms: int) -> None:
        """Recount the unread bytes, and double the window of clients that have waited long."""
        self._unread_bytes = sum(client.outbox.size_bytes for client in clients)
        for client, since_ms in self.held.items():
            if now_ms - since_ms >= self._core.limits.first_answer_ms:
                client.window *= 2
