"""The benchmark refuses to start Ray beside a network, and parti's half of it runs."""

import asyncio
import os
import re
import socket
import sys
from unittest.mock import Mock

import pytest

from tests.bench.ray import __main__ as command
from tests.bench.ray import application, clusters
from tests.programs import program

STARTS = {
    "command": lambda _folder: command.main(),
    "nodes": lambda folder: clusters.Ray(folder, "Ray"),
    "caller": lambda _folder: asyncio.run(application.connect_ray("127.0.0.1:1", [])),
}


@pytest.mark.parametrize("start", STARTS.values(), ids=STARTS)
def test_ray_is_neither_started_nor_imported_beside_a_network(start, tmp_path, monkeypatch):
    monkeypatch.setattr(socket, "if_nameindex", lambda: [(1, "lo"), (2, "eth0")])
    monkeypatch.setattr(sys, "argv", ["bench", f"--inside={tmp_path}"])
    # Even without the guard, this test must not reach Ray.
    for module, name in (command, "program"), (clusters, "program"), (application, "import_module"):
        monkeypatch.setattr(module, name, Mock(side_effect=AssertionError(name)))
    with pytest.raises(PermissionError, match="eth0"):
        start(tmp_path)


@pytest.mark.process
@pytest.mark.external
@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(400)
@pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="needs root on Linux")
def test_a_short_run_of_parti_prints_its_figures(monkeypatch, capfd):
    program("ip")
    arguments = "bench --systems parti --only rates kill --runs 1 --rounds 1 --seconds 0.1"
    monkeypatch.setattr(sys, "argv", arguments.split())
    assert command.main() == 0
    printed = capfd.readouterr().out
    assert "parti, 5 ms of work, 64 in flight" in printed
    assert float(re.search(r"after a kill, s +([\d.]+)", printed)[1]) > 1  # most of a lease
