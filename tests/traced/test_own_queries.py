"""A tracer records the application's queries, and none of parti's polls and commits."""

import asyncio
import os
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from parti_cli.dev.launching import import_path_environment
from tests.feeds.servers import running
from tests.manual.errors_page.apps import PAGE, write_recipes
from tests.manual.pages import blocks
from tests.support import tracers
from tests.support.loopback import reran_with_only_loopback
from tests.support.mock_collector import running_mock_collector
from tests.support.postgres import running_postgres

pytestmark = [pytest.mark.external, pytest.mark.slow]

SERVERS = {"redis": ["redis-server"], "nats": ["nats-server"], "kafka": ["java", "kafka"]}


def run_as_printed(tracer, folder, *arguments):
    """Run the worker with the interceptor and the commands of docs/build/errors.md."""
    write_recipes("python", folder)
    shutil.copy(Path(__file__).with_name("idle_worker.py"), folder / "worker.py")
    [printed] = [code for code in blocks(PAGE, "sh") if tracer.script in code]
    script = f'{tracer.script}() {{ {shlex.join(tracer.launcher)} "$@"; }}\n{printed.strip()} "$@"'
    environment = tracer.environment(import_path_environment())
    environment["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{environment['PATH']}"
    command = ["bash", "-c", script, "bash", *arguments]
    subprocess.check_call(command, cwd=folder, env=environment, timeout=200)


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("name", "database", "kind"),
    [
        ("opentelemetry", "postgres", "redis"),
        ("opentelemetry", "sqlite", "nats"),
        ("opentelemetry", "sqlite", "kafka"),
        ("ddtrace", "postgres", "redis"),
    ],
)
def test_a_worker_exports_only_the_spans_of_the_application(
    request, tmp_path, name, database, kind
):
    if reran_with_only_loopback(request, name, "postgres", *SERVERS[kind]):
        return
    with ExitStack() as stack:
        collector = stack.enter_context(running_mock_collector())
        broker = stack.enter_context(running(kind, tmp_path))
        store = f"sqlite:///{tmp_path}/entities.db"
        if database == "postgres":
            store = stack.enter_context(running_postgres()).url
        tracer, stream = getattr(tracers, name)(collector.url), asyncio.run(broker.stream())
        run_as_printed(tracer, tmp_path, store, kind, broker.address, stream)
    spans = sorted(collector.spans, key=lambda span: span.start_ns)
    names = [span.name for span in spans]
    idle, busy, end = (names.index(phase) for phase in ("idle", "busy", "end"))
    assert names[idle + 1 : busy] == []
    spans = spans[busy + 1 : end]
    by_id = {span.span_id: span.name for span in spans}
    queries = [by_id.get(span.parent_id) for span in spans if span.name.startswith("SELECT")]
    assert sorted(queries) == ["Counter.add", "dead letter", "handler"]
    [method] = [span for span in spans if span.name == "Counter.add"]
    assert (by_id[method.parent_id], method.service) == ("request", "shop")
    # The instrumentation of aiokafka cannot be kept from recording each received record.
    expected = {"request", "handler", "dead letter", f"{stream} receive"}
    assert {span.name for span in spans if not span.parent_id} <= expected
