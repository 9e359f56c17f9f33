"""The examples of entities: the cart as its pod runs it, and the twin in a sandbox."""

import asyncio
import os
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import aiohttp
import jsonschema
import pytest
import yaml

from examples.twin.twin import Device, Site
from parti import Executed, Reason
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from parti_operator.children import children
from parti_operator.spec import parse
from tests.charts import crd
from tests.parti_operator import kubernetes_schemas
from tests.parti_operator.defaults import SIDECAR_IMAGE, with_defaults
from tests.support.postgres import running_postgres

ROOT = Path(__file__).parents[2]


def start(stack: ExitStack, *arguments: str, **options: Any) -> None:
    process = subprocess.Popen([sys.executable, "-m", *arguments], cwd=ROOT, **options)
    stack.enter_context(process)
    stack.callback(process.kill)


@pytest.mark.process
@pytest.mark.external
async def test_the_cart_answers_http_and_saves_in_postgresql() -> None:
    async with FakeSidecar() as sidecar, aiohttp.ClientSession() as http:
        with running_postgres() as postgres, ExitStack() as stack:
            listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}/carts/"
            env = {**os.environ, "PARTI_ADDRESS": sidecar.address, "STORE": postgres.url}
            start(stack, "examples.cart.cart", env=env)
            start(stack, "uvicorn", "examples.cart.web:app", f"--fd={fd}", env=env, pass_fds=[fd])
            await sidecar.wait_started(90)

            async def add(order: str, count: int = 2, user: str = "zoë") -> Any:
                body, headers = {"item": "apple", "count": count}, {"Idempotency-Key": order}
                async with http.post(url + user, json=body, headers=headers) as response:
                    return (await response.json()).get("total", response.status)

            assert [await add(order) for order in "112"] == [2, 2, 4]
            assert [await add("3", -1), await add("3", user="%00")] == [422, 422]
            for executed, status in ((Executed.NO, 503), (Executed.UNKNOWN, 504)):
                sidecar.refuse(Reason.DEADLINE_EXCEEDED, executed=executed)
                assert await add("3") == status
            async with http.get(url + "zoë") as response:
                assert await response.json() == {"total": 4}
            assert postgres.sql("SELECT name FROM parti_due") == "expire"


def test_the_cluster_of_the_cart_becomes_valid_objects() -> None:
    resource = yaml.safe_load((ROOT / "examples/cart/cluster.yaml").read_text())
    jsonschema.Draft202012Validator(crd.schema()).validate(resource)
    resource["metadata"] |= {"uid": "a-uid", "generation": 1, "namespace": "default"}
    made = list(children(parse(with_defaults(resource), SIDECAR_IMAGE), replicas=3))
    for wanted in made:
        kubernetes_schemas.validate(wanted)
    (service,) = (o for o in made if (o["kind"], o["metadata"]["name"]) == ("Service", "cart"))
    assert 8000 in [port["port"] for port in service["spec"]["ports"]]


@pytest.mark.slow
async def test_a_twin_averages_and_falls_silent_also_after_a_restart() -> None:
    async with Sandbox(Device, Site) as box:
        oven, fan = box.entity(Device, "lab/oven"), box.entity(Device, "lab/fan")
        await asyncio.gather(oven.report(20), oven.report(23), fan.report(5))
        await box.advance(6)
        await oven.report(30)
        await box.restart()
        for span, online in ((0, 2), (4, 1), (6, 0)):
            await box.advance(span)
            assert await box.entity(Site, "lab").devices_online() == online
        assert await oven.history() == [21.5, 30]
