"""No page has a code block or a command that no test runs or compares."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import jsonschema
import kubernetes_validate
import pytest
import yaml

from tests.charts import crd
from tests.manual.commands import INCOMPLETE, comparisons
from tests.manual.pages import (
    PAGES,
    ROOT,
    SHELLS,
    command_lines,
    commands_in_prose,
    fenced,
    name_of,
    written,
)
from tests.manual.parsers import is_parsed

_HERE = "manual/test_examples.py"
_TO_PRODUCTION = "kube/scenarios/test_to_production.py"
# For a page and a language: the file below tests/ that runs those blocks.
# Other blocks must be shell commands or YAML that can be compared with the project.
RUN: dict[str, dict[str, str]] = {
    "README.md": {"python": _HERE, "console": _HERE},
    "docs/build/entities/languages.md": dict.fromkeys(
        ("js", "console"), "parti_host/test_pages.py"
    ),
    "docs/reference/settings.md": {"console": _HERE},
    "docs/reference/entity-classes.md": {"python": "parti/entities/spellings/test_examples.py"},
    "docs/build/entities/index.md": dict.fromkeys(
        ("python", "console"), "manual/test_entity_pages.py"
    ),
    "docs/build/entities/service.md": dict.fromkeys(
        ("python", "console"), "manual/test_entity_pages.py"
    ),
    "docs/build/entities/data.md": dict.fromkeys(
        ("python", "console"), "manual/test_entity_pages.py"
    ),
    "docs/build/entities/other-systems.md": {"python": "manual/test_recipes.py"},
    "docs/build/entities/together.md": dict.fromkeys(
        ("python", "console", "sh", "sql"), "manual/test_together.py"
    ),
    "docs/build/entities/web.md": dict.fromkeys(
        ("python", "console", "sh"), "manual/test_web_page.py"
    ),
    "docs/on-call/recovery.md": {"bash": "parti_operator/test_restore.py"},
    "docs/on-call/repairs.md": {"console": "manual/test_entity_pages.py"},
    "docs/build/entities/versions.md": dict.fromkeys(
        ("python", "console"), "manual/test_entity_pages.py"
    ),
    "docs/sdk-authors/host-protocol.md": dict.fromkeys(
        ("python", "console", "json"), "parti_host/test_pages.py"
    ),
    "docs/build/entities/recipes.md": dict.fromkeys(
        ("python", "console"), "manual/test_recipes.py"
    ),
    "docs/build/entities/query-tables.md": {"sql": "manual/test_recipes.py"},
    "examples/shop/README.md": {"console": "manual/test_recipes.py"},
    "examples/metering/README.md": {"console": "examples/test_metering.py"},
    "examples/tickets/README.md": {"console": "examples/test_tickets.py"},
    "docs/build/fencing.md": {
        "sql": _HERE,
        "python": _HERE,
        "postgresql": "parti/entities/test_frozen.py",
    },
    "docs/build/from-a-deployment.md": dict.fromkeys(
        ("yaml", "console"), "kube/scenarios/test_from_deployment.py"
    ),
    "docs/build/from-arloliu-parti.md": {"console": "feeds/test_pages.py"},
    "docs/build/gateway/index.md": {
        "yaml": "examples/docs/test_manifests.py",
        **dict.fromkeys(("python", "console"), "process/gateway/test_manual.py"),
    },
    "docs/reference/gateway.md": {"yaml": "examples/docs/test_manifests.py"},
    "docs/build/gateway/grpc.md": dict.fromkeys(("python", "console"), "examples/test_quota.py"),
    "docs/start/getting-started.md": {
        "python": _HERE,
        "console": _HERE,
        "sh": "repo/test_packaging.py",
    },
    "docs/build/http.md": {
        "go": "process/http_workers/test_hello.py",
        "console": "process/http_workers/test_hello.py",
    },
    "docs/build/computing.md": {
        "python": "manual/test_computing_page.py",
        "console": "examples/embeddings/test_real_model.py",
    },
    "docs/build/model-per-key.md": {
        "python": "manual/test_computing_page.py",
        "console": "examples/embeddings/test_real_model.py",
    },
    "docs/build/cpu-bound.md": {"python": "manual/test_computing_page.py"},
    "examples/embeddings/README.md": {"console": "examples/embeddings/test_real_model.py"},
    "examples/search/README.md": {"console": "examples/test_search.py"},
    "docs/build/errors.md": dict.fromkeys(
        ("python", "ts", "go"), "manual/errors_page/test_recipes.py"
    )
    | {"sh": "traced/test_own_queries.py"},
    "docs/build/items.md": {"python": "parti/test_items.py"},
    "docs/build/jetstream.md": dict.fromkeys(("python", "go"), "consumers/test_consume.py"),
    "docs/build/static.md": dict.fromkeys(("python", "go"), "consumers/test_static.py"),
    "docs/build/entities/node.md": {"ts": "sdks/test_node_libraries.py"},
    "docs/build/java.md": dict.fromkeys(("java", "console"), "examples/test_java.py"),
    "examples/java/README.md": dict.fromkeys(("java", "console"), "examples/test_java.py"),
    "examples/rust/README.md": {"console": "examples/test_rust.py"},
    "docs/run/kubernetes.md": {
        "console": "kube/scenarios/test_manual.py",
        "yaml": "kube/test_kustomize.py",
    },
    "docs/build/store.md": {"python": _HERE, "console": _HERE},
    "docs/run/maintenance.md": {"sh": "kube/scenarios/test_watch_nodes.py"},
    "docs/run/platforms.md": {"yaml": "manual/test_platforms_page.py"},
    "docs/run/moves.md": {"python": "parti/test_warm.py"},
    "docs/sdk-authors/protocol.md": {"sh": "manual/test_protocol_page.py"},
    "docs/internals/releasing.md": {"sh": "kube/rehearsal/fork.py"},
    "docs/runbooks.md": {"sh": _HERE},
    "docs/build/workers.md": {"python": _HERE, "console": _HERE},
    "docs/run/tls.md": {"bash": "parti_cli/test_tls.py"},
    "docs/run/senders.md": {"yaml": "parti_operator/injection/test_review.py"},
    "docs/run/unhealthy-pods.md": {"python": "parti/_serving/test_health_checks.py"},
    "docs/run/split.md": {"python": "parti/test_split.py"},
    "docs/build/streaming.md": dict.fromkeys(
        ("python", "console"), "process/features/test_streaming.py"
    ),
    "docs/build/feeds.md": {
        "python": "feeds/test_pages.py",
        "sql": "feeds/test_pages.py",
        "console": "feeds/test_pages.py",
    },
    "docs/reference/feeds.md": {"python": "feeds/test_pages.py"},
    "docs/run/tracing.md": {"python": "process/watching/test_traces.py"},
    "docs/start/deploy.md": dict.fromkeys(
        ("python", "dockerfile", "yaml", "console"), _TO_PRODUCTION
    ),
    "docs/start/production.md": dict.fromkeys(("yaml", "console"), _TO_PRODUCTION),
    "docs/run/autoscaling.md": {
        "yaml": "manual/test_autoscaling_page.py",
        "console": "kube/scenarios/test_autoscaling.py",
    },
    "docs/run/backups.md": {"console": _TO_PRODUCTION},
    "examples/docs/README.md": {"sh": "examples/docs/test_browser.py"},
    "sdk/go-worker/README.md": dict.fromkeys(("go", "sh"), "sdks/test_go_worker_readme.py"),
    "sdk/go/README.md": {"go": "sdks/test_go_readme.py", "sh": "sdks/test_go_readme.py"},
    "sdk/typescript/README.md": dict.fromkeys(("ts", "sh", "json"), "sdks/test_npm_package.py"),
}


def unchecked(text: str, run: dict[str, str]) -> Iterator[str]:
    """Yield the faults of a page's blocks, given the languages whose blocks tests run."""
    for language, code in fenced(text):
        if language in run or (language == "text" and "──" in code):  # a drawing is no code
            continue
        found = list(_compared(language, code))
        yield from filter(None, found or [f"nothing runs or compares: {code[:60]}"])
    for line in commands_in_prose(text):
        found = list(comparisons(line)) or ["" if is_parsed(line) else "nothing runs or compares"]
        # Prose may name a command without its arguments.
        yield from (f"{why}: {line}" for why in found if why not in {"", INCOMPLETE})


def _compared(language: str, code: str) -> Iterator[str]:
    if language in SHELLS:
        for line in command_lines(language, code):
            yield from list(comparisons(line)) or [f"nothing runs or compares: {line}"]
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


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_every_block_and_command_is_run_or_compared(page: Path) -> None:
    assert list(unchecked(written(page), RUN.get(name_of(page), {}))) == []


def test_the_tests_that_run_blocks_name_their_pages() -> None:
    for page, languages in RUN.items():
        assert ROOT / page in PAGES
        for test in languages.values():
            assert Path(page).name in (ROOT / "tests" / test).read_text(), (page, test)


def test_every_page_of_the_repository_is_checked() -> None:
    tracked = subprocess.check_output(["git", "ls-files", "*.md"], cwd=ROOT, text=True, timeout=60)
    assert set(tracked.splitlines()) <= set(map(name_of, PAGES))


@pytest.mark.parametrize("command", ["git gc", "make cake", "parti members | sort", "A=1 go vet"])
def test_a_bad_command_in_the_prose_is_noticed(command: str) -> None:
    assert len(list(unchecked(f"Run `{command}`.", {}))) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("language", "code", "complaint"),
    [
        ("python", "print(1)", "nothing runs"),
        ("", "make demo", "nothing runs"),
        ("sh", "ls", "nothing runs"),
        ("sh", "pip install '.[sidecars]'", "no extra"),
        ("console", "$ parti members\nm1", "nothing compares the output"),
        ("console", "$ parti explode 3", "no command explode"),
        ("sh", "parti members --colour", "No such option"),
        ("sh", "parti --addr 127.0.0.1:5102 members", "no command --addr"),
        ("sh", "parti dev run -- parti explode", "no command explode"),
        ("sh", "parti dev resurrect m1", "no command resurrect"),
        ("sh", "parti-sidecar --colour red", "--colour"),
        ("sh", "kubectl parti explode orders", "no command explode"),
        ("sh", "kubectl exec orders-0 -- parti explode", "no command explode"),
        ("sh", "kubectl apply -f manifests/gone.yaml", "no file"),
        ("sh", "kubectl annotate ptc a parti.dev/force=1", "no annotation"),
        ("sh", "helm install a charts/parti --set rolls.min=1 --set rolls.max=1", "no value"),
        ("sh", "docker build --target cake .", "no stage"),
        ("sh", "python -m tests.gone", "no module"),
        ("sh", "python -m tests.chaos --hours 1", "no option --hours"),
        ("sh", "parti dev up --worker 'python -m examples.gone'", "no module"),
        ("sh", "make demo\nls", "nothing runs"),
        ("sh", "make demo && ls", "nothing runs"),
        ("sh", "parti drain", INCOMPLETE),
        ("sh", "PARTI_SEDE=1 make demo", "no variable"),
        ("sh", "docker build --build-arg FAST=1 .", "no build argument"),
        ("sh", "kubectl get particlustr orders", "no resource"),
        ("sh", "kubectl delete pod orders-3", "no pod"),
        ("sh", "kubectl create secret generic cart-db", "no Secret"),
        ("sh", "kubectl create secret generic cart-database --from-literal=uri=a", "no key"),
        ("sh", "kubectl port-forward service/cart 8080", "no port"),
        ("sh", "kubectl logs orders-0 | grep 'all is lost'", "no log line"),
        ("sh", """parti send --key a '{"call": "Site.close"}'""", "no call"),
        ("sh", "sleep 5", "no time"),
        ("sh", "rm twin.db*", "no database"),
        ("yaml", "spec: {replica: 3}", "no field"),
        ("yaml", "spec: {voters: 2}", "not one of"),
    ],
)
def test_a_bad_block_is_noticed(language: str, code: str, complaint: str) -> None:
    [found] = unchecked(f"```{language}\n{code}\n```\n", {})
    assert complaint in found
