"""The state file of a local cluster: round trips, invalid contents and locking."""

import json
from pathlib import Path

import pytest

from parti_cli.dev import state as devstate
from parti_cli.dev.processes import Process
from parti_cli.dev.state import (
    DEFAULT_DIRECTORY,
    Addresses,
    ClusterFiles,
    ClusterState,
    MemberState,
)
from parti_cli.errors import DevClusterError


def example() -> ClusterState:
    addresses = Addresses("h:1", "h:2", "h:3", "h:4")
    members = {
        "m1": MemberState("m1", ["--zone", "a"], addresses, Process(7, "boot:1")),
        "m2": MemberState("m2", [], addresses, None, Process(8, "boot:2")),
    }
    return ClusterState(64, ["--mode", "strict"], ["sleep", "1"], 6000, 2, members)


def test_the_saved_state_is_loaded_unchanged(tmp_path: Path) -> None:
    files = ClusterFiles(tmp_path)
    files.save(state := example())
    assert files.load() == state


def test_the_error_for_an_absent_cluster_suggests_up(tmp_path: Path) -> None:
    with pytest.raises(DevClusterError, match="parti dev up"):
        ClusterFiles(tmp_path).load()


def test_a_command_names_the_directory_unless_it_is_the_default(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert ClusterFiles(DEFAULT_DIRECTORY.resolve()).command("add") == "parti dev add"
    command = ClusterFiles(tmp_path / "my dev").command("restart", "m3")
    assert command == f"parti dev restart --dir '{tmp_path}/my dev' m3"


@pytest.mark.parametrize(
    "change",
    [{"format": 99}, {"members": {"m1": {}}}, {"members": []}, {"unknown": 1}, {"format": None}],
)
def test_a_file_of_another_shape_is_refused(tmp_path: Path, change: dict[str, object]) -> None:
    files = ClusterFiles(tmp_path)
    files.save(example())
    path = tmp_path / "cluster.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | change))
    with pytest.raises(DevClusterError, match="cannot be used"):
        files.load()


def test_a_file_cut_short_is_refused(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text('{"format": 1, "mem')
    with pytest.raises(DevClusterError, match="cannot be used"):
        ClusterFiles(tmp_path).load()


def test_the_state_lock_is_exclusive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(devstate, "_LOCK_WAIT_S", 0.05)
    first, second = ClusterFiles(tmp_path), ClusterFiles(tmp_path)
    with (
        first.locked(),
        pytest.raises(DevClusterError, match="another program is changing"),
        second.locked(),
    ):
        raise AssertionError("the lock was given twice")
    with second.locked():
        assert (tmp_path / "lock").exists()
