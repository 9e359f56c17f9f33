"""One table of the interceptors' rules holds for each SDK, in its sandbox and in a cluster.

Each application has the kind `Box` inside three interceptors. The outer and the inner one note what
they see. The middle one misbehaves as the header `how` says, or else the key's first word. A method
does what its argument `then` says. `read` returns an entity's saved count and its notes.
With the argument `sandbox`, an application takes calls as lines of JSON.
"""

import contextlib
import http.client
import itertools
import json
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlencode

import pytest

from tests.sdks.deployment import WAIT_S, deployment, wait_until
from tests.support.sdks import go_app, typescript_app

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

HERE = Path(__file__).parent
LANGUAGES = ("python", "typescript", "go")
ALL = 99  # chunks
NUMBERS = itertools.count()


class Rule(NamedTuple):
    how: str
    then: str
    inner: str | None  # what the inner interceptor sees, or None if it and the method do not run
    outer: str  # what the outer one sees, which is also the call's outcome
    languages: tuple[str, ...] = LANGUAGES


RULES = [
    Rule("behaves", "", "ok", "ok"),
    Rule("behaves", "bug", "bug", "bug"),
    Rule("behaves", "no", "No", "No"),
    Rule("behaves", "panic", "bug", "bug", ("go",)),
    Rule("refuses", "", None, "No"),
    Rule("fails", "", None, "own"),
    Rule("panics", "", None, "own", ("go",)),
    Rule("refuses_after", "", "ok", "No"),
    Rule("fails_after", "", "ok", "own"),
    Rule("swallows", "bug", "bug", "bug"),
    Rule("swallows", "no", "No", "No"),
    Rule("replaces", "bug", "bug", "bug"),
    Rule("replaces", "no", "No", "No"),
    Rule("excuses", "bug", "bug", "bug"),
    Rule("forgets", "", None, "other"),
    Rule("unlinks", "", None, "other", ("go",)),
    Rule("repeats", "", "ok", "ok"),
    Rule("detaches", "", "ok", "ok", ("typescript",)),
    Rule("detaches", "bug", "bug", "bug", ("typescript",)),
]


class App:
    """An application, to which `send` passes a request."""

    def __init__(self, language, send, *, is_sandbox):
        self.language, self.is_sandbox, self._send = language, is_sandbox, send

    def call(self, method, key, then="", how="behaves", call_id="", chunks=0):
        """Return a call's result, the code of its `EntityError`, or the word for its failure."""
        asked = {"method": method, "key": key, "then": then, "how": how, "chunks": chunks}
        reply = self._send({**asked, "id": call_id or f"call{next(NUMBERS)}"})
        if "reason" not in reply:
            return reply.get("error") or reply["ok"]
        assert reply["reason"] == "HANDLER_FAILED", reply
        last = reply["message"].rpartition(": ")[2]
        return last if last in {"bug", "own"} else "other"

    def read(self, key, notes=0):
        """Return an entity's count and notes, once it has that many notes."""

        def has_them():
            if self.is_sandbox:
                self._send({"advance": 1})
            return len(self.call("read", key)[1]) >= notes

        wait_until(has_them)
        return tuple(self.call("read", key))


def post(address, asked):
    query = urlencode({"key": asked["key"], "id": asked["id"]})
    headers = {"Parti-H-How": asked["how"]}
    headers |= {"Accept": "text/event-stream"} if asked["chunks"] else {}
    with contextlib.closing(http.client.HTTPConnection(address, timeout=WAIT_S)) as link:
        path = f"/v1/entities/Box/{asked['method']}?{query}"
        link.request("POST", path, json.dumps([asked["then"]]), headers)
        with link.getresponse() as reply:
            if reply.status != 200:
                return json.load(reply)
            if not asked["chunks"]:
                return {"ok": json.load(reply)}
            got = []
            for event in (json.loads(x[5:]) for x in reply if x.startswith(b"data:")):
                if "error" in event or "reason" in event:
                    return event
                got += [event["chunk"]] if "chunk" in event else []
                if len(got) == asked["chunks"]:
                    break
            return {"ok": got}


@pytest.fixture(
    scope="module", params=itertools.product(LANGUAGES, ("sandbox", "cluster")), ids="-".join
)
def app(request, tmp_path_factory):
    language, place = request.param
    build = {"typescript": typescript_app, "go": go_app}.get(language)
    command = build(HERE / language) if build else [sys.executable, str(HERE / "python_app.py")]
    if place == "sandbox":
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen([*command, place], **pipes) as process:

            def send(asked):
                print(json.dumps(asked), file=process.stdin, flush=True)
                return json.loads(process.stdout.readline())

            try:
                yield App(language, send, is_sandbox=True)
            finally:
                process.kill()
        return
    folder = tmp_path_factory.mktemp(language)
    with pytest.MonkeyPatch.context() as patch, deployment(folder, "sqlite" * bool(build)) as real:
        patch.setenv("PARTI_HOST_TURN_TIMEOUT_MS", "4000")
        real.deploy([*command, place])
        address = real.cluster.addresses("m1").http
        yield App(language, lambda asked: post(address, asked), is_sandbox=False)


def new_key(how="behaves"):
    return f"{how}-{next(NUMBERS)}"


def notes(method, rule, *, due=False):
    inside = [] if rule.inner is None else ["inner", "method", f"inner: {rule.inner}"]
    return [f"outer Box.{method} {'due' if due else rule.how}", *inside, f"outer: {rule.outer}"]


def rules_for(app):
    return [rule for rule in RULES if app.language in rule.languages]


@pytest.mark.parametrize(
    ("method", "result", "saved"), [("add", 1, 1), ("look", 0, 0), ("chunks", [1], 1)]
)
def test_turns_shared_methods_and_streams(app, method, result, saved):
    for rule in rules_for(app):
        key, is_ok = new_key(), rule.outer == "ok"
        got = app.call(method, key, rule.then, rule.how, chunks=ALL * (method == "chunks"))
        assert got == (result if is_ok else rule.outer), rule
        assert app.read(key) == (saved * is_ok, notes(method, rule)), rule


def test_subscriptions_that_fail(app):
    for rule in rules_for(app):
        if "ok" not in (rule.inner, rule.outer):
            key = new_key()
            assert app.call("follow", key, rule.then, rule.how, chunks=1) == rule.outer, rule
            assert app.read(key) == (0, notes("follow", rule)), rule


@pytest.mark.parametrize("verb", ["tell", "remind"])
def test_every_error_postpones_a_tell_or_reminder(app, verb):
    ending_first = sorted(rules_for(app), key=lambda rule: rule.outer != "ok")
    keys = {rule: new_key(rule.how) for rule in ending_first}
    for rule, key in keys.items():
        assert app.call("add", key, f"{verb} {rule.then}") == 1
    sender = notes("add", RULES[0]) if verb == "remind" else []
    for rule, key in reversed(keys.items()):  # by then, the others would have run again too
        is_retried = rule.outer != "ok"
        wanted = sender + notes("add", rule, due=True) * (1 + is_retried)
        count, seen = app.read(key + "!" * (verb == "tell"), len(wanted))
        assert (seen[: len(wanted)] if is_retried else seen) == wanted, rule
        assert count == bool(sender) + (rule.outer == "ok"), rule


@pytest.mark.parametrize("how", ["fails_after", "refuses_after"])
def test_an_error_after_the_method_takes_its_tells_back(app, how):
    key = new_key()
    assert app.call("add", key, "tell bug", how) in {"own", "No"}
    app.call("add", key, "tell")
    wanted = notes("add", RULES[0], due=True)
    assert app.read(f"{key}!", len(wanted))[1] == wanted


@pytest.mark.parametrize("method", ["add", "look"])
def test_the_encoding_of_a_result_is_inside(app, method):
    key = new_key()
    assert app.call(method, key, "unsendable") == "other"
    assert app.read(key) == (0, notes(method, Rule("behaves", "", "other", "other")))


@pytest.mark.parametrize(
    ("first", "second", "outcomes", "runs"),
    [
        ("behaves", "behaves", [1, 1], 1),
        ("behaves", "refuses", [1, "No"], 1),
        ("behaves", "refuses_after", [1, "No"], 1),
        ("behaves", "fails", [1, "own"], 1),
        ("refuses", "behaves", ["No", 1], 1),
        ("refuses_after", "behaves", ["No", "No"], 1),
        ("fails_after", "behaves", ["own", 1], 2),
    ],
)
def test_they_enclose_a_saved_answer_and_save_no_rejection(app, first, second, outcomes, runs):
    key = new_key()
    assert [app.call("add", key, "", how, "same") for how in (first, second)] == outcomes
    seen = app.read(key)[1]
    assert (sum(note.startswith("outer Box") for note in seen), seen.count("method")) == (2, runs)
    assert app.call("add", key, "", "behaves", "same") == ("No" if first == "refuses_after" else 1)


def test_they_enclose_the_saved_chunks_of_a_stream(app):
    key, hows = new_key(), ("refuses", "behaves", "refuses", "behaves")
    assert [app.call("chunks", key, "", how, "same", ALL) for how in hows] == ["No", [1]] * 2
    assert app.read(key)[1].count("method") == 1


def test_a_reader_that_leaves_is_a_cancellation(app):
    key = new_key()
    assert app.call("chunks", key, "hang", chunks=1) == [1]
    wait_until(lambda: app.read(key)[1][-1].startswith("outer:"))
    count, seen = app.read(key)
    assert (count, seen[-2:]) == (0, ["inner: Cancelled", "outer: Cancelled"])


def test_a_subscription_is_one_run_only_in_python(app):
    key, end = new_key(), "Cancelled" if app.language == "python" else "ok"
    assert app.call("follow", key, chunks=1) == [0]
    assert app.read(key, 5) == (0, notes("follow", Rule("behaves", "", end, end)))


@pytest.mark.parametrize(("how", "then"), [("behaves", "hang"), ("hangs", "")])
def test_a_timeout_is_seen_as_one_and_frees_the_entity(app, how, then):
    if app.is_sandbox and app.language != "python":
        pytest.skip("this sandbox has a fixed timeout of a minute; the SDK's own tests cover it")
    key = new_key()
    assert app.call("add", key, then, how) == "other"
    wait_until(lambda: app.read(key)[1][-1].startswith("outer:"))
    seen = app.read(key)[1]
    assert (seen[-1], "method" in seen) == ("outer: timeout", then == "hang")
    assert app.call("add", key) == 1
