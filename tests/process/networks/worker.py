"""A worker that records short calls for the judge, and serves long ones beside them.

    python -m tests.process.networks.worker NOTES_FOLDER

A long call has a key of its own, and the payload `slow` or `streamed`.
"""

import asyncio
import os
import sys
from pathlib import Path

import parti
from tests.process.networks.server import LONG_KINDS, WORK_MS, long_answer
from tests.process.recorder import Recorder


def main(folder):
    recorder = Recorder(Path(folder), os.environ["PARTI_MEMBER"])

    async def handle(message):
        name = message.payload.decode().split()[0]
        if name in LONG_KINDS:
            async for chunk in long_answer(name):
                yield chunk
            return
        with recorder.inside(message.partition, message.epoch, name):
            await asyncio.sleep(WORK_MS / 1000)
        yield message.payload

    parti.Worker(handle, concurrency="key", drain_timeout=5.0).run_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
