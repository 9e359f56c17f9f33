import json
import os
import platform
from pathlib import Path

import pytest

from tests.kube.testbed import conda, host, layout, leftovers, programs
from tests.kube.testbed.commands import TestbedError

SOURCES = [("etcd/go.mod", b"module a"), ("dns/main.go", b"package main")]


def key(sources: list[tuple[str, bytes]], package: str = "a=1", machine: str = "x86_64") -> str:
    return programs.cache_key(sources, [package], machine)


def test_the_cache_key_changes_with_every_input_of_the_build() -> None:
    first = key(SOURCES)
    assert key(SOURCES[::-1]) == first
    moved = [("etcd/go.sum", b"module a"), SOURCES[1]]
    changed = [("etcd/go.mod", b"module b"), SOURCES[1]]
    shifted = [("etcd/go.mod", b"module "), ("dns/main.go", b"apackage main")]
    others = [key(moved), key(changed), key(shifted), key(SOURCES, "a=2")]
    assert len({first, *others, key(SOURCES, machine="arm")}) == 6


def test_each_built_program_has_a_module() -> None:
    modules = {path.parent.name for path in layout.TOOLS.glob("*/go.mod")}
    assert {step.module for step in programs.STEPS} == modules


def test_a_tool_is_demanded_only_while_its_programs_are_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    folder = programs.programs_folder()
    folder.mkdir(parents=True)
    for tool, names in (("micromamba", programs.PACKAGED), ("Go", programs.PROGRAMS)):
        with pytest.raises(TestbedError, match=f"install {tool}"):
            programs.build()
        for name in names:
            (folder / name).touch()
    assert programs.build() == folder


def test_a_package_of_conda_forge_needs_micromamba(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(TestbedError, match=r"install micromamba.*traefik=3"):
        conda.install(["traefik=3"], ["traefik"], tmp_path)


def test_the_programs_of_one_other_checkout_are_kept(tmp_path: Path) -> None:
    for age, name in enumerate(("current", "new", "old", "older")):
        (tmp_path / name).mkdir()
        os.utime(tmp_path / name, (1e9 - age, 1e9 - age))
    left = programs.superseded(tmp_path.iterdir(), tmp_path / "current")
    assert sorted(path.name for path in left) == ["old", "older"]


def test_the_cache_folder_is_the_users() -> None:
    assert layout.cache_folder({"XDG_CACHE_HOME": "/x"}) == Path("/x/parti/kube")
    assert layout.cache_folder({}) == Path.home() / ".cache" / "parti" / "kube"


def test_test_clusters_use_memory_only_if_enough_is_free(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(layout, "RUN_BYTES_FREE", 1)
    assert layout.runs_folder(tmp_path) == tmp_path / layout.PREFIX
    assert layout.runs_folder(tmp_path / "absent") == layout.cache_folder() / "runs"
    monkeypatch.setattr(layout, "RUN_BYTES_FREE", 1 << 60)
    assert layout.runs_folder(tmp_path) == layout.cache_folder() / "runs"


def test_volumes_are_always_on_a_disk(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    cache = tmp_path / "cache"
    monkeypatch.setattr(layout, "cache_folder", lambda: cache)
    here = layout.new_run("7", cache / "runs")
    assert layout.Folders(here).volumes == here / "volumes"
    there = layout.new_run("8", tmp_path / "memory")
    assert there == tmp_path / "memory" / "8"
    assert layout.Folders(there).volumes == cache / "runs" / "8-volumes"
    assert layout.Folders(there).volumes.is_dir()
    leftovers._remove_data(there)
    assert not there.exists()
    assert not list((cache / "runs").iterdir())


def test_missing_packages_are_named_once() -> None:
    assert host.missing_packages(lambda _: True) == []
    assert host.missing_packages(lambda what: what not in {"ctr", "containerd", "ip"}) == [
        "containerd",
        "iproute2",
    ]


def test_folders_that_machines_do_not_see_are_found() -> None:
    good, bad = Path("/srv/var/x"), [Path("/var/lib/x"), Path("/run/x")]
    assert host.hidden([good, *bad]) == bad


def test_each_obstacle_is_one_line(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(platform, "system", lambda: "Windows")
    assert host.obstacle() == "the testbed needs Linux, this is Windows"
    monkeypatch.setattr(platform, "system", lambda: "Linux")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert host.obstacle() == "the testbed needs root: it makes namespaces and cgroups"
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setenv("XDG_CACHE_HOME", "/var/cache")
    assert host.obstacle().startswith("/var/cache/parti/kube lies under /var or /run")
    monkeypatch.setenv("XDG_CACHE_HOME", "/no-such-folder")
    monkeypatch.setattr(layout, "REPOSITORY", Path("/no-such-clone"))
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "install micromamba" in host.obstacle()
    monkeypatch.setattr(programs, "obstacle", lambda: "")
    assert "there is no apt-get" in host.obstacle()


def test_kernel_settings_are_restored_with_the_last_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    setting = tmp_path / "setting"
    setting.write_text("7")
    running = tmp_path / "running"
    running.mkdir()
    monkeypatch.setattr(layout, "RUNNING", running)
    (running / "sysctls").write_text(json.dumps({str(setting): "1"}))
    (running / "other.json").touch()
    host.restore_settings()
    assert setting.read_text() == "7"
    (running / "other.json").unlink()
    host.restore_settings()
    assert setting.read_text() == "1"
    assert not (running / "sysctls").exists()
