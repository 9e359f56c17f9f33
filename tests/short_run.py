"""The pytest plugin that chooses the tests of `.ci/run`. `.ci/full` runs the others.

It omits each group below, unless one of the group's folders has changed since `BASE`. It always
runs `CORE`, and the tests that detect a mutant of a changed file. Of a slow random test, it runs
every third seed. `python -m tests.short_run` installs the programs of the chosen tests.
"""

import subprocess
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import pytest

from tests.mutants.table import MUTANTS
from tests.programs import PROGRAMS, install
from tests.released.programs import missing_history
from tests.support.layout import ROOT

# Changes count from this commit. Advance it when they make the run too long. Any chosen test that
# has not passed by then is left to `.ci/full`.
BASE: Final = "91157e5032f8f7805368c7e9695e5961c22cdf17"


@dataclass(frozen=True, slots=True)
class Group:
    """Tests that changes outside `folders` rarely break."""

    tests: tuple[str, ...]  # the beginnings of their ids, below tests/
    folders: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()  # builds that no other test of a short run needs
    ignored: tuple[str, ...] = ()  # parts of `folders` that the tests do not use
    is_whole: bool = False  # whether it also has tests that need no external program

    def is_affected_by(self, path: str) -> bool:
        return path.startswith(self.folders) and not path.startswith(self.ignored)


_HELLO: Final = "process/http_workers/test_hello.py::test_the_hello_example_counts_visits"
_SCENARIOS: Final = ("manual", "applications", "operating", "encryption", "operator_away", "faults")
_RAFT: Final = ("sidecar/parti_raft/", "tests/parti_raft/")
_SHARD: Final = (*_RAFT, "sidecar/parti_kv/", "sidecar/parti_shard/", "tests/parti_shard/")
_SDK: Final = "sdk/python/parti/"
_SHARED: Final = ("common/", "proto/", "requirements/", "tests/support/")
_SIDECAR: Final = ("sidecar/", *_SHARED)
_ENTITIES: Final = (_SDK, "host/", *_SHARED)


def _whole(tests: Sequence[str], *folders: str, ignored: tuple[str, ...] = ()) -> Group:
    """Return a group of whole folders of tests, which a change of their own also starts."""
    own = (f"tests/{test}" for test in tests)
    return Group(tuple(tests), (*own, *folders), ignored=ignored, is_whole=True)


GROUPS: Final = {
    "Raft": _whole(("parti_raft/", "conformance/", "lincheck/"), *_RAFT),
    "ownership, routing and the store": _whole(("parti_shard/", "parti_kv/"), *_SHARD),
    "the operator's plans and the chart": _whole(
        ("parti_operator/", "charts/"), "operator/", "charts/", "common/parti_common/kube/"
    ),
    "the gateway": _whole(
        ("parti_gateway/", "parti_http2/", "process/gateway/"),
        *(f"sidecar/parti_{x}/" for x in ("gateway", "http2", "http1_client", "sidecar/gateway")),
    ),
    "feeds and consumers": _whole(
        ("feeds/", "consumers/"), _SDK, "sdk/go-nats/", ignored=(f"{_SDK}entities/",)
    ),
    "the sidecar and the simulator": _whole(
        ("parti_sidecar/", "parti_server/", "parti_http1_client/", "sim/", "overload/", "leases/"),
        *_SIDECAR,
        _SDK,
        ignored=(f"{_SDK}entities/",),
    ),
    "the Python SDK, the host and stored data": _whole(
        ("parti/", "parti_host/", "released/", "traced/", "examples/"),
        *_ENTITIES,
        "examples/",
        *(f"sidecar/parti_{x}/" for x in ("kv", "shard/state_machine", "sidecar/storage")),
    ),
    "the other SDKs and the public names": _whole(
        ("sdks/", "surface/"), "sdk/", *_ENTITIES, "sidecar/parti_sidecar/", "cli/", "charts/"
    ),
    "the commands": _whole(("parti_cli/", "parti_common/"), "cli/", *_SHARED),
    "real processes": _whole(("process/",), *_SIDECAR, *_ENTITIES, "cli/"),
    "the manual": _whole(("manual/",), "docs/", "README.md", "examples/", "cli/", "sdk/"),
    "the tools and benchmarks": _whole(
        ("repo/", "mutants/", "bench/", "model/"),
        *("tools/", "pyproject.toml", "Makefile", "Dockerfile", ".github/", "tests/kube/testbed/"),
    ),
    "the live page in a browser": Group(
        (
            "process/watching/test_incidents.py",
            "process/watching/test_page.py",
            "process/watching/test_page_faults.py",
            "process/watching/test_page_incident.py",
            "process/watching/test_page_lookup.py",
            "process/watching/test_page_use.py",
            "process/watching/test_users_text.py",
            "process/features/test_entity_host.py",
        ),
        ("sidecar/parti_sidecar/http_api/live/",),
    ),
    "the site in a browser": Group(
        ("manual/test_site.py",), ("tools/build_site.py", "tools/site.yml", "docs/site.css")
    ),
    "the editor in a browser": Group(
        ("examples/docs/",), ("examples/docs/", "tests/examples/docs/"), ("example-docs",)
    ),
    "the agent in a browser": Group(("examples/test_agent.py",), ("examples/agent/",)),
    "a real model": Group(
        ("examples/embeddings/",),
        (
            "examples/embeddings/",
            "tests/examples/embeddings/",
            "docs/build/computing.md",
            "docs/build/model-per-key.md",
        ),
        ("example-embeddings",),
    ),
    "Java": Group(
        ("examples/test_java.py", f"{_HELLO}[java]"),
        ("examples/java/", "examples/http/java/"),
        ("example-java", "hello-java"),
    ),
    "Rust": Group((f"{_HELLO}[rust]",), ("examples/http/rust/",), ("hello-rust",)),
    "the worker in Rust": Group(("examples/test_rust.py",), ("examples/rust/",), ("example-rust",)),
    "tonic at the gateway": Group(
        ("process/gateway/test_tonic.py",),
        ("tests/support/programs/grpc_clients/rust/",),
        ("tonic-peer",),
    ),
    "object storage": Group(
        ("parti_cli/test_backup_buckets.py",),
        ("common/parti_common/backups/",),
        ("azurite", "weed"),
    ),
    "conformance to HTTP/2 and gRPC": Group(
        (
            "parti_sidecar/rpc/test_http2_conformance.py",
            "process/gateway/test_grpc.py",
            "process/limits/test_grpc_clients.py",
        ),
        (
            "sidecar/parti_http2/",
            "tests/support/programs/grpc_clients/",
            "tests/support/programs/interop_go/",
            "tests/support/programs/h2spec_go/",
        ),
        ("h2spec", "interop_go", "grpc-client-go", "grpc-client-js", "grpc-client-java"),
    ),
    "conformance to HTTP/1.1": Group(
        ("parti_gateway/test_beside_nginx.py",), ("sidecar/parti_gateway/http/",)
    ),
    "real servers that work after their streams": Group(
        ("parti_http1_client/test_real_servers.py",),
        (
            "sidecar/parti_http1_client/",
            "sidecar/parti_gateway/http/",
            "sidecar/parti_gateway/owner/",
        ),
        ("sanic",),
    ),
    "conformance to the OpenAPI document": Group(
        ("process/features/test_openapi.py",),
        ("sidecar/parti_sidecar/http_api/openapi.yaml",),
        ("schemathesis",),
    ),
    "trials of the benchmarks": Group(
        (
            "bench/soak/test_command.py",
            "bench/test_commands.py",
            "process/selftest/test_bench.py",
            "process/watching/test_cost.py",
        ),
        ("tests/bench/",),
        ("http-load",),
        ignored=("tests/bench/pekko/", "tests/bench/ray/"),
    ),
    "the Go module and the check of its API": Group(
        (
            "sdks/test_go_readme.py::test_the_built_module_can_be_served",
            "surface/test_go.py::test_a_changed_signature_is_noticed",
        ),
        ("tools/sdk_packages.py", "tests/surface/go_api/"),
    ),
    "further scenarios with real processes": Group(
        (
            "feeds/test_cluster.py::test_kills_freezes_and_a_lost_quorum",
            "feeds/test_nats.py::test_a_feed_survives_the_loss_of_each_of_three_servers",
            "process/features/test_conversion.py",
            "process/features/test_tls.py::test_a_released_cluster_enables",
            "process/limits/test_small_volume.py",
            "process/upgrades/test_cart.py",
            "process/upgrades/test_shops.py",
        )
    ),
    "further scenarios on Kubernetes": Group(
        ("kube/test_pushed_images.py", *(f"kube/scenarios/test_{name}.py" for name in _SCENARIOS))
    ),
}
# Real processes that crash, move partitions and use the store.
CORE: Final = (
    "tests/process/membership/test_crash.py",
    "tests/process/membership/test_graceful.py",
    "tests/process/partitions/test_moves.py",
    "tests/process/partitions/test_workers.py",
    "tests/process/features/test_kv.py",
    "tests/process/features/test_streaming.py",
    "tests/process/gateway/test_moves.py",
    "tests/process/limits/test_limits.py",  # `ci-plain` needs a test that compiled modules skip
)
# On compiled modules, only these quick tests run again after `make test`.
COMPILED_AGAIN: Final = (
    "tests/parti_raft/",
    "tests/parti_shard/",
    "tests/parti_kv/",
    "tests/parti_http2/",
    "tests/parti_gateway/",
    "tests/parti_server/",
    "tests/parti_common/",
    "tests/parti_sidecar/",
    "tests/parti/",
    "tests/parti_host/",
    "tests/sim/",
)
_EXTERNAL: Final = frozenset({"external", "kube"})
_NOT_IN_MAKE_TEST: Final = ("slow", "in_slow_file", "process", "external")
SEED_STEP: Final = 3
# The simulator's seeds are either few, or have once failed.
_ALL_SEEDS: Final = "tests/sim/test_sim.py"


def changed_files(commit: str = BASE) -> list[str]:
    """Return the files that differ from the commit, or all if the clone lacks it."""
    command = ["ls-files"] if missing_history(commit) else ["diff", "--name-only", commit, "--"]
    return subprocess.check_output(["git", *command], cwd=ROOT, text=True, timeout=60).splitlines()


def omitted(changed: Collection[str], *, whole: bool = False) -> tuple[str, ...]:
    """Return the beginnings of the ids of the tests that these changes do not need.

    With `whole`, those of the whole groups, and otherwise those of external tests.
    """
    return tuple(
        f"tests/{test}"
        for group in GROUPS.values()
        if group.is_whole == whole and not any(map(group.is_affected_by, changed))
        for test in group.tests
        if f"tests/{test}".partition("::")[0] not in changed
    )


def needed_programs(changed: Collection[str]) -> list[str]:
    """Return the programs that a short run uses after these changes."""
    tests = omitted(changed)
    unused = {
        name
        for group in GROUPS.values()
        if all(f"tests/{test}" in tests for test in group.tests)
        for name in group.programs
    }
    return [name for name in PROGRAMS if name not in unused]


def chosen(items: Iterable[pytest.Item], changed: Collection[str]) -> list[pytest.Item]:
    """Return the tests of a short run."""
    killers = {x for mutant in MUTANTS if mutant.path.as_posix() in changed for x in mutant.killers}
    prefixes, cases, kept = omitted(changed), Counter[str](), []
    folders = omitted(changed, whole=True)
    for item in items:
        function = item.nodeid.partition("[")[0]
        markers = {marker.name for marker in item.iter_markers()}
        is_kept = True
        if item.nodeid.startswith(CORE) and not markers & _EXTERNAL:
            is_kept = True
        elif item.nodeid.startswith((*folders, *(prefixes if markers & _EXTERNAL else ()))):
            is_kept = False
        elif "slow" in markers and _is_only_seeded(item) and not function.startswith(_ALL_SEEDS):
            is_kept = cases[function] % SEED_STEP == 0
            cases[function] += 1
        if is_kept or killers & {item.nodeid, function, function.partition("::")[0]}:
            kept.append(item)
    return kept


def _is_only_seeded(item: pytest.Item) -> bool:
    """Return whether a test's cases differ only by their seeds, so that none is special."""
    return hasattr(item, "callspec") and set(item.callspec.params) in ({"seed"}, {"seeds"})


def _is_run_compiled(item: pytest.Item) -> bool:
    is_new = any(map(item.get_closest_marker, _NOT_IN_MAKE_TEST))
    return is_new or item.nodeid.startswith(COMPILED_AGAIN)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    kept = chosen(items, changed_files())
    if config.pluginmanager.has_plugin("tests.compiled"):
        kept = [item for item in kept if _is_run_compiled(item)]
    config.hook.pytest_deselected(items=list(set(items) - set(kept)))
    items[:] = kept


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Let a step pass if the changes have chosen none of its tests."""
    if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        session.exitstatus = pytest.ExitCode.OK


if __name__ == "__main__":
    install(needed_programs(changed_files()))
