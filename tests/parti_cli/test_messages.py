"""Commands that use the app API."""

import json
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from typing import Any

import pytest
from click.testing import Result

from parti_cli.dev.launching import import_path_environment
from parti_proto import app_pb2
from tests.parti_cli.fakes import M1, M2, NAMES, FakeCluster, served, state

Run = Callable[..., Result]


def test_send_by_key_prints_each_reply(run: Run, cluster: FakeCluster) -> None:
    result = run("send", "--key", "user-1", "ab", "cd")
    assert result.stdout.splitlines() == ["partition 5, epoch 9: ba", "partition 5, epoch 9: dc"]
    assert [(item.key, item.HasField("partition")) for item in cluster.asked] == [
        (b"user-1", False)
    ] * 2


def test_send_by_partition_zero_reads_standard_input(run: Run, cluster: FakeCluster) -> None:
    assert run("send", "--partition", "0", "--idempotent", "-", stdin="xyz").exit_code == 0
    (request,) = cluster.asked
    assert (request.partition, request.payload, request.idempotent) == (0, b"xyz", True)
    assert request.HasField("partition")


def test_send_prints_the_chunks_of_a_stream_and_then_its_failure(run: Run) -> None:
    result = run("send", "--key", "k", "--stream", "ab", "bad")
    assert result.stdout.splitlines() == ["first", "ba", "first"]
    assert result.exit_code == 1
    assert "the owner died" in result.stderr


def test_chunks_do_not_change_threads(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    threads, parse = [], app_pb2.Chunk.FromString

    def parsed(data: bytes) -> app_pb2.Chunk:
        threads.append(threading.current_thread())
        return parse(data)

    monkeypatch.setattr(app_pb2.Chunk, "FromString", parsed)
    result = run("send", "--key", "k", "--stream", "", "-", "-o", "json", stdin="ä")
    first, *_ = chunks = [json.loads(line) for line in result.stdout.splitlines()]
    assert chunks == [{"payload": "first"}, {"payload": ""}, first, {"payload_base64": "pMM="}]
    assert threads == [threading.current_thread()] * 4


class Endless(FakeCluster):
    """Sends one chunk, and with the payload `more` others, until the call is cancelled."""

    def __init__(self) -> None:
        super().__init__()
        self.ended = threading.Event()

    def Stream(self, request: Any, context: Any) -> Any:  # noqa: N802
        context.add_callback(self.ended.set)
        yield app_pb2.Chunk(payload=b"first")
        while request.payload == b"more":
            yield app_pb2.Chunk(payload=b"x" * 10_000)
        self.ended.wait(60)


def test_the_timeout_covers_the_whole_stream(run: Run) -> None:
    with served(Endless()) as address:
        result = run("send", "--addr", address, "--key", "k", "--stream", "--timeout", "0.1", "one")
    assert result.exit_code == 1
    assert "did not answer within 0.1 s (it may have been executed)" in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("message", "number", "code"),
    [("one", signal.SIGINT, 130), ("more", signal.SIGINT, 130), ("more", None, 1)],
)
def test_ctrl_c_or_a_closed_pipe_cancels_a_stream(message, number, code) -> None:
    # A background job ignores SIGINT. `preexec_fn` would fork beside the threads of gRPC's server.
    main = (
        "import runpy, signal; signal.signal(signal.SIGINT, signal.default_int_handler);"
        "runpy.run_module('parti_cli.main', run_name='__main__')"
    )
    words = sys.executable, "-c", main, "send", "--key", "k", "--stream", message
    with (
        served(sidecar := Endless()) as address,
        subprocess.Popen(
            [*words, "--addr", address, "--timeout", "60"],
            env=import_path_environment(),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        ) as process,
    ):
        assert process.stdout.readline() == b"first\n"  # while the stream is still open
        if number is None:
            process.stdout.close()
        else:
            process.send_signal(number)
        _, errors = process.communicate(timeout=30)
        assert (process.returncode, b"Traceback" in errors) == (code, False)
        assert sidecar.ended.wait(30)


def test_key_and_message_may_be_any_bytes(run: Run, cluster: FakeCluster) -> None:
    assert run("send", "--key", "\udcff", "\udcfe").exit_code == 0
    assert run("locate", "--key", "\udcff").exit_code == 0
    sent, located = cluster.asked
    assert (sent.key, sent.payload, located.key) == (b"\xff", b"\xfe", b"\xff")


def test_a_binary_reply_is_printed_as_base64(run: Run) -> None:
    result = run("send", "--key", "k", "-", "-o", "json", stdin="ä")
    assert json.loads(result.stdout) == {"partition": 5, "epoch": 9, "payload_base64": "pMM="}


def test_send_stops_at_the_first_failure_and_reports_its_progress(
    run: Run, cluster: FakeCluster
) -> None:
    result = run("send", "--key", "k", "good", "bad", "never")
    assert result.exit_code == 1
    assert "1 of 3 messages were sent before" in result.stderr
    assert "OWNER_LOST: the owner died (it may have been executed)" in result.stderr
    assert len(cluster.asked) == 2


@pytest.mark.parametrize("command", [("send", "x"), ("locate",)])
@pytest.mark.parametrize("target", [(), ("--key", "k", "--partition", "1")])
def test_neither_or_both_of_key_and_partition_is_wrong_usage(
    run: Run, cluster: FakeCluster, command: tuple[str, ...], target: tuple[str, ...]
) -> None:
    result = run(*command, *target)
    assert result.exit_code == 2
    assert "either --key or --partition" in result.stderr
    assert not cluster.asked


def test_locate(run: Run) -> None:
    assert run("locate", "--key", "k").stdout == "partition 5: m1 (epoch 9, owned)\n"
    document = json.loads(run("locate", "--partition", "5", "-o", "json").stdout)
    assert (document["owner"], document["table_index"]) == (f"{M1:016x}", 42)


def events() -> list[app_pb2.TableEvent]:
    def event(index: int, *changed: app_pb2.PartitionState, whole: bool = False) -> Any:
        return app_pb2.TableEvent(
            table_index=index, partitions=3, whole=whole, changed=changed, member_names=NAMES
        )

    return [
        event(7, state(0, M1, 1), state(1, M1, 1), state(2, 0, 0), whole=True),
        event(8, state(0, M1, 1, app_pb2.PHASE_REVOKING, M2)),
        event(9, state(0, M2, 2), state(1, 0, 1)),
    ]


def test_watch_prints_the_owners_and_then_each_change(run: Run, cluster: FakeCluster) -> None:
    cluster.events = events()
    result = run("watch")
    assert result.stdout.splitlines() == [
        "index 7: 3 partitions: m1 2, without an owner 1",
        "index 8: partition 0 leaves m1 to m2",
        "index 9: partition 0 is owned by m2 (epoch 2)",
        "index 9: partition 1 has no owner",
    ]
    assert result.exit_code == 1  # this fake ends the stream, a sidecar does so only when it stops
    assert "ended the watch" in result.stderr


def test_watch_json_is_one_line_per_event(run: Run, cluster: FakeCluster) -> None:
    cluster.events = events()
    lines = run("watch", "-o", "json").stdout.splitlines()
    assert [json.loads(line)["whole"] for line in lines] == [True, False, False]
    assert json.loads(lines[1])["changed"][0]["target"] == f"{M2:016x}"
