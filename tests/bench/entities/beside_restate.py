"""(l) Entities beside Restate's virtual objects: one node each, Python handlers, one Go client.

Restate dials outside when it starts, also with its telemetry off. So `measure` runs this module
in a network namespace that has only loopback, and Restate is started nowhere else.
"""

import json
import os
import pickle
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import msgspec
import pytest

from tests.bench.entities.cluster import WAIT_S, cluster_on
from tests.bench.entities.meters import ENTRIES, Usage
from tests.bench.etcd import free_ports
from tests.bench.report import Report
from tests.bench.rounds import Plan, Run, alternate
from tests.bench.sides import Side
from tests.bench.stats import Load
from tests.process.networks.namespaces import require_only_loopback
from tests.programs import program
from tests.support.postgres import running_postgres

KEYS = 1_024
METERS_MAX = 64  # one for each caller; each has 10,000 entries to fill
ARTICLES = 62_500  # 1 MB as MessagePack
# PostgreSQL refuses to run as root, so a user stays that user in the namespace.
UNSHARE = ["unshare", "--net", *(["--map-current-user", "--keep-caps"] if os.geteuid() else [])]
_PROGRAMS = ("restate-server", "granian", "calls_go", "postgres")
_WITH_LOOPBACK = ["sh", "-c", 'ip link set lo up && exec "$@"', "sh"]


def measure(plan: Plan, report: Report) -> None:
    """(l): entities, compared with Restate."""
    _in_namespace("entities", plan, report)


def measure_maps(plan: Plan, report: Report) -> None:
    """(l): a turn that reads and writes a few entries of a large map, compared with Restate."""
    _in_namespace("maps", plan, report)


def _in_namespace(part: str, plan: Plan, report: Report) -> None:
    if plan.alone:
        return
    inside = [*UNSHARE, *_WITH_LOOPBACK]
    try:
        subprocess.run([*inside, "true"], capture_output=True, timeout=WAIT_S, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        why = getattr(error, "stderr", b"").decode().strip() or error
        pytest.skip(f"Restate may run only in a network namespace, and none can be made: {why}")
    for name in _PROGRAMS:
        program(name)  # nothing can be installed inside
    command = [*inside, sys.executable, "-m", __name__, part]
    done = subprocess.run(command, input=pickle.dumps(plan), stdout=subprocess.PIPE, check=True)
    report.add(pickle.loads(done.stdout))


@contextmanager
def running_restate(meters: int = 0) -> Iterator[str]:
    """Start Restate and its handlers; yield a URL in which `{}` stands for a kind and a method.

    It fills that many objects of the kind `Meter`, or else the one of the kind `Stock`.
    """
    require_only_loopback("Restate")
    ingress, admin, fabric, handlers = free_ports(4)
    settings = {
        "DO_NOT_TRACK": "1",
        "RESTATE_DISABLE_TELEMETRY": "true",
        "RESTATE_LOG_FILTER": "warn",  # by default, it logs each invocation
        "RESTATE_LISTEN_MODE": "tcp",
        "RESTATE_BIND_ADDRESS": f"127.0.0.1:{fabric}",
        "RESTATE_ADVERTISED_ADDRESS": f"http://127.0.0.1:{fabric}",
        "RESTATE_INGRESS__BIND_ADDRESS": f"127.0.0.1:{ingress}",
        "RESTATE_ADMIN__BIND_ADDRESS": f"127.0.0.1:{admin}",
    }
    options = ["--interface=asgi", "--http=2", "--loop=uvloop", "--no-log", f"--port={handlers}"]
    application = ["--host=127.0.0.1", "--workers-kill-timeout=1", "restate_objects:app"]
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="parti-bench-"))
        for command, variables in (
            ([program("granian"), *options, *application], {"PYTHONPATH": Path(__file__).parent}),
            ([program("restate-server"), "--no-logo"], settings),
        ):
            process = subprocess.Popen(command, cwd=folder, env=variables, stdout=sys.stderr)
            stack.callback(_stop, process)
        _post(f"http://127.0.0.1:{admin}/deployments", {"uri": f"http://127.0.0.1:{handlers}"})
        url = f"http://127.0.0.1:{ingress}/{{}}/KEY/{{}}"
        if not meters:
            _post(url.format("Stock", "fill").replace("KEY", "0"), ARTICLES)
        # A handler would write a journal entry for each key, and take many times as long.
        state = dict.fromkeys(map(str, range(ENTRIES)), (*msgspec.json.encode(Usage()),))
        for key in map(str, range(meters)):
            filled = {"object_key": key, "new_state": state}
            _post(f"http://127.0.0.1:{admin}/services/Meter/state", filled)
        yield url


@contextmanager
def running_entities(database: str) -> Iterator[str]:
    """Start one member with a Python worker; yield a URL like that of `running_restate`."""
    with ExitStack() as stack:
        if database == "PostgreSQL":
            store = stack.enter_context(running_postgres()).fresh_url()
        else:
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="parti-bench-"))
            store = f"sqlite:///{folder}/entities.db"
        address = stack.enter_context(cluster_on(store, members=1)).addresses("m1").http
        url = f"http://{address}/v1/entities/{{}}/{{}}?key=KEY"
        _post(url.format("Stock", "fill").replace("KEY", "0"), [ARTICLES])
        yield url


@contextmanager
def running_meters(count: int) -> Iterator[str]:
    """Like `running_entities` on PostgreSQL, with that many filled entities of the kind `Meter`."""
    with running_postgres() as postgres, cluster_on(postgres.url, "meters", 1) as cluster:
        url = f"http://{cluster.addresses('m1').http}/v1/entities/{{}}/{{}}?key=KEY"
        for key in map(str, range(count)):
            _post(url.format("Meter", "fill").replace("KEY", key), [])
        for statement in ("VACUUM ANALYZE", "CHECKPOINT"):  # which would else run amid the rounds
            postgres.sql(statement)
        yield url


def calls(url: str, kind: str, in_flight: int, keys: int, seconds: float) -> Load:
    """Measure closed loops of `add`. A failed call or a wrong count fails the run."""
    arguments = (program("calls_go"), url.format(kind, "add"), in_flight, keys, seconds)
    printed = subprocess.check_output([*map(str, arguments)], timeout=seconds + WAIT_S)
    return Load(**json.loads(printed))


def _compare(plan: Plan) -> Report:
    report = Report()
    with ExitStack() as stack:
        restate = Side.start(stack, running_restate())
        postgres = Side.start(stack, running_entities("PostgreSQL"))
        sqlite = Side.start(stack, running_entities("SQLite"))
        for title, side, kind, in_flight, keys in (
            ("entity calls on PostgreSQL", postgres, "Counter", 64, KEYS),
            ("entity calls on PostgreSQL", postgres, "Counter", 1, 64),
            ("a counter beside 1 MB on SQLite", sqlite, "Stock", 1, 1),
        ):
            if in_flight not in plan.in_flight:
                continue
            # Restate needs a tenth of a second for 64 calls, so a short run would understate it.
            seconds = plan.seconds * (3 if in_flight > 1 else 1)
            ours, theirs = (
                x.runner(calls, kind, in_flight, keys, seconds) for x in (side, restate)
            )
            for warm_up in (ours, theirs) * 2:
                warm_up()
            runs = Run(f"(l) {title}", ours, title), Run(f"(l) Restate, {kind}", theirs, "Restate")
            alternate(plan, report, in_flight, runs[:1], runs[1:], by_rate=kind == "Stock")
    return report


def _compare_maps(plan: Plan) -> Report:
    report, title = Report(), f"20 reads and 2 writes of {ENTRIES:,} entries on PostgreSQL"
    callers = [count for count in plan.in_flight if count <= METERS_MAX]
    meters = max(callers, default=0)
    with ExitStack() as stack:
        sides = [Side.start(stack, run(meters)) for run in (running_meters, running_restate)]
        for in_flight in callers:
            seconds = plan.seconds * (4 if in_flight > 1 else 1)
            ours, theirs = (x.runner(calls, "Meter", in_flight, meters, seconds) for x in sides)
            for warm_up in (ours, theirs) * 2:
                warm_up()
            runs = Run(f"(l) {title}", ours, title), Run("(l) Restate, Meter", theirs, "Restate")
            alternate(plan, report, in_flight, runs[:1], runs[1:], by_rate=True)
    return report


def _post(url: str, body: object) -> None:
    """Post JSON until the server, which may still be starting, accepts it."""
    headers = {"content-type": "application/json"}
    request = Request(url, msgspec.json.encode(body), headers)
    deadline = time.monotonic() + WAIT_S
    while True:
        try:
            build_opener(ProxyHandler({})).open(request, timeout=WAIT_S).close()
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)
        else:
            return


def _stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(10)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


if __name__ == "__main__":
    given = pickle.load(sys.stdin.buffer)
    try:
        require_only_loopback("Restate")
    except PermissionError as refusal:
        pickle.dump(Report(left_out=[str(refusal)]), sys.stdout.buffer)
    else:
        compare = {"entities": _compare, "maps": _compare_maps}[sys.argv[1]]
        pickle.dump(compare(given), sys.stdout.buffer)
