"""The TypeScript SDK with real loggers, matchers and frameworks, and in other runtimes."""

import http.client
import json
import re
import shutil
import socket
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.manual.pages import blocks
from tests.programs import program
from tests.sdks.deployment import WAIT_S, wait_until
from tests.sdks.suites import output
from tests.support.layout import ROOT
from tests.support.optional import cannot
from tests.support.sdks import compile_typescript, typescript_sdk

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

PAGE = ROOT / "docs" / "build" / "entities" / "node.md"
SECRET = "secret"
FRAMEWORKS = ["express", "fastify", "hono", "nest"]
# A kind that joins the page's. Its stream ends when a file appears.
GATE = """
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { entity, intercepted, middleware as original } from "parti";
const Gate = entity("Gate", { state: {}, turns: {
  async *pass(c, file) { yield "waiting"; while (!existsSync(file)) await sleep(10); },
  fail() { throw new Error("broken"); },
} });
export const middleware = (kinds, options) =>
  original(intercepted([...kinds, Gate], (_, next) => next()), options);
export * from "parti";
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """A folder in which the SDK and the libraries are installed."""
    folder = tmp_path_factory.mktemp("project")
    shutil.copytree(Path(__file__).with_name("libraries"), folder, dirs_exist_ok=True)
    package = folder / "node_modules" / "parti"
    shutil.copytree(typescript_sdk() / "build" / "src", package / "build" / "src")
    shutil.copy(typescript_sdk() / "package.json", package)
    for library in program("node-libraries").iterdir():
        (package.parent / library.name).symlink_to(library)
    return folder


def run(project, *command):
    """Return the exit code and the output of a command."""
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    done = subprocess.run(command, cwd=project, text=True, timeout=WAIT_S, check=False, **streams)
    return done.returncode, done.stdout


@pytest.mark.parametrize(("matchers", "count"), [("expect", 26), ("@vitest/expect", 25)])
def test_libraries_call_no_handle_and_their_inputs_are_accepted(project, matchers, count):
    command = ["node", "--test", "--test-reporter=tap", "handles.test.mjs"]
    assert f"# pass {count}\n" in output(command, project, MATCHERS=matchers)


@pytest.mark.parametrize(
    ("steps", "code", "flushes"),
    [
        *((f"{how} serve", 7, True) for how in ("on", "once")),
        *((f"serve {how}", 7, True) for how in ("on", "once", "prependOnce", "clear once")),
        *((steps, 0, False) for steps in ("serve", "serve serve", "serve on off", "on serve off")),
        *((steps, 0, True) for steps in ("log serve", "flush serve", "flush ignore serve")),
        *((f"ignore serve {how}", 7, True) for how in ("on", "once")),
        ("once serve off", 0, False),
        ("fail serve", 0, True),
        ("hang serve", 0, False),
        *((steps, 0, True) for steps in ("nest serve", "serve nest", "serve signal-exit")),
    ],
)
def test_the_first_process_of_a_container_finishes_its_shutdown(project, steps, code, flushes):
    first = ["unshare", "--map-root-user", "--pid", "--kill-child"]
    if (refusal := run(project, *first, "true"))[0]:
        cannot(f"no PID namespace: {refusal[1]}", demanded_by="PARTI_PROGRAMS_REQUIRED")
    ended = run(project, *first, "node", "--no-warnings", "first_process.mjs", *steps.split())
    assert ended == (code, "pid 1\n" + "flushed\n" * flushes)


REPORTERS = ["sentry-first", "sentry-last", "reporter"]


@pytest.mark.parametrize("others", [*REPORTERS, "listener"])
def test_on_request_the_process_survives_beside_another_listener_and_warns_once(project, others):
    steps = ["timer", "outside", "twice", "no-exit", others]
    code, printed = run(project, "node", "crash.mjs", *steps)
    assert (code, printed.count("allowExitOnUncaught")) == (0, 1)
    assert "Error: careless" in printed.partition("allowExitOnUncaught")[2]
    assert "still running" in printed


@pytest.mark.parametrize("others", ["", "no-exit", *REPORTERS])
def test_an_error_after_a_contained_one_ends_the_process(project, others):
    code, printed = run(project, "node", "crash.mjs", "timer", "both", *others.split())
    before, _, after = printed.partition("answer: Error: careless\n")
    assert "Cart.careless failed" in before
    assert (code, "Error: careless" in after, "still running" in after) == (1, True, False)


@pytest.mark.parametrize(
    ("error", "others"),
    [
        *(("timer", one) for one in REPORTERS),
        *(("rejection", one) for one in ("sentry-first", "sentry-last", "forwarder", "once")),
        ("rejection", "removed"),
        ("async", "sentry-first"),
    ],
)
def test_an_error_of_a_method_is_contained_beside_other_listeners(project, error, others):
    code, printed = run(project, "node", "crash.mjs", error, "method", others)
    assert (code, "answer: Error: careless" in printed) == (0, True)


def test_an_error_that_a_capture_callback_took_fails_its_method_and_hides_no_other(project):
    code, printed = run(project, "node", "crash.mjs", "timer", "both", "capture")
    assert (code, "Error: careless" in printed.partition("answer: Error: careless")[2]) == (1, True)


@pytest.mark.parametrize(
    ("error", "others"),
    [
        *(("timer", one) for one in ("listener", "sentry-first", "reporter")),
        *(("rejection", one) for one in ("", "sentry-first", "reporter", "once twice", "removed")),
    ],
)
def test_an_error_outside_a_method_has_the_same_effect_without_parti(project, error, others):
    def effect(*more):
        code, printed = run(project, "node", "crash.mjs", error, "outside", *others.split(), *more)
        return code, re.sub(r" +at .*\n", "", printed)

    assert effect() == effect("no-parti")


def crash_in(runtime, project, *steps):
    options = {"bun": ["--no-install"], "deno": ["--allow-all", "--cached-only"]}[runtime]
    quiet = ["env", "DO_NOT_TRACK=1", "DENO_NO_UPDATE_CHECK=1", f"DENO_DIR={project}/deno"]
    (project / "package.json").write_text("{}")
    return run(project, *quiet, program(runtime), "run", *options, "crash.mjs", *steps)


@pytest.mark.parametrize("runtime", ["bun", "deno"])
@pytest.mark.parametrize(("others", "code"), [("", 1), ("removed", 1), ("once", 0)])
def test_other_runtimes_exit_for_a_rejection_that_nothing_takes(project, runtime, others, code):
    ended, printed = crash_in(runtime, project, "rejection", "outside", others)
    assert (ended, "careless" in printed) == (code, bool(code))


@pytest.mark.parametrize(
    ("runtime", "error", "outcome"),
    [
        ("bun", "timer", "answer: Error: careless"),
        ("bun", "rejection", "answer: Error: careless"),
        ("bun", "async", "answer: Error: careless"),
        ("deno", "timer", None),
        ("deno", "rejection", "answer: Error: careless"),
    ],
)
def test_the_readme_says_which_errors_of_a_method_are_contained(project, runtime, error, outcome):
    code, printed = crash_in(runtime, project, error, "method")
    assert "careless" in printed
    assert (code, "still running" in printed) == ((0, True) if outcome else (1, False))
    assert not outcome or outcome in printed


@pytest.fixture(scope="module")
def servers(project):
    """The project with the servers of the page, which also serve `Gate`."""
    for code in blocks(PAGE, "ts"):
        [name] = re.findall(r"\A// (\S+)\n", code)
        (project / name).write_text(code)
    compile_typescript(project, "--experimentalDecorators")
    (project / "gate.mjs").write_text(GATE)
    for name in FRAMEWORKS:
        code = (project / f"{name}.mjs").read_text()
        (project / f"{name}-gate.mjs").write_text(code.replace('"parti";', '"./gate.mjs";'))
    return project


def post(port, path, body, source="127.0.0.1", **headers):
    connection = http.client.HTTPConnection("127.0.0.1", port, WAIT_S, (source, 0))
    connection.request("POST", path, json.dumps(body), headers)
    return closing(connection)


def turn(port, method, *args, **more):
    line = {"n": 1, "kind": "Gate", "method": method, "key": "a", "args": args, "state": None}
    line |= {"version": 1, "now_ms": 0, "timeout_ms": 60_000}
    return post(port, "/parti/turns", line, **{"parti-host-secret": SECRET} | more)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def started(script):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    command = [shutil.which("node"), script]
    variables = {"PORT": str(port), "PARTI_HOST_SECRET": SECRET}
    with subprocess.Popen(command, env=variables, text=True, **streams) as server:
        try:
            wait_until(lambda: is_listening(port) or server.poll() is not None)
            yield server, port
        finally:
            server.kill()


@pytest.mark.parametrize("name", FRAMEWORKS)
def test_a_web_route_calls_an_entity_of_its_own_server(servers, hosted, tmp_path, name):
    saved = tmp_path / "port"
    script = f'echo "$PORT" > {saved}; exec node {servers}/{name}.mjs'
    hosted.deploy(["sh", "-c", script])
    wait_until(
        lambda: saved.exists() and saved.read_text() and is_listening(int(saved.read_text()))
    )
    as_json = {"content-type": "application/json"}
    with post(int(saved.read_text()), f"/carts/{name}", {"item": "apple"}, **as_json) as web:
        assert web.getresponse().read() == b"1"
    assert hosted.call("Cart.add", name, ["pear"]) == {"ok": 2}


@pytest.mark.parametrize("name", FRAMEWORKS)
def test_a_mounted_server_streams_logs_and_finishes_its_turns(servers, tmp_path, name):
    with started(servers / f"{name}-gate.mjs") as (server, port):
        proxies = {"source": "127.0.0.6"}, {"x-forwarded-for": "127.0.0.1"}
        for outsider in (*proxies, {"parti-host-secret": ""}):
            with turn(port, "fail", **outsider) as connection:
                assert connection.getresponse().status == 403
        with turn(port, "fail") as connection:
            assert b"broken" in connection.getresponse().read()
        with turn(port, "pass", str(tmp_path / "open")) as connection:
            response = connection.getresponse()
            assert json.loads(response.readline())["chunk"] == "waiting"
            server.terminate()
            wait_until(lambda: not is_listening(port))
            (tmp_path / "open").touch()
            assert "ok" in json.loads(response.read())
            printed, _ = server.communicate(timeout=WAIT_S)  # the connection is still open
    prefix = {"hono": "", "nest": r"ERROR.*\[parti\].*"}.get(name, '"level":50.*')
    assert len(re.findall(f"{prefix}parti: Gate.fail failed", printed)) == 1, printed
