"""`parti-sidecar` as a real process that serves: addresses, probes, signals, occupied ports."""

import json
import signal
import socket
import sys
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from parti_common.net.addresses import split_address
from parti_raft.replica.entry_batch import pack_commands
from parti_raft.types import Entry, EntryType, HardState, LogIndex, MemberId, Term
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.state_machine.command_codec import encode_batch
from parti_shard.state_machine.commands import NewMember, Raise
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table
from parti_sidecar.main import EXIT_CANNOT_START, EXIT_FAILED
from parti_sidecar.membership.initial_state import founded
from parti_sidecar.process.address_file import ADDRESSES_NAME, forget_addresses
from parti_sidecar.storage.base import Identity, WriteBatch
from parti_sidecar.storage.sqlite import SqliteStorage
from tests.parti_sidecar.sidecar_process import APIS, DEADLINE_S, sidecar

pytestmark = pytest.mark.process

IDLE_RSS_BYTES_MAX = 72 << 20


def test_a_cluster_keeps_the_partitions_of_its_founding_however_the_file_is_read_now(
    tmp_path: Path,
) -> None:
    """Releases up to 0.1 read 032 as octal, which is 26."""
    with sidecar(tmp_path / "m", "--bootstrap", "--partitions", "26", "--name", "7") as running:
        running.until(lambda: running.get("/readyz")[0] == 200)
    path = tmp_path / "parti.yaml"
    path.write_text("bootstrap: yes\npartitions: 032\nname: '7'\n")
    forget_addresses(tmp_path / "m")
    with sidecar(tmp_path / "m", "--config", str(path)) as running:
        running.until(lambda: running.get("/readyz")[0] == 200)
        assert "26 partitions" in running.get("/")[1]


def test_a_founding_member_serves_and_drains(tmp_path: Path) -> None:
    with sidecar(tmp_path / "m", "--bootstrap", "--log-format", "human") as running:
        addresses = running.addresses()
        assert set(addresses) == set(APIS)
        assert all(split_address(address)[1] for address in addresses.values())
        running.until(lambda: running.get("/readyz")[0] == 200)
        assert running.get("/healthz") == (200, '{"ok": true, "reasons": []}\n')
        assert "64 partitions" in running.get("/")[1]
        assert f"app={addresses['app']} peer={addresses['peer']}" in running.log
        families = {f.name: f for f in text_string_to_metric_families(running.get("/metrics")[1])}
        assert families["parti_partitions"].samples[0].value == 64
        memory = families["parti_process_resident_memory_bytes"].samples[0].value
        assert memory < IDLE_RSS_BYTES_MAX
        running.process.send_signal(signal.SIGTERM)
        assert running.exit_code() == 0
        assert "drained" in running.log
        assert not (running.data_dir / ADDRESSES_NAME).exists()


def test_a_version_below_the_clusters_level_exits_with_an_error(tmp_path: Path) -> None:
    """The member restarted during the raise, so its identity record still has the old level."""
    following = NEWEST_LEVEL + 1
    founder = NewMember(MemberId(7), "m", "")
    table = Table.initial("c", 4, Policy(), founder)
    table.level = NEWEST_LEVEL
    storage = SqliteStorage(tmp_path / "m", founder.member)
    founded(storage, storage.load(), table, founder)
    storage.set_identity(Identity("c", founder.member, level=NEWEST_LEVEL))
    raising = pack_commands([encode_batch(0, [Raise(following)], NEWEST_LEVEL)])
    entry = Entry(Term(1), LogIndex(2), EntryType.NORMAL, raising)
    decided = HardState(Term(1), founder.member, LogIndex(2))
    storage.write(WriteBatch(hard_state=decided, entries=[entry], level=NEWEST_LEVEL))
    storage.close()
    with sidecar(tmp_path / "m") as running:
        assert running.exit_code() == 2
        told = (
            f"raised to level {following}, this program knows up to {NEWEST_LEVEL}; run the newer"
        )
        assert told in running.log


def test_a_member_without_a_cluster_waits_and_is_not_ready(tmp_path: Path) -> None:
    with sidecar(tmp_path / "m") as running:
        assert running.get("/startupz")[0] == 200
        status, body = running.get("/readyz")
        assert status == 503
        assert json.loads(body)["reasons"]
        running.process.send_signal(signal.SIGINT)
        assert running.exit_code() == 0


def test_ipv6_serves_on_every_api(tmp_path: Path) -> None:
    with sidecar(tmp_path / "m", "--bootstrap", host="[::1]") as running:
        addresses = running.addresses()
        assert all(address.startswith("[::1]:") for address in addresses.values())
        for address in addresses.values():
            with socket.create_connection(split_address(address), DEADLINE_S):
                pass
        assert running.get("/healthz")[0] == 200


@pytest.mark.parametrize("api", APIS)
def test_an_occupied_port_is_named(tmp_path: Path, api: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        with sidecar(tmp_path / "m", f"--{api}-address", address) as running:
            assert running.exit_code() == EXIT_CANNOT_START
            (line,) = running.log.splitlines()
            assert line.startswith(f"parti-sidecar: {api}_address: cannot listen on")
            assert address in line


def test_a_second_process_on_the_directory_is_refused(tmp_path: Path) -> None:
    with sidecar(tmp_path / "m", "--bootstrap") as first:
        addresses = first.addresses()
        with sidecar(tmp_path / "m") as second:
            second.log_path = first.log_path
            assert second.exit_code() == EXIT_CANNOT_START
            assert f"in use by process {first.process.pid}" in second.log
        assert first.addresses() == addresses
        assert first.get("/healthz")[0] == 200


FAILS_SOON = """
import asyncio, os, sys
from parti_sidecar import main
from parti_sidecar.metrics import loop_lag

async def fail(probe):
    await asyncio.sleep(0)
    raise OSError("no such luck")

loop_lag.LoopLagProbe.run = fail
sys.exit(main.start(sys.argv[1:], os.environ))
"""


def test_a_dying_task_ends_the_process_with_its_reason(tmp_path: Path) -> None:
    command = (sys.executable, "-c", FAILS_SOON)
    with sidecar(tmp_path / "m", "--bootstrap", command=command) as running:
        assert running.exit_code() == EXIT_FAILED
        *_, logged, said = running.log.splitlines()
        assert said == (
            "parti-sidecar: TaskFailedError: task 'event-loop probe' failed: OSError: no such luck"
        )
        line = json.loads(logged)
        assert line["event"] == "process failed"
        assert "OSError: no such luck" in line["traceback"]


def test_a_socket_in_use_is_named(tmp_path: Path) -> None:
    path = str(tmp_path / "app.sock")
    with sidecar(tmp_path / "one", "--app-socket", path) as first:
        first.addresses()
        with sidecar(tmp_path / "two", "--app-socket", path) as second:
            assert second.exit_code() == EXIT_CANNOT_START
            assert path in second.log
        with socket.socket(socket.AF_UNIX) as client:
            client.settimeout(DEADLINE_S)
            client.connect(path)


def test_a_member_knows_its_cluster_again(tmp_path: Path) -> None:
    with sidecar(tmp_path / "m", "--bootstrap", "--cluster-id", "blue") as running:
        running.until(lambda: running.get("/readyz")[0] == 200)
        running.process.kill()
        running.exit_code()
    forget_addresses(tmp_path / "m")
    with sidecar(tmp_path / "m", "--cluster-id", "blue") as running:
        running.until(lambda: running.get("/readyz")[0] == 200)
        assert "Cluster blue" in running.get("/")[1]
        running.process.kill()
        running.exit_code()
    with sidecar(tmp_path / "m", "--cluster-id", "green") as running:
        assert running.exit_code() == EXIT_CANNOT_START
        assert "refusing cluster 'green'" in running.log
