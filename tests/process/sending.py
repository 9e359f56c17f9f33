"""Steady load from a separate process, so that it can use the SDK of another release.

`python -m tests.process.sending FILE MESSAGES_PER_S NAME=ADDRESS...` prints `ready` once all
clients are connected, sends until its stdin closes, and then writes all outcomes to FILE.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import astuple
from pathlib import Path
from typing import TYPE_CHECKING

from tests.process.history import Outcome, Sent
from tests.process.load import Load, Sender

if TYPE_CHECKING:  # it needs modules that no release has
    from tests.released.programs import Programs

START_S = 30.0
END_S = 60.0


@asynccontextmanager
async def load_from(
    programs: Programs, addresses: Mapping[str, str], folder: Path, *, per_s: float = 300.0
) -> AsyncIterator[list[Sent]]:
    """Send load while the block runs. The yielded list is filled with the outcomes on exit."""
    file, sent = folder / "sent.json", list[Sent]()
    places = (f"{name}={address}" for name, address in addresses.items())
    command = programs.with_sdk("tests.process.sending", str(file), str(per_s), *places)
    process = await asyncio.create_subprocess_exec(
        *command, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        assert await asyncio.wait_for(process.stdout.readline(), START_S) == b"ready\n"
        yield sent
        process.stdin.close()
        assert await asyncio.wait_for(process.wait(), END_S) == 0
        for message, sender, number, outcome, *rest in json.loads(file.read_text()):
            sent.append(Sent(message, sender, number, Outcome(outcome), *rest))
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def send(per_s: float, places: Sequence[str]) -> list[Sent]:
    """Send until stdin closes, and return the outcomes."""
    async with AsyncExitStack() as stack:
        senders = []
        for place in places:
            name, _, address = place.partition("=")
            senders.append(await stack.enter_async_context(Sender(name, address, retry=True)))
        async with Load(senders, per_s=per_s):
            sys.stdout.write("ready\n")
            sys.stdout.flush()
            await asyncio.to_thread(sys.stdin.read)
    return [each for sender in senders for each in sender.sent]


if __name__ == "__main__":
    outcomes = asyncio.run(send(float(sys.argv[2]), sys.argv[3:]))
    Path(sys.argv[1]).write_text(json.dumps([astuple(each) for each in outcomes]))
