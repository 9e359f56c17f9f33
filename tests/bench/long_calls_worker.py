"""The worker of `long_calls`: for the payload `ID SECONDS`, it logs the ID and sleeps."""

import asyncio
import sys
from pathlib import Path

import parti


def main() -> None:
    with Path(sys.argv[1]).open("ab", buffering=0) as begun:

        async def handle(message: parti.Message) -> None:
            if message.payload:
                call, seconds = message.payload.split()
                begun.write(call + b"\n")
                await asyncio.sleep(float(seconds))

        parti.Worker(handle, concurrency="key").run_forever()


if __name__ == "__main__":
    main()
