"""examples/docs through changes and faults, and beside a proxy with consistent hashing."""

# ruff: noqa: T201 - `pytest -s` shows the figures

import asyncio
import os
import subprocess
from contextlib import ExitStack
from datetime import UTC, datetime

import pytest

import parti
from tests.examples.docs.harness import (
    CuttableDocsHarness,
    docs_cluster,
    editing,
    open_twice,
    server_command,
)
from tests.process.harness import running_cluster
from tests.process.ports import claimed_base_port
from tests.process.splitting import cli
from tests.programs import program
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.process,
    pytest.mark.external,
    pytest.mark.long,
    pytest.mark.alone,
    pytest.mark.timeout(600),
]

NGINX = """
daemon off; pid nginx.pid; error_log error.log;
events {{}}
http {{
  access_log off;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .;
  scgi_temp_path .;
  upstream localhost {{ hash $key consistent; {servers} }}
  server {{
    listen 127.0.0.1:{port};
    location ~ ^/docs/(?<key>.+)$ {{
      proxy_pass http://localhost;
      proxy_http_version 1.1;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection upgrade;
      proxy_set_header Parti-Key $key;
      proxy_set_header Parti-Epoch 1;
    }}
  }}
}}
"""


async def succeeds(harness, *words):
    done = await cli(harness, "m1", *words)
    assert done.returncode == 0, done.stderr


async def test_planned_changes_lose_no_edit_and_close_only_with_1012(tmp_path):
    async with docs_cluster(tmp_path, 3) as harness, editing(harness.urls) as editors:
        cluster = harness.cluster
        steps = [
            lambda: asyncio.to_thread(cluster.add),
            lambda: succeeds(harness, "drain", "m2"),
            lambda: succeeds(harness, "uncordon", "m2"),
            *(lambda n=n: asyncio.to_thread(cluster.restart, f"m{n}") for n in (4, 3, 2, 1)),
            lambda: succeeds(harness, "split", "--yes", "32"),
        ]
        for step in steps:
            await step()
            await harness.wait_settled(120)
            await editors.wait_progress()
        result, twice = await editors.finish(), open_twice(harness.server_logs())
    print("scale-up, drain, roll and split:", result, "open twice:", len(twice))
    assert (result["lost"], twice) == (0, set())
    assert result["closes"]["1012"]


async def test_a_killed_member_loses_no_edit(tmp_path):
    async with docs_cluster(tmp_path, 3) as harness, editing(harness.urls) as editors:
        await harness.kill("m2")
        killed = {"m2": datetime.now(UTC)}
        await editors.wait_progress(30)
        result, twice = await editors.finish(), open_twice(harness.server_logs(), killed=killed)
    print("kill:", result, "open twice:", len(twice))
    assert (result["lost"], twice) == (0, set())


async def test_a_member_that_is_cut_off_closes_before_the_next_owner_opens(tmp_path):
    async with docs_cluster(tmp_path, 3, kind=CuttableDocsHarness) as harness:
        first, second, third = harness.urls()
        urls = [first, third]
        async with editing(lambda: urls) as editors:
            log = harness.server_logs()["m2"]
            harness.cut_off("m2")
            # Visitors still reach m2 and edit there, unseen by the editors on the other side.
            urls[:] = [second]
            await editors.confirmed_everywhere()  # passes on the URLs
            await eventually(lambda: "not saved" in log.read_text(), "a save of m2 fails", 60)
            urls[:] = [first, third]  # as after its readiness probe has failed
            await editors.wait_progress(30)
            harness.network.heal()
            await editors.wait_progress(30)
            # The store is cut off too, so the server keeps a document until its save has failed.
            result, twice = await editors.finish(), open_twice(harness.server_logs(), "idle")
    print("network cut:", result, "open twice:", len(twice))
    assert (result["lost"], twice) == (0, set())


async def test_the_fence_refuses_an_old_epoch_and_the_editors_connect_again(tmp_path):
    async with docs_cluster(tmp_path, 1) as harness, editing(harness.urls) as editors:
        log = harness.server_logs()["m1"]
        async with parti.Client(harness.cluster.addresses("m1").app) as client:
            await client.kv.put("docs/doc-0/epoch", "9" * 20)
            await eventually(lambda: "not saved (epoch" in log.read_text(), "a save is refused")
            await client.kv.delete("docs/doc-0/epoch")
        await editors.wait_progress()
        result = await editors.finish()
    assert result["lost"] == 0
    assert result["closes"]["1011"]


async def test_a_frozen_member_loses_no_edit(tmp_path):
    async with docs_cluster(tmp_path, 3) as harness:
        urls = harness.urls()
        async with editing(lambda: urls) as editors:
            harness.pause("m2")
            del urls[1]
            await editors.wait_progress(30)
            harness.resume("m2")
            await editors.wait_progress(30)
            result, logs = await editors.finish(), harness.server_logs()
        # A late save meets the fence, or times out if the sidecar has not yet reached the leader.
        failed = logs["m2"].read_text().count("not saved")
        print("freeze:", result, "open twice:", len(open_twice(logs)), "failed saves:", failed)
    assert result["lost"] == 0
    assert failed, "the frozen server had no stale document to save"


async def test_a_scale_up_behind_consistent_hashing_opens_documents_twice(tmp_path):
    logs = {f"s{n}": tmp_path / f"s{n}.log" for n in range(1, 5)}
    nginx = [program("nginx"), "-p", tmp_path, "-c", "nginx.conf", "-e", "error.log"]

    def configure(count):
        servers = "".join(f"server 127.0.0.1:{port + n};" for n in range(1, count + 1))
        (tmp_path / "nginx.conf").write_text(NGINX.format(servers=servers, port=port))

    def start(command, **options):
        process = stack.enter_context(subprocess.Popen(command, **options))
        stack.callback(process.terminate)

    with ExitStack() as stack:
        port = stack.enter_context(claimed_base_port())
        async with running_cluster(tmp_path, 1) as store:
            url = f"http://{store.cluster.addresses('m1').http}"
            for n, log in enumerate(logs.values(), 1):
                environment = {**os.environ, "PORT": str(port + n), "PARTI_URL": url}
                start(server_command(), env=environment, stdout=stack.enter_context(log.open("w")))
            configure(3)
            start(nginx)
            async with editing(lambda: [f"http://127.0.0.1:{port}"]) as editors:
                configure(4)
                await asyncio.to_thread(subprocess.run, [*nginx, "-s", "reload"], check=True)
                await eventually(logs["s4"].read_text, "the fourth server has a document")
                await editors.wait_progress(30)
                result, twice = await editors.finish(), open_twice(logs)
    print("nginx, scale-up:", result, "open twice:", len(twice))
    assert twice
