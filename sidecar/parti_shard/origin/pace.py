"""How many messages of a client may be on their way: as many as there is room for their answers.

Messages are small and answers need not be. A client that reads late, or not at all, would have its
answers pile up here; so what goes beyond the room waits with the client, unsent. It certainly did
not run, and neither other clients nor partitions wait behind it.

How large answers are is seen from those that came. Before the first one few messages are let go.
If it takes long to come, the others follow all the same, twice as many at each tick: handlers may
take their time. Clients that do not read share the room such that some is left for the next one.
"""

from __future__ import annotations

from collections.abc import Iterable

from parti_shard.messages.context import Core
from parti_shard.origin.lanes import WAITING, ClientStream, Outgoing


class Pace:
    """`held`: the clients of which messages wait, and since when."""

    __slots__ = ("_core", "_unread_bytes", "held")

    def __init__(self, core: Core) -> None:
        self._core = core
        self._unread_bytes = 0  # of all clients, at the last tick
        self.held: dict[ClientStream, int] = {}

    def room(self, client: ClientStream) -> int:
        """How many more messages may go; negative if too many are on their way."""
        outbox, limits = client.outbox, self._core.limits
        if outbox.ids:
            answer_bytes = max(client.answer_bytes, outbox.size_bytes // len(outbox.ids))
        else:
            answer_bytes = client.answer_bytes
        on_the_way = len(client.in_flight) - len(client.waiting)
        if not answer_bytes:
            return client.window - on_the_way
        free_bytes = limits.answers_bytes_max - self._unread_bytes
        room_bytes = min(limits.answers_bytes_per_client, free_bytes)
        return (max(room_bytes, answer_bytes) - outbox.size_bytes) // answer_bytes - on_the_way

    def hold(self, client: ClientStream, messages: Iterable[Outgoing], now_ms: int) -> None:
        """Have messages wait behind those that do."""
        for message in messages:
            message.state = WAITING
            client.waiting.append(message)
        self.held.setdefault(client, now_ms)

    def take(self, client: ClientStream) -> list[Outgoing]:
        """The messages that may go now."""
        waiting = client.waiting
        count = min(self.room(client), len(waiting))
        messages = [waiting.popleft() for _ in range(count)]
        if not waiting:
            self.held.pop(client, None)
        return messages

    def forget_done(self, client: ClientStream) -> None:
        """Drop those that were given up."""
        kept = [message for message in client.waiting if message.state == WAITING]
        client.waiting.clear()
        client.waiting.extend(kept)
        if not kept:
            self.held.pop(client, None)

    def tick(self, clients: Iterable[ClientStream], now_ms: int) -> None:
        """Look at what is not read, and open the windows of clients that wait for an answer."""
        self._unread_bytes = sum(client.outbox.size_bytes for client in clients)
        for client, since_ms in self.held.items():
            if now_ms - since_ms >= self._core.limits.first_answer_ms:
                client.window *= 2
