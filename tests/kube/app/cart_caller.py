"""Call the manual's cart through the Python SDK, and print one line for each call's outcome.

`python -m tests.kube.app.cart_caller [ADDRESS]` also runs with the SDK of the last release. A call
is "ok" only if it returns the number of calls that its cart has had.
"""

import asyncio
import itertools
import os
import signal
import sys

import parti

PAUSE_S = 0.25
TIMEOUT_S = 120.0
CARTS = 8


class Cart(parti.Entity):
    async def add(self, item: str) -> int: ...


async def add(client: parti.Client, cart: int, number: int) -> str:
    """Make the cart's call with this number, and return "ok" or the error."""
    try:
        total = await client.entity(Cart, f"cart-{cart}", timeout=TIMEOUT_S).add("apple")
    except parti.PartiError as error:
        return repr(error)
    return "ok" if total == number else f"call {number} of cart {cart} returned {total}"


async def main(*address: str) -> None:
    """Call in rounds, so that a single cart that hangs stops the output."""
    async with parti.Client(*address) as client:
        for number in itertools.count(1):
            outcomes = await asyncio.gather(*(add(client, cart, number) for cart in range(CARTS)))
            sys.stdout.write("".join(f"{each}\n" for each in outcomes))
            sys.stdout.flush()
            await asyncio.sleep(PAUSE_S)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    asyncio.run(main(*sys.argv[1:]))
