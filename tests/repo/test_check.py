"""`make check` chooses the tests that belong to the changed files."""

import pytest

from tools import check

TESTS = {
    "tests/parti_shard/leases/test_lease.py": "",
    "tests/parti_shard/test_guards.py": "from parti_shard.leases.lease import LeaseKeeper\n",
    "tests/parti_shard/test_keys.py": "from parti_shard import ids, keys\n",
    "tests/parti/entities/test_calls.py": "from tests.parti.entities.kinds import Log\n",
    "tests/parti/test_client.py": "from parti_shard.leases.lease_times import TTL\n",
    "tests/kube/test_crd.py": "from parti_shard.leases.lease import LeaseKeeper\n",
}


@pytest.mark.parametrize(
    ("changed", "names"),
    [
        ("sidecar/parti_shard/leases/lease.py", {"lease", "guards"}),
        ("sidecar/parti_shard/keys.py", {"guards", "keys"}),
        ("sdk/python/parti/entities/_runtime/turns.py", {"calls"}),
        ("tests/parti/entities/kinds.py", {"calls"}),
        ("tests/parti/test_client.py", {"client"}),
        ("docs/build/store.md", {"blocks", "text"}),
        ("LICENSE", set()),
    ],
)
def test_a_change_selects_the_mirroring_and_the_importing_tests(changed, names):
    chosen = check.tests_of([changed], TESTS)
    assert {path.rpartition("test_")[2].removesuffix(".py") for path in chosen} == names


def test_the_tests_for_other_files_exist():
    chosen = check.tests_of(["a.md", "charts/a", "a.proto", "a.pml"], {})
    assert len(chosen) >= 4
    assert [path for path in chosen if not (check.ROOT / path).is_file()] == []
