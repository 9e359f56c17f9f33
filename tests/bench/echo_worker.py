"""The worker of the benchmarks: answers with the payload, does nothing else."""

import asyncio
import signal

import uvloop

import parti


async def echo(message: parti.Message) -> bytes:
    return message.payload


async def main() -> None:
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    async with parti.Worker(echo, credits=4096):
        await stopping.wait()


if __name__ == "__main__":
    uvloop.run(main())
