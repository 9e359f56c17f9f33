"""Python and Go fill in a template alike, and choose the partitions that arloliu/parti chooses."""

import csv
import itertools
import os
import subprocess
from pathlib import Path

import pytest

from parti.nats._layout import static_layout
from tests.consumers.programs import HERE
from tests.support.layout import ROOT
from tests.support.optional import cannot
from tests.support.sdks import go_worker_app

ROUTING = Path(os.environ.get("PARTI_ROUTING", ROOT / "../shared/reference/static-routing.tsv"))
GO_MARKS = [pytest.mark.external, pytest.mark.timeout(900)]


def in_python(cases):
    """Return what static_go prints for each template, number of partitions, seed and key."""

    def answer(text, partitions, seed, key):
        try:
            layout = static_layout(text, partitions, f"xxh3:{seed}")
            subject = layout.template.subject(layout.hash_of(key) % partitions, key)
        except ValueError:
            return "error"
        return f"{subject} {layout.template.key_in(subject).hex()}"

    return list(itertools.starmap(answer, cases))


def in_go(cases):
    lines = "".join(f"{text} {count} {seed} {key.hex()}\n" for text, count, seed, key in cases)
    command = [*go_worker_app(HERE / "static_go"), "subjects"]
    done = subprocess.run(command, input=lines.encode(), capture_output=True, check=True)
    return done.stdout.decode().splitlines()


@pytest.mark.parametrize("answers", [in_python, pytest.param(in_go, marks=GO_MARKS)])
def test_keys_get_the_partitions_of_arloliu_parti(answers):
    if not ROUTING.exists():
        text = f"no table of partitions at {ROUTING} (set PARTI_ROUTING)"
        cannot(text, demanded_by="PARTI_PUBLIC_DATA_REQUIRED")
    cases, expected = [], []
    for row in csv.DictReader(ROUTING.read_text("utf-8").splitlines(), delimiter="\t"):
        key, seed = row.pop("key"), row.pop("seed")
        for column, partition in row.items():
            count = int(column.removeprefix("of_"))
            cases.append(("e.{{key}}.{{partition}}", count, seed, key.encode()))
            expected.append(f"e.{key}.{partition} {key.encode().hex()}")
    assert len(cases) >= 800
    assert answers(cases) == expected


@pytest.mark.external
@pytest.mark.timeout(900)
def test_both_languages_encode_and_refuse_alike():
    pieces = [b"a", b".", b" ", b"*", b"%", b"25", b"2E", b"2e", b"FF", b"\xff", "ü\ufffd".encode()]
    keys = [b"".join(one) for n in (1, 2, 3) for one in itertools.product(pieces, repeat=n)]
    usable = ["e.{key}.{partition}", "e.{{key}}.{{partition}}", "e.{{.PartitionID}}.{{key}}"]
    others = ["e.{partition}", "e.{key}", "e.p{partition}", "e..{partition}", "e.*.{partition}"]
    others += ["{partition}.{partition}", "{key}.{key}.{partition}", "e.{partition}.>"]
    cases = [(text, 7, 1, key) for text in usable for key in keys]
    cases += [(text, 7, 0, b"a.b") for text in others] + [(usable[0], 0, 0, b"a")]
    assert in_go(cases) == in_python(cases)
