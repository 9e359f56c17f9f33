"""examples/java keeps its balances through changes of members, and its page tells the truth."""

import itertools
import random
import shlex
import sqlite3
import subprocess
import textwrap
import threading
import urllib.error
import urllib.request
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from urllib.parse import urlencode

import grpc
import jsonschema
import pytest
import yaml
from google.rpc import status_pb2

from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.settings import sidecar_flags
from parti_common.net.error_details import DETAILS_KEY
from parti_operator.spec import parse
from parti_proto import app_pb2_grpc, errors_pb2
from tests.charts import crd
from tests.kube.scenarios.console import commands, difference
from tests.manual.pages import DOCS, ROOT, blocks, written
from tests.manual.terminal import type_in
from tests.parti_operator.defaults import SIDECAR_IMAGE, with_defaults
from tests.process.ports import claimed_base_port
from tests.programs import program
from tests.sdks.deployment import WAIT_S, wait_until
from tests.support.postgres import running_postgres

EXAMPLE, PAGE = ROOT / "examples/java", DOCS / "build/java.md"
README = EXAMPLE / "README.md"
QUICK_START = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m"
MESSAGES = ("worker_partitions_path=/partitions", "worker_health_path=/readyz")
PARTITIONS, ACCOUNTS, ROUND = 6, 12, 40
# These would be other keys, or the same key, if a client or the server encoded them wrongly.
ODD_KEYS = ("+49", "%2B49", "a&id=b", "größe/1?#")


def container_of(manifest):
    resource = yaml.safe_load((EXAMPLE / manifest).read_text())
    return resource["spec"]["template"]["spec"]["containers"][0]


@pytest.mark.parametrize("page", [PAGE, README], ids=lambda page: page.name)
def test_the_page_quotes_the_example(page):
    sources = [path.read_text() for path in EXAMPLE.glob("src/main/java/accounts/*.java")]
    quoted = blocks(page, "java")
    assert quoted
    for code in quoted:
        indented = [textwrap.indent(code, " " * depth) for depth in (0, 2, 4, 6)]
        assert any(each in source for each in indented for source in sources), code


@pytest.mark.parametrize("name", ["cluster.yaml", "messages.yaml"])
def test_the_operator_accepts_the_manifests_with_the_probe_of_the_page(name):
    resource = yaml.safe_load((EXAMPLE / name).read_text())
    jsonschema.Draft202012Validator(crd.schema()).validate(resource)
    assert list(crd.unknown_fields({"spec": resource["spec"]}, crd.schema())) == []
    container = container_of(name)
    [shown] = yaml.safe_load(blocks(PAGE, "yaml")[0])["spec"]["template"]["spec"]["containers"]
    assert shown["startupProbe"] == container["startupProbe"]
    assert all(variable in container["env"] for variable in shown["env"])
    resource["metadata"] |= {"uid": "a-uid", "generation": 1, "namespace": "default"}
    assert parse(with_defaults(resource), SIDECAR_IMAGE).http.port == 8080


@pytest.fixture
def java(monkeypatch):
    """The command that runs the example."""
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", QUICK_START)
    return [str(program("java")), "-jar", str(program("example-java"))]


def with_processes(test):
    return pytest.mark.process(pytest.mark.external(pytest.mark.timeout(900)(test)))


@with_processes
def test_the_sessions_of_the_page_print_what_they_show(java, tmp_path):
    program("curl")
    (tmp_path / "examples").symlink_to(program("example-java").with_name("examples"))
    exports = ""
    with DevCluster(tmp_path / ".parti" / "dev"):
        for pasted in commands(written(PAGE) + written(README)):
            if pasted.command.startswith("export "):
                [name, value] = pasted.command.removeprefix("export ").split("=", 1)
                exports = f"{name}={shlex.quote(type_in(tmp_path, f'echo {value}').strip())}; "
            else:
                assert not difference(pasted, type_in(tmp_path, exports + pasted.command))
    assert not list(tmp_path.glob("accounts.db*"))


def request(url, method="POST", body=b"", **headers):
    """Return the status, the header Parti-Executed and the body of the response."""
    named = {name.replace("_", "-"): str(value) for name, value in headers.items()}
    asked = urllib.request.Request(url, body, {"Content-Type": "application/json"} | named)
    asked.method = method
    try:
        response = urllib.request.urlopen(asked, timeout=WAIT_S)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.headers["Parti-Executed"], response.read().decode()


def add_by_http(url, has_entities, key, amount, call_id):
    """Return an outcome as the example's clients print it."""
    query = urlencode({"key": key, "timeout_ms": 60_000})
    if has_entities:
        target, body = f"entities/Account/add?{query}&id={call_id}", b"[%d]" % amount
    else:
        target, body = f"send?{query}", b'{"amount": %d}' % amount
    status, executed, text = request(f"{url}/v1/{target}", body=body)
    kinds = {"yes": "FAILED", "no": "NOT_EXECUTED", "unknown": "UNKNOWN"}
    return "OK" if status == 200 else kinds[executed], text


@contextmanager
def java_client(command, **variables):
    """Yield a function that adds through a client of the example."""
    words = ["env", *(f"{name}={value}" for name, value in variables.items()), *command]
    pipe = subprocess.PIPE
    with subprocess.Popen(words, stdin=pipe, stdout=pipe, encoding="utf-8") as process:

        def add(key, amount, call_id):
            print(key, amount, call_id, file=process.stdin, flush=True)
            kind, _, text = process.stdout.readline().partition(" ")
            return kind, text

        try:
            yield add
        finally:
            process.kill()


class Load:
    """Adds to accounts, and compares each answer with the balances that the model allows."""

    def __init__(self, has_entities):
        self.possible = defaultdict(lambda: {0})
        self.outcomes = defaultdict(list)  # by client
        self.over = threading.Event()
        self._has_entities = has_entities

    def run(self, name, add, keys):
        rng = random.Random(name)
        for number in itertools.count():
            if self.over.wait(0.02):
                return
            key, amount = rng.choice(keys), rng.randint(-9, 10)
            while True:
                kind, text = add(key, amount, f"{name}-{number}")
                self.outcomes[name].append(kind)
                if not self._has_entities or kind in ("OK", "FAILED") or self.over.is_set():
                    break
            self.record(key, amount, kind, text)

    def record(self, key, amount, kind, text):
        before = self.possible[key]
        after = {balance + amount for balance in before if balance + amount >= 0}
        if kind == "OK":
            self.possible[key] = after & {int(text)}
        elif kind == "FAILED":
            assert "insufficient" in text.lower(), text
            self.possible[key] = {balance for balance in before if balance + amount < 0}
        elif kind == "UNKNOWN":
            self.possible[key] = before | after
        else:
            assert kind == "NOT_EXECUTED", (kind, text)
        assert self.possible[key], (key, before, amount, kind, text)

    def one_round(self, clients):
        """Wait until each client has had `ROUND` more successes; return all kinds of outcome."""
        goals = {name: self.outcomes[name].count("OK") + ROUND for name in clients}

        def is_reached():
            return all(self.outcomes[name].count("OK") >= goals[name] for name in clients)

        wait_until(lambda: is_reached() or any(each.done() for each in clients.values()))
        assert [each.result() for each in clients.values() if each.done()] == []
        assert is_reached()
        return Counter(kind for name in clients for kind in self.outcomes[name])


def wait_for_owners(cluster, count):
    """Wait until this many members serve equal shares."""

    def shares():
        return sorted(Counter(each.owner for each in cluster.partitions("m1")).values())

    wait_until(lambda: shares() == [PARTITIONS // count] * count)
    assert shares() == [PARTITIONS // count] * count


def change_members(cluster, load, clients):
    load.one_round(clients)
    cluster.add()
    wait_for_owners(cluster, 3)
    load.one_round(clients)
    cluster.stop_gracefully("m2")
    wait_for_owners(cluster, 2)
    assert set(load.one_round(clients)) == {"OK", "FAILED"}
    cluster.restart("m2")
    wait_for_owners(cluster, 3)
    assert set(load.one_round(clients)) == {"OK", "FAILED"}
    cluster.kill("m3")
    wait_for_owners(cluster, 2)
    load.one_round(clients)


@with_processes
@pytest.mark.parametrize("way", ["entities", "messages"])
def test_the_balances_equal_a_model_while_members_are_added_drained_and_killed(way, java, tmp_path):
    has_entities = way == "entities"
    load = Load(has_entities)
    with ExitStack() as stack:
        if has_entities:
            options, settings = {"worker": java, "entity_store": "sqlite"}, ()
        else:
            database = stack.enter_context(running_postgres("log_statement=all"))
            url = f"jdbc:postgresql://127.0.0.1:{database.port}/postgres?user=parti"
            variables = container_of("messages.yaml")["env"]
            spring = [each for each in variables if each["name"].startswith("SPRING_")]
            worker = [
                "env",
                *(f"{each['name']}={each.get('value', url)}" for each in spring),
                *java,
            ]
            options, settings = {"worker": worker, "http_path": "/messages"}, MESSAGES
        cluster = stack.enter_context(DevCluster(tmp_path / "cluster"))
        flags = sidecar_flags(["lease_ttl_ms=6s", *settings])
        port = stack.enter_context(claimed_base_port())
        cluster.up(2, partitions=PARTITIONS, base_port=port, sidecar_arguments=flags, **options)
        wait_for_owners(cluster, 2)
        m1 = cluster.addresses("m1")
        command = [*java, "call" if has_entities else "send"]
        variables = {"PARTI_URL": f"http://{m1.http}", "PARTI_ADDRESS": m1.app}
        by_java = stack.enter_context(java_client(command, **variables))
        by_http = partial(add_by_http, f"http://{m1.http}", has_entities)
        threads = stack.enter_context(ThreadPoolExecutor(3))
        stack.callback(load.over.set)
        clients = {}
        for name, add in {"java": by_java, "a": by_http, "b": by_http}.items():
            keys = [f"{name}{n}" for n in range(ACCOUNTS)] + [*ODD_KEYS] * (name == "java")
            clients[name] = threads.submit(load.run, name, add, keys)
        change_members(cluster, load, clients)
        load.over.set()
        assert [each.result(WAIT_S) for each in clients.values()] == [None] * 3
        for number, (key, possible) in enumerate(load.possible.items()):
            kind, text = by_http(key, 0, f"last-{number}")
            assert (kind, int(text) in possible) == ("OK", True), (key, possible, text)
        if not has_entities:
            assert "idle_in_transaction" in (database.folder / "log").read_text()
            rows = database.sql("SELECT name, balance FROM accounts").split()
            saved = {key: int(balance) for key, balance in (row.split("|") for row in rows)}
            assert saved.keys() == load.possible.keys()
            assert all(saved[key] in possible for key, possible in load.possible.items())


@with_processes
def test_old_epochs_neither_write_nor_drop_newer_memory(java, tmp_path):
    """The test plays the sidecar, and a newer owner in the database."""
    with claimed_base_port() as port, (tmp_path / "log").open("w") as log:
        url = f"http://127.0.0.1:{port}"
        probes = ["MANAGEMENT_SERVER_ADDRESS=127.0.0.1", f"MANAGEMENT_SERVER_PORT={port + 1}"]
        command = ["env", f"PORT={port}", *probes, *java, "--spring.profiles.active=messages"]

        def is_ready():
            try:
                return request(f"{url}/readyz", "GET")[0] == 200
            except OSError:
                return False

        def add(epoch):
            headers = {"Parti_Partition": 7, "Parti_Epoch": epoch, "Parti_Key": "a"}
            return request(f"{url}/messages", body=b'{"amount": 1}', **headers)[::2]

        def sql(statement):
            with closing(sqlite3.connect(tmp_path / "accounts.db")) as database, database:
                return database.execute(statement).fetchall()

        with subprocess.Popen(command, cwd=tmp_path, stdout=log, stderr=log) as server:
            try:
                wait_until(is_ready)
                probe = container_of("messages.yaml")["startupProbe"]["httpGet"]["path"]
                assert request(f"http://127.0.0.1:{port + 1}{probe}", "GET")[0] == 200
                assert request(f"{url}/partitions/7", "PUT", Parti_Epoch=3)[0] == 200
                assert sql("SELECT * FROM fences") == [(7, 3)]
                assert add(3) == (200, "1")
                assert add(2)[0] == 409
                sql("UPDATE accounts SET balance = 50")  # shows whether the cache is used
                assert request(f"{url}/partitions/7", "DELETE", Parti_Epoch=1)[0] == 200
                assert add(3) == (200, "2")
                sql("UPDATE fences SET epoch = 4")
                sql("UPDATE accounts SET balance = 50")
                assert add(3)[0] == 409
                assert add(5) == (200, "51")
            finally:
                server.kill()


@with_processes
def test_a_turn_keeps_the_other_fields_of_a_state_exactly(java, tmp_path):
    kept = '"rates":[19.90,100.0,1234567890.123456789012345,123456789012345678901234567890]'
    call = f'{{"n":1,"method":"add","key":"a","args":[2],"state":{{{kept}}}}}'
    with claimed_base_port() as port, (tmp_path / "log").open("w") as log:
        answers = []

        def is_answered():
            with suppress(OSError):
                answers.append(request(f"http://127.0.0.1:{port}/parti/turns", body=call.encode()))
            return bool(answers)

        command = ["env", f"PORT={port}", *java]
        with subprocess.Popen(command, cwd=tmp_path, stdout=log, stderr=log) as server:
            try:
                wait_until(is_answered)
            finally:
                server.kill()
    assert f'{{{kept},"balance":2}}' in answers[0][2]


DETAILS = {
    "NOT_EXECUTED": errors_pb2.ErrorDetail(executed="EXECUTED_NO", not_executed=True),
    "FAILED": errors_pb2.ErrorDetail(executed="EXECUTED_YES"),
    "UNKNOWN": errors_pb2.ErrorDetail(executed="EXECUTED_UNKNOWN"),
    "UNKNOWN/empty": errors_pb2.ErrorDetail(),
    "UNKNOWN/none": None,
}


@with_processes
def test_the_sender_tells_the_outcomes_apart_and_takes_no_detail_for_unknown(java):
    class Router(app_pb2_grpc.RouterServicer):
        def Send(self, message, context):  # noqa: N802 - gRPC's name for it
            if (detail := DETAILS[message.key.decode()]) is not None:
                status = status_pb2.Status(code=grpc.StatusCode.UNAVAILABLE.value[0])
                status.details.add().Pack(detail)
                context.set_trailing_metadata([(DETAILS_KEY, status.SerializeToString())])
            context.abort(grpc.StatusCode.UNAVAILABLE, "")

    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads)
        app_pb2_grpc.add_RouterServicer_to_server(Router(), server)
        address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        try:
            with java_client([*java, "send"], PARTI_ADDRESS=address) as add:
                kinds = [add(key, 1, "")[0] for key in DETAILS]
        finally:
            server.stop(0).wait(WAIT_S)
    assert kinds == [key.partition("/")[0] for key in DETAILS]
