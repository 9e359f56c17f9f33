"""The SDK, the CLI and the operator of a release work with today's sidecars, and the reverse."""

import asyncio
import json
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

import parti
from parti_cli.dev.launching import import_path_environment
from tests.process.harness import running_cluster
from tests.process.history import Outcome
from tests.process.load import Load, settled
from tests.released.programs import (
    LAST_RELEASE,
    RELEASED_LEVEL,
    TODAY,
    Programs,
    released,
    released_text,
)

pytestmark = [pytest.mark.process, pytest.mark.external]

old_sidecars_or_new = pytest.mark.parametrize("sidecars", ["released", "today"])


def sides(sidecars: str) -> tuple[Programs, Programs]:
    """Return the version of the sidecars and the version of the SDK, CLI and operator."""
    old = released(LAST_RELEASE)
    return (old, TODAY) if sidecars == "released" else (TODAY, old)


@old_sidecars_or_new
async def test_sidecars_serve_users_of_another_version(tmp_path: Path, sidecars: str) -> None:
    server, users = sides(sidecars)
    async with running_cluster(tmp_path, 2, programs=server, sdk=users, partitions=8) as harness:
        places = harness.cluster.addresses("m1")
        assert (await harness.status("m1")).version == server.version
        command = users.with_sdk("tests.released.using", places.app, places.admin)
        await asyncio.to_thread(output_of, command, import_path_environment())


@old_sidecars_or_new
async def test_a_member_joins_a_cluster_of_another_version(tmp_path: Path, sidecars: str) -> None:
    """It gets the table and the store as a snapshot, and serves."""
    founder, joiner = sides(sidecars)
    if founder is TODAY:
        # The released sidecar cannot join a cluster at a newer level.
        founder = replace(TODAY, sidecar=(*TODAY.sidecar, f"--initial-level={RELEASED_LEVEL}"))
    often = ("--snapshot-every-entries", "16")
    async with running_cluster(tmp_path, 1, programs=founder, arguments=often) as harness:
        async with parti.Client(harness.cluster.addresses("m1").app) as client:
            for number in range(40):
                await client.kv.put(f"k{number}", "v")
        name = await harness.add(joiner)
        assert (await harness.status(name)).version == joiner.version
        await harness.wait_spread(2)
        async with parti.Client(harness.cluster.addresses(name).app) as client:
            assert len((await client.kv.page("k", stale=True)).items) == 40  # its own copy
        senders = await harness.senders_everywhere()
        async with Load(senders):
            await asyncio.gather(*(settled(sender, 50) for sender in senders))
        assert set(harness.judge().outcomes) == {Outcome.ACKNOWLEDGED}


@old_sidecars_or_new
def test_sidecars_read_the_settings_of_another_operator(tmp_path: Path, sidecars: str) -> None:
    reader, operator = sides(sidecars)
    crd = tmp_path / "crd.yaml"
    crd.write_text(released_text(LAST_RELEASE, "manifests/crd.yaml"))
    own_crd = {} if operator is TODAY else {"PARTI_TEST_CRD": str(crd)}
    clusters = json.loads(output_of(operator.with_sdk("tests.released.using"), own_crd))
    assert len(clusters) == 5
    for text, variables in clusters:
        (file := tmp_path / "sidecar.yaml").write_text(text)
        if "PARTI_CONFIG" in variables:
            variables["PARTI_CONFIG"] = str(file)
        environment = import_path_environment() | variables
        printed = output_of([*reader.sidecar, "--print-config"], environment)
        assert "cluster_id:" in printed
        assert "peer_address: 0.0.0.0:5101" in printed


def output_of(command: list[str], environment: dict[str, str]) -> str:
    """Run a command, assert that it succeeds, and return its stdout."""
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout
