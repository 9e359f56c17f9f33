"""Equal retries that reach other processes, whose sets have another order.

As a program, this module serves one request per line of its input, each with a new worker.
"""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from random import Random

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.correct.applications import first_application, line_of
from tests.support.layout import ROOT


@contextmanager
def processes(*hash_seeds):
    """Start a process for each hash seed. They are shared, because a start takes seconds."""
    command, pipe = [sys.executable, "-m", __spec__.name], subprocess.PIPE
    with ExitStack() as stack:
        started = []
        for seed in hash_seeds:
            environment = {**os.environ, "PYTHONHASHSEED": str(seed)}
            process = subprocess.Popen(
                command, stdin=pipe, stdout=pipe, text=True, env=environment, cwd=ROOT
            )
            started.append(stack.enter_context(process))
            stack.callback(process.kill)
        yield started


def run(seed, first, second, folder, story):
    """Send a request to one process, and its retry and a different request to the other."""
    application = first_application(random := Random(seed))
    values = application.some_line(random, sets_computed=random.random() < 0.5)
    # Only a pydantic model knows whether its caller has set a time. The UUIDs are not random ones.
    fields = application.fields
    paths = [*fields["Line"], *(f"detail.{name}" for name in fields["Detail"])]
    is_model = application.library == "pydantic"
    computed = {x for x in paths if application.type_at(x).is_computed and not is_model}
    unknown = {x for x in computed if application.type_at(x).hint != "uuid.UUID"}
    path = random.choice([x for x in paths if x not in unknown] or paths)
    kind = application.type_at(path)
    other = random.choice([x for x in kind.values if x != values.get(path, kind.values[0])])
    retry, changed = dict(random.sample([*values.items()], len(values))), values | {path: other}
    story += ["\n".join(application.sources()), f"sent {values}", f"changed {path} to {other}"]

    def send(process, *lines):
        print(json.dumps([seed, str(folder), lines]), file=process.stdin, flush=True)
        return json.loads(process.stdout.readline())

    assert send(first, values) == [[1, "set"]]
    answers = send(second, retry, changed)
    assert answers[0][0] == 1, "an equal retry"
    assert (answers[0][1] == "set") == (computed <= values.keys()), "the same reminder"
    assert ("CONFLICT" in str(answers[1][0])) == (path not in unknown), "another request"
    assert "other arguments" in answers[1][1], "another reminder"


async def _outcome(call):
    try:
        return await call
    except parti.PartiError as error:
        return f"{error.reason!r}: {error}"


async def _serve(seed, folder, lines):
    module, answers = first_application(Random(seed)).imported(folder), []
    async with Sandbox(module.Account, store=f"sqlite:///{folder}/shop.db", partitions=1) as box:
        for values in lines:
            chosen = box.entity(module.Account, "alice", call_id="request-7")
            count = await _outcome(chosen.add(line_of(module, values)))
            reminding = box.entity(module.Account, "bob").add_later(line_of(module, values))
            answers.append([count, await _outcome(reminding) or "set"])
    return answers


if __name__ == "__main__":
    for request in sys.stdin:
        sys.stdout.write(json.dumps(asyncio.run(_serve(*json.loads(request)))) + "\n")
        sys.stdout.flush()
