"""Settings: precedence of sources, validation errors, and printing and reloading."""

from dataclasses import fields, replace
from itertools import combinations
from pathlib import Path

import pytest

from parti_common.formats.gateway_routes import GatewayProtocol
from parti_shard.limits import LeaseTimes, RouterLimits
from parti_sidecar.config.rules import RULES, contradictions
from parti_sidecar.config.settings import SETTINGS, Mode, Role, SidecarConfig, shown
from parti_sidecar.config.sources import (
    CONFIG_PATH_VARIABLE,
    ConfigError,
    dump_config,
    load_config,
    parse_arguments,
)

DATA = ("--data-dir", "data")
PAIRS = list(combinations(("app_address", "peer_address", "admin_address", "http_address"), 2))


def load(*argv: str, **environ: str) -> SidecarConfig:
    return load_config(parse_arguments(argv, "0"), environ)


def problems(*argv: str, **environ: str) -> list[str]:
    with pytest.raises(ConfigError) as caught:
        load(*argv, **environ)
    return list(caught.value.problems)


def as_flags(name: str) -> tuple[str, str]:
    return f"--{name.replace('_', '-')}", "127.0.0.1:9"


def test_only_the_data_directory_must_be_given() -> None:
    config = load(*DATA)
    assert config == SidecarConfig(data_dir=Path("data"))
    assert config.name
    assert config.advertise_address == config.peer_address == "127.0.0.1:5101"
    assert problems() == ["data_dir is required (--data-dir or PARTI_DATA_DIR)"]


def test_defaults_match_the_limits_of_the_pure_packages() -> None:
    config = load(*DATA)
    assert config.lease_ttl_ms == LeaseTimes().ttl_ms
    assert config.router_limits == RouterLimits()


def test_limits_follow_the_settings() -> None:
    config = load(*DATA, "--lease-ttl-ms", "3000", "--handover-ms", "700")
    assert config.lease_ttl_ms == 3000
    assert config.given == {"data_dir", "lease_ttl_ms", "handover_ms"}
    assert config.router_limits.handover_ms == 700
    assert (config.heartbeat_ticks, config.election_ticks) == (2, 10)


def test_flags_override_variables_and_variables_override_the_file(tmp_path: Path) -> None:
    path = tmp_path / "parti.yaml"
    path.write_text("data_dir: file\nname: file\nzone: file\ncapacity: 7\n")
    config = load("--config", str(path), "--name", "flag", PARTI_NAME="env", PARTI_ZONE="env")
    assert (config.name, config.zone, config.capacity) == ("flag", "env", 7)
    assert config.data_dir == Path("file")


def test_the_file_may_be_named_by_a_variable_and_the_flag_wins(tmp_path: Path) -> None:
    one, other = tmp_path / "one.yaml", tmp_path / "other.yaml"
    one.write_text("data_dir: one\n")
    other.write_text("data_dir: other\n")
    assert load(**{CONFIG_PATH_VARIABLE: str(one)}).data_dir == Path("one")
    config = load("--config", str(other), **{CONFIG_PATH_VARIABLE: str(one)})
    assert config.data_dir == Path("other")


def test_an_empty_variable_counts_as_not_set() -> None:
    assert load(*DATA, PARTI_LEASE_TTL_MS="").lease_ttl_ms == 2000


def test_unknown_parti_variables_are_ignored() -> None:
    assert load(*DATA, PARTI_SERVICE_HOST="10.0.0.1", PARTI_ADDRESS="x").data_dir == Path("data")


def test_each_setting_has_three_names_and_help() -> None:
    flags = {each.flag for each in SETTINGS}
    variables = {each.env_name for each in SETTINGS}
    assert (
        len(flags) == len(variables) == len(SETTINGS) == len(fields(SidecarConfig)) - 1
    )  # `given`
    assert all(each.help_text for each in SETTINGS)


def test_printed_settings_load_to_the_same_config(tmp_path: Path) -> None:
    config = load(
        *DATA,
        *("--join", "parti-0.parti:5101,[::1]:7", "--role", "router", "--name", "7"),
        *("--mode", "available", "--available-for-ms", "5000", "--peer-address", "[::1]:0"),
    )
    path = tmp_path / "printed.yaml"
    path.write_text(dump_config(config))
    assert load("--config", str(path)) == config
    assert config.join == ("parti-0.parti:5101", "[::1]:7")
    assert (config.role, config.mode, config.name) == (Role.ROUTER, Mode.AVAILABLE, "7")


def test_choices_are_case_insensitive() -> None:
    config = load(*DATA, "--mode", "Available", "--available-for-ms", "5", PARTI_ROLE="ROUTER")
    assert (config.role, config.mode) == (Role.ROUTER, Mode.AVAILABLE)


def test_every_setting_is_printed() -> None:
    assert list(shown(load(*DATA))) == [row.name for row in SETTINGS]


@pytest.mark.parametrize(("flag", "expected"), [("--bootstrap", True), ("--no-bootstrap", False)])
def test_a_boolean_setting_has_a_flag_and_a_negated_flag(flag: str, expected: bool) -> None:  # noqa: FBT001
    assert load(*DATA, flag, PARTI_BOOTSTRAP=str(not expected)).bootstrap is expected


UNREADABLE = [
    (("--lease-ttl-ms", "soon"), "lease_ttl_ms must be a whole number, not 'soon'"),
    (("--lease-ttl-ms", "5"), "lease_ttl_ms must be 200 to 3600000, not 5"),
    (("--capacity", "1001"), "capacity must be 1 to 1000, not 1001"),
    (("--partitions", "0"), "partitions must be 1 to 65536, not 0"),
    (("--role", "king"), "role must be worker or router or sender, not 'king'"),
    (("--name", "a b"), "name must be printable without spaces, not 'a b'"),
    (("--name", "a" * 254), "name must have at most 253 bytes, not 254"),
    (("--zone", "ü" * 127), "zone must have at most 253 bytes, not 254"),
    (
        ("--advertise-address", "a" * 253 + ":51"),
        "advertise_address must have at most 255 bytes, not 256",
    ),
    (("--data-dir", "x\0y"), "data_dir must be a path, not 'x\\x00y'"),
    (
        ("--peer-address", "127.0.0.1:65536"),
        "peer_address must have a port of 0 to 65535, not '127.0.0.1:65536'",
    ),
    (
        ("--peer-address", "127.0.0.1:005101"),
        "peer_address must have a port of 0 to 65535, not '127.0.0.1:005101'",
    ),
    (
        ("--peer-address", "127.0.0.1:-1"),
        "peer_address must have a port of 0 to 65535, not '127.0.0.1:-1'",
    ),
    (
        ("--peer-address", "localhost:5101"),
        "peer_address must be a literal IP address and a port, not 'localhost:5101'",
    ),
    (
        ("--peer-address", "::1:5101"),
        "peer_address must be host:port with IPv6 in brackets, not '::1:5101'",
    ),
    (("--peer-address", "5101"), "peer_address must be host:port, not '5101'"),
    (("--join", "a:1,b"), "join must be host:port, not 'b'"),
    (("--join", "http://a:1"), "join must be host:port, not 'http://a:1'"),
    (
        ("--app-socket", "/" + "s" * 99),
        "app_socket must have at most 99 bytes (limit of unix sockets), not 100",
    ),
]


@pytest.mark.parametrize(("flags", "message"), UNREADABLE, ids=lambda each: str(each)[:40])
def test_an_invalid_value_is_reported_with_its_source(flags: tuple[str, str], message: str) -> None:
    assert problems(*DATA, *flags) == [f"{message} (from {flags[0]})"]


def test_the_longest_socket_path_is_accepted() -> None:
    assert load(*DATA, "--app-socket", "s" * 99).app_socket == "s" * 99


GATEWAY = {
    "gateway_routes": '[{"path":"/docs/{key}"}]',
    "gateway_server_url": "http://localhost:80",
}
CONTRADICTIONS: list[tuple[dict[str, object], str]] = [
    ({"worker_prepares": True}, "worker_prepares needs worker_partitions_path"),
    (
        {"unhealthy_failover_ms": 4},
        (
            "unhealthy_failover_ms (4) must be 0 or at least 3000, so that all members notice a "
            "common outage first"
        ),
    ),
    (
        {"worker_url": "127.0.0.1:8080", "role": Role.ROUTER},
        "worker_url needs role worker: a router owns no partitions",
    ),
    (
        {"data_dir": Path("/d"), "app_socket": "/d/app.sock"},
        "app_socket (/d/app.sock) must not be inside data_dir, which holds the member's state",
    ),
    (
        {"peer_address": "127.0.0.1:5100"},
        "app_address (127.0.0.1:5100) and peer_address (127.0.0.1:5100) would use the same port",
    ),
    (
        {"admin_address": "0.0.0.0:5103", "plaintext": True},
        "admin_address (0.0.0.0:5103) and http_address (127.0.0.1:5103) would use the same port",
    ),
    (
        {"app_address": "10.0.0.1:5100"},
        "app_address (10.0.0.1:5100) must be a loopback address: it has no access check",
    ),
    (
        {"peer_address": "[::]:5101", "plaintext": True},
        (
            "advertise_address ([::]:5101) must not be a wildcard: other members cannot dial it; "
            "set it when peer_address is a wildcard"
        ),
    ),
    (
        {"bootstrap": True, "join": ("a:1",)},
        "bootstrap and join exclude each other: set only one of them",
    ),
    (
        {"admin_address": "10.0.0.1:5102"},
        (
            "admin_address (10.0.0.1:5102) would admit any host without a certificate: set "
            "tls_dir, or set plaintext if only trusted hosts reach this machine"
        ),
    ),
    ({"available_for_ms": 1}, "available_for_ms (1) needs mode available"),
    ({"mode": Mode.AVAILABLE}, "mode available needs available_for_ms above 0"),
    (
        {"role": Role.SENDER},
        "role sender needs join: a non-voting member cannot bootstrap a cluster",
    ),
    (
        {"role": Role.SENDER, "join": ("a:1",), "name": "x" * 247},
        "name must have at most 246 bytes with role sender",
    ),
    ({"voters_max": 4}, "voters_max (4) must be odd"),
    (
        {"tick_ms": 100, "lease_ttl_ms": 399},
        "tick_ms (100) must fit 4 times into lease_ttl_ms (399)",
    ),
    ({"heartbeat_ms": 120}, "heartbeat_ms (120) must be a multiple of tick_ms (50)"),
    ({"election_ms": 520}, "election_ms (520) must be a multiple of tick_ms (50)"),
    ({"election_ms": 250}, "heartbeat_ms (100) must fit 3 times into election_ms (250)"),
    ({"handover_ms": 20_000}, "handover_ms (20000) must be below drain_ms (20000)"),
    ({"drain_ms": 30_000}, "drain_ms (30000) must be below termination_grace_ms (30000)"),
    (
        {"parked_messages_max": 4_095},
        "parked_messages_per_partition (4096) must not exceed parked_messages_max (4095)",
    ),
    (
        {"parked_bytes_max": (16 << 20) - 1},
        "parked_bytes_per_partition (16777216) must not exceed parked_bytes_max (16777215)",
    ),
    (
        {"parked_bytes_per_partition": (1 << 20) - 1},
        "payload_bytes_max (1048576) must not exceed parked_bytes_per_partition (1048575)",
    ),
    ({"gateway_server_url": "http://localhost:80"}, "gateway_server_url needs gateway_routes"),
    (
        GATEWAY | {"gateway_server_url": ""},
        "gateway_routes needs gateway_server_url, or the role router or sender",
    ),
    (
        GATEWAY | {"role": Role.ROUTER},
        "gateway_server_url needs role worker: a router owns no partitions",
    ),
    (
        GATEWAY | {"worker_url": "http://localhost:80"},
        "gateway_routes and worker_url exclude each other: a member has one worker",
    ),
    (
        GATEWAY | {"gateway_save_ms": 5_000},
        "gateway_finish_ms (5000) plus gateway_save_ms (5000) must be below handover_ms (10000)",
    ),
    (
        GATEWAY | {"peer_address": "10.0.0.1:5101", "plaintext": True},
        (
            "gateway_link_address (127.0.0.1:5105) must have the host of peer_address "
            "(10.0.0.1:5101), or 0.0.0.0"
        ),
    ),
    (
        GATEWAY | {"gateway_evict_path": "/Docs/{key}"},
        (
            "gateway_evict_path: clients never reach /Docs/{key}, which hides the route "
            "/docs/{key}: give the hook a path of its own"
        ),
    ),
    (
        GATEWAY | {"gateway_protocol": GatewayProtocol.GRPC, "gateway_partitions_path": "/p"},
        "gateway_partitions_path is not available with gateway_protocol grpc",
    ),
]


@pytest.mark.parametrize(("changes", "message"), CONTRADICTIONS, ids=lambda each: str(each)[:40])
def test_a_contradiction_is_named(changes: dict[str, object], message: str) -> None:
    base = SidecarConfig(data_dir=Path("data"))
    assert contradictions(base) == []
    if "peer_address" in changes:
        changes = {"advertise_address": "", **changes}
    expected = [message]
    assert contradictions(replace(base, **changes)) == expected  # type: ignore[arg-type]


def test_every_rule_has_a_case(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.platform", "darwin")
    broken: set[int] = set()
    clashes: list[dict[str, object]] = [dict.fromkeys(pair, "127.0.0.1:9") for pair in PAIRS]
    for changes in [*clashes, {"tls_dir": "tls"}, *(changes for changes, _ in CONTRADICTIONS)]:
        given = {"data_dir": Path("data"), **changes}
        config = SidecarConfig(**given)  # type: ignore[arg-type]
        broken |= {i for i, rule in enumerate(RULES) if rule.check(config) is not None}
    assert broken == set(range(len(RULES)))


@pytest.mark.parametrize(("first", "second"), PAIRS)
def test_no_two_apis_share_a_port(first: str, second: str) -> None:
    assert problems(*DATA, *as_flags(first), *as_flags(second)) == [
        f"{first} (127.0.0.1:9) and {second} (127.0.0.1:9) would use the same port"
    ]


def test_a_long_handover_raises_the_initial_move_deadline() -> None:
    assert load(*DATA, "--handover-ms", "15000").move_deadline_ms == 20_000


def test_ports_chosen_by_the_system_do_not_collide() -> None:
    names = ("app_address", "peer_address", "admin_address", "http_address")
    config = replace(
        SidecarConfig(data_dir=Path("data")),
        **dict.fromkeys(names, "127.0.0.1:0"),  # type: ignore[arg-type]
    )
    assert contradictions(config) == []


@pytest.mark.parametrize("line", ["peer_server: builtin", "peer_stream_address: '[::]:5104'"])
def test_a_removed_key_is_rejected(line, tmp_path):
    file = tmp_path / "settings.yaml"
    file.write_text(f"{line}\n")
    [problem] = problems(*DATA, "--config", str(file))
    assert f"{line.partition(':')[0]} is not a setting" in problem
    assert "remove it" in problem


def test_the_chosen_port_is_advertised() -> None:
    config = load(*DATA, "--peer-address", "[::1]:0")
    assert config.advertised("[::1]:4711") == "[::1]:4711"
    named = load(
        *DATA, "--plaintext", "--peer-address", "0.0.0.0:0", "--advertise-address", "pod-0.parti:0"
    )
    assert named.advertised("0.0.0.0:4711") == "pod-0.parti:4711"
    fixed = load(*DATA, "--advertise-address", "pod-0.parti:9")
    assert fixed.advertised("127.0.0.1:5101") == "pod-0.parti:9"


def test_all_problems_are_reported_at_once(tmp_path: Path) -> None:
    path = tmp_path / "parti.yaml"
    path.write_text("lease_tll_ms: 5\nzone: [a]\n")
    found = problems("--config", str(path), "--voters-max", "2", PARTI_CAPACITY="many")
    otherwise = f"Otherwise remove it (from {path})"
    assert found == [
        f"lease_tll_ms is not a setting; did you mean lease_ttl_ms? {otherwise}",
        "data_dir is required (--data-dir or PARTI_DATA_DIR)",
        f"zone must be text, not ['a'] (from {path})",
        "capacity must be a whole number, not 'many' (from PARTI_CAPACITY)",
        "voters_max (2) must be odd",
    ]


def test_rules_skip_values_that_failed_to_parse() -> None:
    slow = ("--tick-ms", "1000", "--heartbeat-ms", "1000", "--election-ms", "3000")
    assert problems(*DATA, "--lease-ttl-ms", "x", *slow) == [
        "lease_ttl_ms must be a whole number, not 'x' (from --lease-ttl-ms)"
    ]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("a: [", "is not YAML"),
        ("- a\n", "must hold settings as `name: value`"),
        ("\xff\xfe", "is not a setting"),
    ],
)
def test_a_file_without_a_settings_mapping_is_refused(
    tmp_path: Path, content: str, message: str
) -> None:
    path = tmp_path / "parti.yaml"
    path.write_text(f"{content}: 1" if content == "\xff\xfe" else content)
    assert any(message in each for each in problems(*DATA, "--config", str(path)))


def test_a_file_that_is_not_text_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "parti.yaml"
    path.write_bytes(b"name: \xff\n")
    assert "is not YAML" in problems(*DATA, "--config", str(path))[0]


def test_a_missing_file_is_named(tmp_path: Path) -> None:
    path = tmp_path / "none.yaml"
    assert problems(*DATA, "--config", str(path)) == [
        f"cannot read {path}: No such file or directory"
    ]


def test_an_empty_file_is_fine(tmp_path: Path) -> None:
    path = tmp_path / "parti.yaml"
    path.write_text("# nothing\n")
    assert load(*DATA, "--config", str(path)).data_dir == Path("data")


def test_unknown_and_shortened_flags_are_refused() -> None:
    assert problems(*DATA, "--lease", "5") == ["unrecognized arguments: --lease 5"]


def test_help_shows_settings_and_exit_codes(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as left:
        parse_arguments(["--help"], "0")
    assert left.value.code == 0
    text = capsys.readouterr().out
    assert all(row.flag in text for row in SETTINGS)
    assert "Exit codes" in text


def test_join_accepts_a_yaml_list(tmp_path: Path) -> None:
    path = tmp_path / "parti.yaml"
    path.write_text("data_dir: d\njoin: [a:1, 'b:2']\nbootstrap: no\n")
    assert load("--config", str(path)).join == ("a:1", "b:2")
