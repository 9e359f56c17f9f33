"""`parti items` names the items that keep failing, in both languages and on real members."""

import asyncio
import json

import pytest
from click.testing import CliRunner

import parti
from parti_cli.dev.cluster import DevCluster
from parti_cli.main import root
from tests.consumers.programs import LANGUAGES, command_of, record
from tests.process.ports import claimed_base_port
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(400)]


async def items(address, *arguments):
    command = ["items", *arguments, "--addr", address]
    result = await asyncio.to_thread(CliRunner().invoke, root, command)
    assert result.exit_code == 0, result.output
    return result


async def until_named(address, wanted):
    async def is_named():
        await asyncio.sleep(0.2)
        warnings = (await items(address, "list", "regions")).stderr
        return {name for name in ("good", "bad", "a*") if f"'{name}'" in warnings} == wanted

    await eventually(is_named, f"exactly {wanted} are named", 90)


@pytest.mark.parametrize("outage", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize("language", LANGUAGES)
async def test_items_are_named_while_they_keep_failing(language, outage, nats, tmp_path):
    await nats.call("STREAM.CREATE", "S", {"name": "S", "subjects": ["S.*"]})
    await nats.publish("S.good", *(record(number, failures=2) for number in range(3)))
    await nats.publish("S.bad", record(1, failures=1_000))
    worker = [*command_of(language), nats.address, "S"]
    with claimed_base_port() as port, DevCluster(tmp_path / "cluster") as cluster:
        await asyncio.to_thread(cluster.up, 2, partitions=2, worker=worker, base_port=port)
        addresses = [cluster.addresses(name).app for name in ("m1", "m2")]
        async with parti.Client(addresses[0]) as client:
            await client.items("regions").add_many(["good", "bad", "a*"])  # `a*` cannot start
            for address in addresses:  # one of them asks the other member
                await until_named(address, {"bad", "a*"})
            for name, failing in [("good", False), ("bad", True)]:
                explained = await items(address, "explain", "regions", name, "-o", "json")
                assert json.loads(explained.stdout)["failing"] is failing
                assert ("keeps failing" in explained.stderr) is failing
            if outage:
                await client.items("regions").remove_many(["bad", "a*"])
                nats.kill()
                await until_named(address, {"good"})
                nats.start()
                await until_named(address, set())
