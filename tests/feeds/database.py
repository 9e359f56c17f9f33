"""The fenced database of docs/build/feeds.md, with the statements of that page, in SQLite."""

import re
import sqlite3
from pathlib import Path

from parti.feeds import FeedMessage

PAGE = Path(__file__).parents[2] / "docs" / "build/feeds.md"
CREATE, TAKE_OVER, ADVANCE = re.findall(r"```sql\n(.*?)```", PAGE.read_text(), re.DOTALL)


class Database:
    def __init__(self) -> None:
        self.effects: list[tuple[str, int]] = []
        self.refused = 0
        self._connection = sqlite3.connect(":memory:", isolation_level=None)
        self._connection.create_function("GREATEST", 2, max)
        self._connection.execute(CREATE)

    async def take_over(self, slot: str, epoch: int) -> str | None:
        return self._connection.execute(TAKE_OVER, {"slot": slot, "epoch": epoch}).fetchall()[0][0]

    def write(self, slot: str, epoch: int, position: str, key: str, number: int) -> bool:
        values = {"slot": slot, "epoch": epoch, "position": position}
        if not self._connection.execute(ADVANCE, values).rowcount:
            return False
        self.effects.append((key, number))
        return True

    def advance(self, message: FeedMessage) -> None:
        values = {"slot": message.slot, "epoch": message.epoch, "position": message.position}
        if not self._connection.execute(ADVANCE, values).rowcount:
            self.refused += 1
            raise PermissionError("fenced")

    async def handle(self, message: FeedMessage) -> None:
        self.advance(message)
        self.effects.append((message.key.decode(), int(message.payload)))

    def close(self) -> None:
        self._connection.close()
