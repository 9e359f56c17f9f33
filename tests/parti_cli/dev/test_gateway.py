"""The option `--gateway` of `parti dev up`."""

import pytest
from click.testing import CliRunner

from parti_cli.dev.gateway import check_forgetting, gateway_flags, member_gateway_flags
from parti_cli.dev.launching import application_environment, planned_addresses
from parti_cli.dev.settings import sidecar_flags
from parti_cli.dev.state import ClusterState, MemberState
from parti_cli.main import root


@pytest.mark.parametrize(
    ("options", "named"),
    [
        (["--gateway", "/docs/{key}"], "needs a --worker"),
        (["--gateway", "/docs/{key}", "--worker", "true", "--http"], "--http"),
        (["--gateway", "/docs/{key}", "--worker", "true", "--entities"], "--entities"),
        (["--gateway", "/docs", "--worker", "true"], "/docs has no key"),
        (["--gateway", "/{key}", "--worker", "true"], "gateway_no_stale_state"),
        (["--gateway", "/{key}", "--worker", "true", "--set", "gateway_evict_path="], "stale"),
    ],
)
def test_a_wrong_use_starts_nothing(tmp_path, options, named):
    result = CliRunner().invoke(root, ["dev", "up", "--dir", str(tmp_path / "c"), *options])
    assert (result.exit_code, named in result.stderr) == (2, True), result.stderr
    assert not (tmp_path / "c").exists()


def test_a_member_has_fixed_ports_below_a_base_port_and_programs_find_its_gateway():
    state = ClusterState(4, gateway_flags(["/{key}"]), ["server"], base_port=7000)
    member = MemberState("m2", [], planned_addresses(7000, 2, gateway=True), worker_port=7014)
    assert member_gateway_flags(state, member)[1::2] == [
        "127.0.0.1:7016",
        "127.0.0.1:7015",
        "http://localhost:7014",
    ]
    assert application_environment(member)["PARTI_GATEWAY_URL"] == "http://127.0.0.1:7016"


@pytest.mark.parametrize(
    "setting",
    [
        "gateway_evict_path=/cache/{key}",
        "gateway_partitions_path=/partitions",
        "gateway_no_stale_state=true",
        "gateway_no_stale_state",
        "config=sidecar.yaml",
    ],
)
def test_each_way_to_forget_is_accepted(setting):
    assert check_forgetting(["/{key}"], sidecar_flags([setting])) is None
