"""A message or a write that got no answer is not reported as one that did not run."""

from __future__ import annotations

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest
from click.testing import CliRunner

from parti_cli.main import root

UNKNOWN = "it may have been executed"


def complaint(line: str, port: int) -> str:
    return CliRunner().invoke(root, [*line.split(), "--addr", f"127.0.0.1:{port}"]).stderr


@pytest.mark.parametrize("line", ["send --key a b", "kv put a b", "kv delete a", "kv get a"])
def test_a_frozen_sidecar(line: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        said = complaint(f"{line} --timeout 0.1", frozen.getsockname()[1])
    assert "did not answer" in said
    assert (UNKNOWN in said) == ("get" not in line)


def test_an_absent_sidecar_has_run_nothing() -> None:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        said = complaint("send --key a b --timeout 60", reserved.getsockname()[1])
    assert "cannot connect" in said
    assert UNKNOWN not in said


def test_a_sidecar_that_ends_while_the_message_runs() -> None:
    answered = threading.Event()

    def end(_request: bytes, _context: object) -> bytes:
        server.stop(0)
        answered.wait(60)
        return b""

    methods: dict[str, Any] = {"Send": grpc.unary_unary_rpc_method_handler(end)}
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(
            pool, [grpc.method_handlers_generic_handler("parti.v1.Router", methods)]
        )
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        said = complaint("send --key a b --timeout 60", port)
        answered.set()
        server.stop(0).wait(60)
    assert UNKNOWN in said
