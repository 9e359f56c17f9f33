"""The application of the live page's tests: `messages`, `entities`, `bills` or `server`.

Its second argument is a folder. A file there switches a fault on: `exits`, or `fails` or
`unhealthy` with a member's name. The file `fixed` lets bills be paid.
"""

from __future__ import annotations

import asyncio
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import parti
from parti.entities import _limits as limits
from parti_common.net.backoff import Schedule


def is_on(switch: str) -> bool:
    return Path(sys.argv[2], switch.format(member=os.environ["PARTI_MEMBER"])).exists()


async def handle(_message: parti.Message) -> None:
    if is_on("fails-{member}"):
        raise ValueError("no such product")


async def run_item(item: parti.Item) -> None:
    await asyncio.to_thread(Path(sys.argv[2], "item").write_text, str(item.partition))


class Cart(parti.Entity):
    content: str = ""

    async def put(self, content: str) -> None:
        self.content = content


class Order(parti.Entity):
    async def ship(self) -> None:
        pass


class Bill(parti.Entity):
    paid: int = 0

    async def open(self, others: int, payer: str) -> None:
        for number in range(others):
            self.tell(Bill.expire_tomorrow, f"{number:03}")
        for _ in range(3):
            self.tell(Bill.pay, payer, 5)

    async def expire_tomorrow(self) -> None:
        self.remind(Bill.expire_tomorrow, after=86_400)

    async def pay(self, cents: int) -> None:
        if not is_on("fixed"):
            raise KeyError("currency")
        self.paid += cents


class Server(BaseHTTPRequestHandler):
    """Replies with the partition of the request, behind the gateway or as an HTTP worker."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        partition = self.headers.get("Parti-Partition", "").encode()
        self.send_response(500 if partition and is_on("fails-{member}") else 200)
        self.send_header("Content-Length", str(len(partition)))
        self.end_headers()
        self.wfile.write(partition)

    def do_GET(self) -> None:
        self.do_POST()

    def log_message(self, *_: object) -> None:
        pass


if __name__ == "__main__":
    if is_on("exits"):
        sys.exit("a bad release")
    if sys.argv[1] == "server":
        ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Server).serve_forever()
    elif sys.argv[1] == "bills":
        # As after many failures: only the database knows of the failure until the next attempt.
        limits.DUE_FAILURES_REPORTED, limits.DUE_RETRIES = 1, Schedule(500_000, 512_000)
        parti.EntityWorker(Bill, store=Path(sys.argv[2], "bills.db")).run_forever()
    elif sys.argv[1] == "entities":
        kinds = (Cart, Order) if is_on("orders") else (Cart,)
        parti.EntityWorker(*kinds, store=Path(sys.argv[2], "carts.db")).run_forever()
    else:
        worker = parti.Worker(handle, health_check=lambda: not is_on("unhealthy-{member}"))
        worker.each("cameras")(run_item)
        worker.run_forever()
