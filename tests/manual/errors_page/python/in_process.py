"""Runs a Python recipe of the page without a cluster. The first argument names the function."""

import asyncio
import contextlib
import sys

import django
import sentry_sdk
import structlog
from django.apps import apps
from django.conf import settings
from django_orm import django_orm
from log_fields import configure_logs, log_fields
from reported import reported
from sentry_sdk.integrations.logging import ignore_logger

import parti
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from tests.feeds.memory import Memory


class Cart(parti.Entity):
    async def pay(self) -> None:
        await asyncio.sleep(0)
        structlog.get_logger().info("paying", who=self.key)
        if self.key == "bob":
            raise ValueError(self.key)

    async def count(self) -> int:
        return await apps.get_model("contenttypes", "ContentType").objects.acount()


async def logs() -> None:
    configure_logs()
    async with Sandbox(Cart, interceptors=[log_fields]) as box:
        calls = [box.entity(Cart, key).pay() for key in ("ann", "bob", "cy")]
        await asyncio.gather(*calls, return_exceptions=True)
        structlog.get_logger().info("done")


async def orm(port: str, recipe: str) -> None:
    """Print the outcome of a query for each line of input."""
    database = {"NAME": "postgres", "USER": "parti", "HOST": "127.0.0.1", "PORT": port}
    database |= {"ENGINE": "django.db.backends.postgresql"}
    database |= {"CONN_HEALTH_CHECKS": True, "CONN_MAX_AGE": None}
    installed = ["django.contrib.contenttypes"]
    settings.configure(DATABASES={"default": database}, INSTALLED_APPS=installed)
    django.setup()
    async with Sandbox(Cart, interceptors=[django_orm] if recipe == "with" else []) as box:
        while await asyncio.to_thread(sys.stdin.readline):
            try:
                print(await box.entity(Cart, "a").count(), flush=True)  # noqa: T201
            except parti.HandlerFailed:
                print("failed", flush=True)  # noqa: T201


async def plain(form: str) -> None:
    """Fail once for each of three messages and, with a coroutine, of three records."""
    sentry_sdk.init()
    source, failed, done = Memory(), set(), asyncio.Queue()

    def handle(message: parti.Message) -> None:
        key = message.key.decode()
        if key not in failed:
            failed.add(key)
            raise parti.GiveBack("later") if key == "later" else ValueError(key)

    async def handle_async(message: parti.Message) -> None:
        await asyncio.sleep(0)
        handle(message)
        done.put_nowait(None)

    if form == "def":
        ignore_logger("parti.worker")
    records = [] if form == "def" else ["record1", "record2", "record3"]
    for key in records:
        source.add(key, 1)
    handler = reported(handle if form == "def" else handle_async)
    async with (
        FakeSidecar(partitions=1) as sidecar,
        parti.Worker(handler, sidecar.address, sources=[source]),
        parti.Client(sidecar.address) as client,
    ):
        for _ in records:
            await done.get()
        for key in ("message1", "message2", "message3", "later"):
            with contextlib.suppress(parti.HandlerFailed):
                await client.send(key=key, payload=b"", headers={"user": f"user-{key}"})
    sentry_sdk.flush(30)


asyncio.run(globals()[sys.argv[1]](*sys.argv[2:]))
