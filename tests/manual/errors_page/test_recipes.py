"""The recipes of errors.md work as printed, with the real packages and mock collectors."""

import contextlib
import http.client
import itertools
import json
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.settings import sidecar_flags
from tests.manual.errors_page import apps
from tests.manual.pages import ROOT
from tests.sdks.deployment import PATIENT, WAIT_S, wait_until
from tests.support.loopback import reran_with_only_loopback
from tests.support.mock_collector import running_mock_collector
from tests.support.postgres import running_postgres

pytestmark = [pytest.mark.process, pytest.mark.timeout(1200)]

PYTHON_TOOLS = ("error-tools", "opentelemetry")
FAILING = ("turn", "shared", "stream", "tells", "reminds")


def ran(command):
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=WAIT_S, check=False
    )
    assert done.returncode == 0, done.stderr
    return done


@pytest.fixture
def collector(monkeypatch):
    """A mock of Sentry and of a collector, to which all child processes report."""
    with running_mock_collector() as mock:
        monkeypatch.setenv("SENTRY_DSN", mock.url.replace("//", "//key@") + "/1")
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", mock.url)
        monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "100")
        yield mock


def events(collector):
    """Return the text, user and breadcrumbs of each event that has reached Sentry."""
    found = []
    for _, body in list(collector.others):
        lines = body.splitlines()[1:]
        for head, item in zip(lines[::2], lines[1::2], strict=True):
            if json.loads(head)["type"] == "event":
                event = json.loads(item)
                errors, crumbs = (values(event.get(x, [])) for x in ("exception", "breadcrumbs"))
                text = errors[-1]["value"] if errors else f"no exception: {event}"
                crumbs = tuple(x["message"] for x in crumbs if x.get("category") == "test")
                found.append((text, event.get("user", {}).get("id"), crumbs))
    return found


def values(listed):
    return listed["values"] if isinstance(listed, dict) else listed


def call(address, method, key):
    headers = {"Parti-H-User": f"user-{key}"}
    headers |= {"Accept": "text/event-stream"} if method == "stream" else {}
    with contextlib.closing(http.client.HTTPConnection(address, timeout=WAIT_S)) as link:
        link.request("POST", f"/v1/entities/Shop/{method}?key={key}", b"[]", headers)
        reply = link.getresponse()
        reply.read()
        return reply.status


@pytest.mark.external
@pytest.mark.parametrize("language", ["python", "typescript", "go"])
def test_errors_and_traces_in_a_cluster(language, request, tmp_path, monkeypatch):
    build = {"typescript": apps.typescript_app, "go": apps.go_app}.get(language)
    command = build() if build else apps.python_app("app.py", tmp_path)
    if reran_with_only_loopback(request):
        return
    collector, raised = request.getfixturevalue("collector"), tmp_path / "raised"
    store = f"sqlite:///{tmp_path}/entities.db"
    monkeypatch.setenv("RAISED", str(raised))
    monkeypatch.setenv("STORE", store)
    with DevCluster(tmp_path / "cluster") as cluster:
        options = {"entity_store": store if build else "", "timeout_s": WAIT_S}
        flags = sidecar_flags(PATIENT)
        cluster.up(1, partitions=4, worker=command, sidecar_arguments=flags, **options)
        address = cluster.addresses("m1").http
        wait_until(lambda: call(address, "expected", "ready") == 422)
        check_trace(command, cluster.addresses("m1"), collector)
        keys = fail_through_a_move(cluster, address)
        wait_until(lambda: {x.name for x in raised.iterdir()} == keys)
        assert {x.name for x in raised.iterdir()} == keys

        expected = Counter()
        for path in raised.glob("*/*"):
            key = path.parent.name
            is_due = key.startswith(("to-", "reminds"))
            expected["bug", key if is_due else f"user-{key}", (key,)] += 1
        wait_until(lambda: len(events(collector)) >= expected.total())
    assert Counter(events(collector)) == expected


def fail_through_a_move(cluster, address):
    """Call each failing method before, during and after a move. Return the keys that must fail."""
    moved, keys = threading.Event(), set()

    def keep_failing(method):
        rounds_after = 0
        for number in itertools.count():
            key = f"{method}{number}"
            status = call(address, method, key)
            assert status == {"turn": 502, "shared": 502, "expected": 422}.get(method, status)
            if method != "expected":
                keys.add(f"to-{key}" if method == "tells" else key)
            if (rounds_after := rounds_after + moved.is_set()) == 8:
                return
            time.sleep(0.1)

    with ThreadPoolExecutor(len(FAILING) + 1) as pool:
        callers = [pool.submit(keep_failing, method) for method in (*FAILING, "expected")]
        try:
            cluster.add(timeout_s=WAIT_S)
            wait_until(lambda: len({x.owner for x in cluster.partitions("m1")}) == 2)
            cluster.wait_balanced()
        finally:
            moved.set()
        for caller in callers:
            caller.result()
    assert len({x.owner for x in cluster.partitions("m1")}) == 2
    return keys


def check_trace(command, sidecar, collector):
    """One trace has a web request, a shared method with its call, and a turn with its tell."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    names = ["GET", "Shop.checkout", "Shop.order", "Shop.reserve", "Shop.ship"]

    def was_served():
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, WAIT_S)) as link:
            try:
                link.request("GET", "/")
            except ConnectionRefusedError:
                return False
            return link.getresponse().status

    where = ["env", f"PARTI_URL=http://{sidecar.http}", f"PARTI_ADDRESS={sidecar.app}"]
    with subprocess.Popen([*where, *command, str(port)]) as web:
        try:
            wait_until(was_served)
            wait_until(lambda: {span.name for span in collector.spans} >= set(names))
        finally:
            web.kill()
    spans = {span.span_id: span for span in collector.spans if span.name in names}
    assert sorted(span.name for span in spans.values()) == names
    assert len({span.trace_id for span in spans.values()}) == 1
    parents = {x.name: spans[x.parent_id].name for x in spans.values() if x.name != "GET"}
    nested = dict(zip(names[1:], ["GET", "GET", *names[1:3]], strict=True))
    assert parents == (nested if sys.executable in command else dict.fromkeys(nested, "GET"))


@pytest.mark.external
def test_structlog_gives_each_line_the_fields_of_its_own_call(tmp_path):
    printed = ran([*apps.python_app("in_process.py", tmp_path), "logs"]).stderr
    lines = [json.loads(line) for line in printed.splitlines()]
    paying = {(x["who"], x["key"], x["kind"], x["method"]) for x in lines if "who" in x}
    assert paying == {(key, key, "Cart", "pay") for key in ("ann", "bob", "cy")}
    [failure] = [line for line in lines if "exception" in line]
    assert (failure["key"], failure["level"]) == ("bob", "error")
    assert {"event": "done", "level": "info"} in lines


@pytest.mark.external
@pytest.mark.parametrize(("recipe", "after"), [("with", "0"), ("without", "failed")])
def test_django_recovers_from_a_restart_of_its_database(recipe, after, tmp_path):
    command = [*apps.python_app("in_process.py", tmp_path), "orm"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with (
        running_postgres() as server,
        subprocess.Popen([*command, str(server.port), recipe], cwd=ROOT, **pipes) as app,
    ):

        def query():
            print(file=app.stdin, flush=True)
            return app.stdout.readline().strip()

        server.sql("CREATE TABLE django_content_type (id int)")
        assert query() == "0"
        server.crash()
        server.start()
        assert [query() for _ in range(3)] == [after] * 3


@pytest.mark.external
@pytest.mark.parametrize("form", ["async def", "def"])
def test_the_decorator_reports_each_message_and_record_once(form, request, tmp_path):
    if reran_with_only_loopback(request, *PYTHON_TOOLS):
        return
    collector = request.getfixturevalue("collector")
    command = apps.python_app("in_process.py", tmp_path)
    expected = [(f"message{n}", f"user-message{n}", ()) for n in (1, 2, 3)]
    if form == "def":
        recipe = tmp_path / "reported.py"
        recipe.write_text(recipe.read_text().replace("async ", "").replace("await ", ""))
    else:
        expected += [(f"record{n}", f"record{n}", ()) for n in (1, 2, 3)]
    ran([*command, "plain", form])
    assert Counter(events(collector)) == Counter(expected)
