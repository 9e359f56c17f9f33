"""Each value passes between every pair of languages: it arrives equal, or is refused by name.

One cluster runs nine deployments on one database. The old version of each language writes, the
new version of each reads and saves again, and the old one reads what is left.
"""

import itertools
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.sdks.deployment import deployment, wait_until
from tests.sdks.values.programs import Programs
from tests.sdks.values.table import LANGUAGES, ROWS

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(1200)]

PAIRS = list(itertools.product(LANGUAGES, repeat=2))
SHORT_MS, LONG_MS = 1500, 60_000
# The host cannot look into an argument that only Python can decode, so it names the whole. The
# field of an entry is its log.
NAMED = re.compile(r"[pP]ayload|args\[0\] of .* only Python can restore|(Logged\.|field )entries")
# The one documented exception. A refusal would fail nearly every time that Go's clock gives.
ROUNDED = ("Nanoseconds", "python")
# Python reads null, which Go writes for a nil slice, as an empty list where it expects a list.
EMPTIED = ("MissingListForAList", "python", "changed to []")
KINDS = {
    "state": "{}",
    "removed field": "{}Removed",
    "entry": "{}Logged",
    "raised version": "{}Raised",
}
# The places in which the same program writes and reads a value.
OWN_PLACES = ("tell", "reminder", "default")
METHODS = {"tell": "tell_itself", "reminder": "remind_itself"}


class Run:
    """The outcomes of all deployments, by place, sender, receiver and row."""

    def __init__(self, programs):
        self.programs = programs
        self.outcomes = {}
        self.profiles = {pair: [] for pair in PAIRS}
        self.logs = {}
        self.pages = []  # what each deployment has read from one log after appending to it
        self.notes = {}  # by pair: a list of the sender that the receiver has turned into a log

    def write(self, language):
        self.programs.deploy(language, "old")
        self._step("put", sender=language)
        self._pass_to_itself(language)
        for receiver in LANGUAGES:
            self._profile("fill", language, receiver)
            self._note(language, receiver)
            for name, found in self.programs.call_from(receiver).items():
                if "argument" in found:
                    self.outcomes["argument", receiver, language, name] = found["argument"]
                for place in ("result", "chunk", "error"):
                    self.outcomes[place, language, receiver, name] = found[place]

    def rewrite(self, language):
        before = len(self.programs.log())
        self.programs.deploy(language, "new")
        self._step("check", receiver=language)
        for sender in LANGUAGES:
            self._profile("edit", sender, language)
            self._note(sender, language)
        self.logs[language] = self.programs.log()[before:]

    def read_again(self, language):
        self.programs.deploy(language, "old")
        self._step("check", sender=language)
        for receiver in LANGUAGES:
            self._profile("read", language, receiver)

    def write_page(self):
        self.pages.append(self.programs.deployment.call("Diary.write", "pages"))

    def _pass_to_itself(self, language):
        call = self.programs.deployment.call

        def outcome(case):
            place, _, _, name = case
            key = f"{place} in {language}"
            if place == "default":
                answer = call(f"{name}Default.check", key)
                return answer.get("ok", f"failed: {answer}")
            if "ok" not in (answer := call(f"{name}.{METHODS[place]}", key)):
                return f"failed: {answer}"
            wait_until(lambda: call(f"{name}.arrived", key) != {"ok": 0})
            return ["missing", "equal", "changed"][call(f"{name}.arrived", key)["ok"]]

        rows = [row for row in ROWS if row.exists_in(language)]
        cases = [(place, language, language, row.name) for place in OWN_PLACES for row in rows]
        with ThreadPoolExecutor(32) as pool:
            self.outcomes.update(zip(cases, pool.map(outcome, cases), strict=True))

    def _note(self, *pair):
        self.notes[pair] = self.programs.deployment.call("Diary.note", "-".join(pair))

    def _profile(self, method, *pair):
        answer = self.programs.deployment.call(f"Profile.{method}", "-".join(pair))
        self.profiles[pair].append(answer.get("ok", answer))

    def _step(self, method, sender=None, receiver=None):
        """Call a method of each entity whose value has been equal so far."""
        cases = [
            (place, *pair, row.name)
            for place, pair, row in itertools.product(KINDS, PAIRS, ROWS)
            if (sender == pair[0] or receiver == pair[1]) and row.exists_in(pair[0])
        ]
        cases = [case for case in cases if self.outcomes.get(case, "equal") == "equal"]
        if method == "check" and sender:  # old code does not run on a raised version
            cases = [case for case in cases if case[0] != "raised version"]
        with ThreadPoolExecutor(32) as pool:
            found = pool.map(lambda case: self._call(case, method), cases)
            self.outcomes.update(zip(cases, found, strict=True))

    def _call(self, case, method):
        """Code that cannot read a state waits for newer code, so the first timeout is short."""
        key, call = "-".join(case[1:3]), self.programs.deployment.call
        for timeout_ms in (SHORT_MS, LONG_MS):
            answer = call(f"{KINDS[case[0]].format(case[3])}.{method}", key, timeout_ms=timeout_ms)
            if "ok" in answer:
                return answer["ok"] or "equal"
            if answer.get("executed") == "YES" or NAMED.search(str(answer)):
                break
        return f"failed: {answer}"


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("values")
    with deployment(folder) as started:
        run = Run(Programs(started, folder))
        for step in (run.write, run.rewrite, run.read_again):
            for language in LANGUAGES:
                step(language)
                run.write_page()
    return run


@pytest.mark.parametrize(
    ("place", "sender", "receiver"),
    [(place, *pair) for place in (*KINDS, "argument", "result", "chunk", "error") for pair in PAIRS]
    + [(place, language, language) for place in OWN_PLACES for language in LANGUAGES],
)
def test_each_value_arrives_equal_or_is_refused_by_name(run, place, sender, receiver):
    wrong = {}
    for row in (row for row in ROWS if row.exists_in(sender)):
        outcome = run.outcomes[place, sender, receiver, row.name]
        if (row.name, receiver) == ROUNDED:
            continue
        if (row.name, receiver, outcome) == EMPTIED:
            continue
        named = outcome.startswith("failed") and NAMED.search(outcome)
        allowed = (named or outcome == "untyped") and not row.must_arrive(place, sender, receiver)
        if outcome != "equal" and not allowed:
            wrong[row.name] = outcome
    assert not wrong, "\n".join(f"{name}: {outcome}" for name, outcome in wrong.items())


@pytest.mark.parametrize("pair", PAIRS, ids="-".join)
def test_added_fields_get_their_defaults_and_removed_ones_are_kept(run, pair):
    _, edited, left = run.profiles[pair]
    assert edited == [3, 5]  # terms.days, terms.fee
    nested = {"card": {"tier": 2, "rebate": 7}, "items": [{"id": 2, "note": "b"}]}
    assert left == {"credit": 500, "bought": 100, "terms": {"days": 3}, **nested}


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_removed_field_is_logged(run, language):
    assert "bought" in run.logs[language]


def entries(authors):
    return {"ok": [{"author": x, "size": 1e21, "tags": ["é\0🍎"]} for x in authors]}


def test_each_language_reads_the_entries_that_all_have_appended_to_a_log(run):
    authors = LANGUAGES * 3
    assert run.pages == [entries(authors[: count + 1]) for count in range(len(authors))]


@pytest.mark.parametrize("pair", PAIRS, ids="-".join)
def test_a_list_of_one_language_becomes_a_log_in_another(run, pair):
    assert run.notes[pair] == entries(pair)
