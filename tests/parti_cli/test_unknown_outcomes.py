"""A message or a write that got no answer is not reported as one that did not run."""

import json
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest
from click.testing import CliRunner

from parti_cli.connection import AppConnection
from parti_cli.main import root
from parti_proto import app_pb2

UNKNOWN = "it may have been executed"


def error_output(line: str, port: int) -> str:
    return CliRunner().invoke(root, [*line.split(), "--addr", f"127.0.0.1:{port}"]).stderr


@pytest.mark.parametrize("line", ["send --key a b", "kv put a b", "kv delete a", "kv get a"])
def test_a_timeout_is_an_unknown_outcome_except_for_reads(line: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        stderr = error_output(f"{line} --timeout 0.1", frozen.getsockname()[1])
    assert "did not answer" in stderr
    assert (UNKNOWN in stderr) == ("get" not in line)


@pytest.mark.parametrize(
    ("answer", "is_unknown"), [({"unknown": "lost"}, True), ({"error": ["E", [UNKNOWN]]}, False)]
)
def test_an_entity_call_names_its_id_only_if_its_outcome_is_unknown(
    monkeypatch, answer, is_unknown
):
    reply = app_pb2.SendReply(payload=json.dumps(answer).encode())
    monkeypatch.setattr(AppConnection, "call", lambda *_: reply)
    stderr = error_output("entities call Cart a add --id 17 --timeout 0.01", 1)
    assert (UNKNOWN in stderr, "--id 17" in stderr) == (True, is_unknown)


def test_a_refused_connection_is_not_an_unknown_outcome() -> None:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        stderr = error_output("send --key a b --timeout 60", reserved.getsockname()[1])
    assert "cannot connect" in stderr
    assert UNKNOWN not in stderr


def test_a_sidecar_that_stops_during_a_send_gives_an_unknown_outcome() -> None:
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
        stderr = error_output("send --key a b --timeout 60", port)
        answered.set()
        server.stop(0).wait(60)
    assert UNKNOWN in stderr
