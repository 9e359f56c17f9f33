"""Retries and repeating reminders pass between the workers and callers of two releases."""

import dataclasses
import importlib
import itertools
import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.released import retries
from tests.released.programs import TODAY, released

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

PYDANTIC = ("pydantic", "pydantic_core", "annotated_types", "typing_inspection")
HASH_SEEDS = itertools.count(1)
# The arguments for which a worker notices another request under an id of the other release.
COMPARED = {"number", "line", "fixed", "given"}


@pytest.fixture(scope="module")
def versions(tmp_path_factory):
    """The programs of both releases. The older environment borrows today's pydantic."""
    folder = tmp_path_factory.mktemp("packages")
    for name in (*PYDANTIC, "typing_extensions"):
        path = Path(importlib.import_module(name).__file__)
        path = path.parent if name in PYDANTIC else path
        (folder / path.name).symlink_to(path)
    return {"old": dataclasses.replace(released(), import_path=(str(folder),)), "new": TODAY}


def run(programs, *arguments):
    command = programs.with_sdk(retries.__name__, *arguments)
    variables = os.environ | {"PYTHONHASHSEED": str(next(HASH_SEEDS))}
    done = subprocess.run(command, env=variables, stdout=subprocess.PIPE, check=True, timeout=600)
    return json.loads(done.stdout)


@pytest.fixture(scope="module")
def payloads(versions):
    return {name: run(programs, "call") for name, programs in versions.items()}


@pytest.mark.parametrize(("first", "second"), [("old", "new"), ("new", "old")])
def test_a_retry_gets_the_first_answer_at_the_other_release(
    versions, payloads, first, second, tmp_path
):
    def serve(worker, seconds, calls):
        url = f"sqlite:///{tmp_path}/entities.db"
        return run(versions[worker], "serve", url, str(seconds), json.dumps(calls))

    serve("old", 0, [("other", "ensure")])  # the cluster has run 0.15
    cases = [*itertools.product(retries.ARGUMENTS, versions, versions)]
    calls = [("-".join(case), payloads[case[1]][case[0]][0]) for case in cases]
    assert serve(first, 0, [*calls, ("meter", "ensure")]) == [1] * len(cases) + [None]

    calls = [("-".join(x), payloads[x[2]][x[0]][which]) for x in cases for which in (1, 2)]
    again = [("meter", "ensure")] * (second == "new")  # 0.15 would start the periods again
    *answers, ticks = serve(second, 30, [*calls, *again, ("meter", "wait")])
    expected = {x: (1, "CONFLICT" if x[0] in COMPARED else 1) for x in cases}
    assert dict(zip(cases, itertools.batched(answers, 2, strict=False), strict=False)) == expected
    assert ticks == 3


@pytest.mark.parametrize(("first", "second"), [("old", "new"), ("new", "old")])
def test_json_with_a_set_is_compared_at_the_other_release(versions, first, second, tmp_path):
    def serve(worker, *amounts):
        arguments = ([{"cents": x, "roles": ["b", "a"]}] for x in amounts)
        calls = (json.dumps({"call": "Till.grant", "args": x, "id": "1"}) for x in arguments)
        calls = json.dumps([("a", x.encode().hex()) for x in calls])
        return run(versions[worker], "serve", f"sqlite:///{tmp_path}/entities.db", "0", calls)

    serve("old")
    assert serve(first, 1) == [1]
    assert serve(second, 1, 2) == [1, "CONFLICT"]
