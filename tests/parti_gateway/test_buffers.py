"""The timeout for connections that do not read."""

from dataclasses import dataclass

from parti_gateway.buffers import Buffers
from parti_gateway.limits import STALL_MS


@dataclass(eq=False)
class Connection:
    unsent: int = 0
    held: int = 0
    cut_for: str = ""

    def unsent_bytes(self) -> int:
        return self.unsent

    def held_bytes(self) -> int:
        return self.held

    def cut(self, reason: str) -> None:
        self.cut_for = reason


def test_only_a_connection_without_progress_in_writing_is_cut():
    buffers = Buffers()
    stalled, slow, waiting = everyone = Connection(100), Connection(100), Connection(held=100)
    for each in everyone:
        buffers.watch(each, 0)
    buffers.tick(0)
    slow.unsent -= 1
    stalled.unsent += 1
    buffers.tick(STALL_MS - 1)
    assert not stalled.cut_for
    buffers.tick(STALL_MS)
    assert (stalled.cut_for, slow.cut_for, waiting.cut_for) == ("stalled", "", "")
