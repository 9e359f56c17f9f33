"""No page has a code block that no test runs or compares."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import jsonschema
import kubernetes_validate
import pytest
import yaml

from tests.charts import crd
from tests.manual.commands import comparisons
from tests.manual.pages import PAGES, ROOT, SHELLS, command_lines, fenced, name_of, words, written

_HERE = "manual/test_examples.py"
# For a page and a language: how many blocks there are, and the file below tests/ that runs them.
# Other blocks must be shell commands or YAML that can be compared with the project.
RUN: dict[str, dict[str, tuple[int, str]]] = {
    "README.md": {"python": (1, _HERE), "console": (1, _HERE)},
    "docs/configuration.md": {"console": (1, _HERE)},
    "docs/entities.md": {"python": (3, "examples/test_tutorial.py")},
    "docs/fencing.md": {
        "sql": (4, _HERE),
        "python": (1, _HERE),
        "postgresql": (1, "parti/entities/test_frozen.py"),
    },
    "docs/from-arloliu-parti.md": {"console": (1, "feeds/test_pages.py")},
    "docs/getting-started.md": {"python": (2, _HERE), "console": (3, _HERE)},
    "docs/http.md": {
        "go": (1, "process/http_workers/test_hello.py"),
        "console": (1, "process/http_workers/test_hello.py"),
    },
    "docs/items.md": {"python": (2, "parti/test_items.py")},
    "docs/kubernetes.md": {"console": (4, "kube/scenarios/test_manual.py")},
    "docs/kv.md": {"python": (4, _HERE), "console": (2, _HERE)},
    "docs/sdk.md": {"python": (1, _HERE)},
    "docs/security.md": {"bash": (1, "parti_cli/test_tls.py")},
    "docs/senders.md": {"yaml": (1, "parti_operator/injection/test_review.py")},
    "docs/split.md": {"python": (2, "parti/test_split.py")},
    "docs/streams.md": {
        "python": (2, "feeds/test_pages.py"),
        "sql": (3, "feeds/test_pages.py"),
        "console": (1, "feeds/test_pages.py"),
    },
    "docs/tracing.md": {"python": (1, "process/watching/test_traces.py")},
    "docs/tutorial.md": {
        "python": (4, "examples/test_tutorial.py"),
        "console": (6, "examples/test_tutorial.py"),
    },
}
_PROGRAM = re.compile(r"(parti|parti-sidecar|kubectl|helm|make|python|pytest|pip|docker) ")


def unchecked(text: str, run: dict[str, tuple[int, str]]) -> Iterator[str]:
    """What is wrong with the blocks of a page, of which tests run the first of some languages."""
    left = Counter({language: count for language, (count, _) in run.items()})
    for language, code in fenced(text):
        left[language] -= 1
        if left[language] >= 0 or (language == "text" and "──" in code):  # a drawing is no code
            continue
        found = list(_compared(language, code))
        yield from filter(None, found or [f"nothing runs or compares: {code[:60]}"])
    yield from (f"too few blocks of {language}" for language in +left)


def _compared(language: str, code: str) -> Iterator[str]:
    if language in SHELLS:
        for line in command_lines(language, code):
            yield from comparisons(line)
    if language == "console" and not all(line.startswith("$ ") for line in code.splitlines()):
        yield f"nothing compares the output of: {code[:60]}"
    if language == "yaml":
        yield _wrong_manifest(code)


def _wrong_manifest(code: str) -> str:
    document = yaml.safe_load(code)
    if "rules" in document:
        role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", **document}
        kubernetes_validate.validate({**role, "metadata": {"name": "a"}}, "1.34", strict=True)
        return ""
    document.pop("metadata", None)
    errors = jsonschema.Draft4Validator(crd.schema()).iter_errors(document)
    wrong = [error.message for error in errors if error.validator != "required"]  # an excerpt
    return "; ".join(wrong + [f"no field {f}" for f in crd.unknown_fields(document, crd.schema())])


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_every_block_is_run_or_compared(page: Path) -> None:
    assert list(unchecked(written(page), RUN.get(name_of(page), {}))) == []


def test_the_tests_that_run_blocks_name_their_pages() -> None:
    for page, languages in RUN.items():
        assert ROOT / page in PAGES
        for _, test in languages.values():
            assert Path(page).name in (ROOT / "tests" / test).read_text(), (page, test)


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_commands_in_the_prose_can_be_typed(page: Path) -> None:
    lines = filter(_PROGRAM.match, words(page))
    assert [(line, why) for line in lines for why in comparisons(shlex.split(line)) if why] == []


@pytest.mark.parametrize(
    ("language", "code", "complaint"),
    [
        ("python", "print(1)", "nothing runs"),
        ("", "make demo", "nothing runs"),
        ("sh", "ls", "nothing runs"),
        ("console", "$ parti members\nm1", "nothing compares the output"),
        ("console", "$ parti explode 3", "no command explode"),
        ("sh", "parti members --colour", "No such option"),
        ("sh", "parti --addr 127.0.0.1:5102 members", "no command --addr"),
        ("sh", "parti dev run -- parti explode", "no command explode"),
        ("sh", "parti dev resurrect m1", "no command resurrect"),
        ("sh", "parti-sidecar --colour red", "--colour"),
        ("sh", "kubectl parti explode orders", "no command explode"),
        ("sh", "kubectl exec a -- parti explode", "no command explode"),
        ("sh", "kubectl apply -f manifests/gone.yaml", "no file"),
        ("sh", "kubectl annotate ptc a parti.dev/force=1", "no annotation"),
        ("sh", "helm install a charts/parti --set rolls.min=1 --set rolls.max=1", "no value"),
        ("sh", "docker build --target cake .", "no stage"),
        ("sh", "python -m tests.gone", "no module"),
        ("yaml", "spec: {replica: 3}", "no field"),
        ("yaml", "spec: {voters: 2}", "not one of"),
    ],
)
def test_a_bad_block_is_noticed(language: str, code: str, complaint: str) -> None:
    [found] = unchecked(f"```{language}\n{code}\n```\n", {})
    assert complaint in found


def test_a_block_beyond_those_that_run_is_noticed_also_in_a_list() -> None:
    block, run = "1. Step\n\n   ```python\n   x\n   ```\n", {"python": (1, _HERE)}
    assert [len(list(unchecked(block * count, run))) for count in (0, 1, 2)] == [1, 0, 1]
