"""What docs/sdk-authors/protocol.md promises to clients in other languages."""

import os
import re
from pathlib import Path

import pytest

import parti
from parti._errors import error_from_detail
from parti._transport.calls import CHANNEL_OPTIONS
from parti_proto import errors_pb2
from parti_shard.errors import Executed, Failure, Reason
from parti_sidecar.rpc.status import detail_of, failure_from
from tests.bench.batching import echoing, send
from tests.manual.pages import command_lines, fenced
from tests.support import go_client

PAGE = (go_client.ROOT / "docs" / "sdk-authors/protocol.md").read_text()


def test_options_and_commands_are_those_in_use() -> None:
    shown = {(name, int(value)) for name, value in re.findall(r"`(grpc\.\w+)` \| (\d+)", PAGE)}
    assert shown
    assert shown <= set(CHANNEL_OPTIONS)
    protos = os.path.relpath(go_client.ROOT / "proto", go_client.EXAMPLE)
    assert command_lines(*fenced(PAGE)[0]) == [
        ["cd", str(go_client.EXAMPLE.relative_to(go_client.ROOT))],
        list(go_client.INSTALL),
        ["protoc", f"-I{protos}", *go_client.OPTIONS, *go_client.PROTOS],
        ["go", "run", "."],  # the test below runs the program built from this folder
    ]


def test_a_missing_detail_never_reads_as_not_executed() -> None:
    missing = errors_pb2.ItemError().detail
    assert failure_from(missing).executed is Executed.UNKNOWN
    assert isinstance(error_from_detail(missing), parti.UnknownOutcome)
    safe = [one for one in Executed if detail_of(Failure(Reason.DRAINING, one)).not_executed]
    assert safe == [Executed.NO]


@pytest.mark.process
@pytest.mark.external
def test_the_client_in_go_gets_replies_from_a_real_sidecar(tmp_path: Path) -> None:
    with echoing(tmp_path, 1) as address:
        sent = send(address, "-for=100ms", "-callers=64")
    assert re.match(r"[1-9]\d* messages a second", sent.stdout), sent.stderr
