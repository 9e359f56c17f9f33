"""Flags override variables, which override defaults; an invalid setting gives one error line."""

import pytest

from parti_common.logs import LogFormat, LogLevel
from parti_operator.process.config import ConfigError, load_config


def test_the_operator_watches_its_own_namespace_by_default() -> None:
    config = load_config([], {"PARTI_OPERATOR_NAMESPACE": "parti-system"})
    assert config.namespaces == ("parti-system",)
    assert (config.http_host, config.http_port) == ("127.0.0.1", 8080)
    assert config.resync_ms == 600_000
    assert config.sidecar_image.startswith("ghcr.io/parti-dev/parti-sidecar:")


def test_all_namespaces() -> None:
    config = load_config([], {"PARTI_OPERATOR_ALL_NAMESPACES": "true"})
    assert config.namespaces == ()


def test_flags_win_over_variables_and_empty_variables_count_as_not_given() -> None:
    environ = {
        "PARTI_OPERATOR_NAMESPACES": "a, b,a",
        "PARTI_OPERATOR_LOG_LEVEL": "",
        "PARTI_OPERATOR_LOG_FORMAT": "human",
        "PARTI_OPERATOR_CONCURRENCY": "4",
    }
    config = load_config(["--concurrency", "8", "--http-address", "[::]:9000"], environ)
    assert config.namespaces == ("a", "b")
    assert config.concurrency == 8
    assert (config.http_host, config.http_port) == ("::", 9000)
    assert (config.log_format, config.log_level) == (LogFormat.HUMAN, LogLevel.INFO)


@pytest.mark.parametrize(
    ("argv", "words"),
    [
        (["--namespaces", "UPPER"], "--namespaces: .*'UPPER'"),
        (["--namespaces", "a", "--all-namespaces", "true"], "cannot be listed"),
        (["--all-namespaces", "perhaps"], "--all-namespaces: must be true or false"),
        (["--concurrency", "0"], "--concurrency: must be 1 to 256"),
        (["--resync-seconds", "many"], "--resync-seconds: .*'many'"),
        (["--http-address", "8080"], "--http-address: must"),
        (["--http-address", "localhost:8080"], "--http-address: must"),
        (["--http-address", "[::]:8080²"], "--http-address: must"),
        (["--http-address", "[::]:99999"], "--http-address: must"),
        (["--log-level", "loud"], "--log-level: must be debug or info"),
        (["--lease-name", "Not a name"], "--lease-name"),
        (["--pod-monitor-labels", "release=prometheus"], "must be a JSON object of strings"),
        (["--pod-monitor-labels", '{"a": 1}'], "must be a JSON object of strings"),
        (["--nonsense"], "unrecognized arguments"),
    ],
)
def test_the_error_names_the_invalid_setting(argv: list[str], words: str) -> None:
    with pytest.raises(ConfigError, match=words):
        load_config(argv, {})


def test_the_error_names_an_invalid_variable() -> None:
    with pytest.raises(ConfigError, match="PARTI_OPERATOR_ROLLS_MAX: must be 0 to 10000, not -1"):
        load_config([], {"PARTI_OPERATOR_ROLLS_MAX": "-1"})


def test_an_empty_flag_overrides_its_variable() -> None:
    config = load_config(["--namespaces", ""], {"PARTI_OPERATOR_NAMESPACES": "a b;c"})
    assert config.namespaces == ("default",)


def test_settings_tolerate_units_case_and_whitespace() -> None:
    environ = {
        "PARTI_OPERATOR_RESYNC_SECONDS": "10 min",
        "PARTI_OPERATOR_LOG_LEVEL": "Warning\r",
        "PARTI_OPERATOR_ALL_NAMESPACES": " On ",
    }
    config = load_config(["--concurrency", "8"], environ)
    assert (config.resync_ms, config.concurrency, config.namespaces) == (600_000, 8, ())
    assert config.log_level is LogLevel.WARNING
    with pytest.raises(ConfigError, match="not '1,000'"):
        load_config(["--resync-seconds", "1,000"], {})
    with pytest.raises(ConfigError, match="--sidecar-image: has quotes"):
        load_config(["--sidecar-image", '"a/b:1"'], {})


def test_help_names_every_variable(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as left:
        load_config(["--help"], {})
    assert left.value.code == 0
    shown = capsys.readouterr().out
    for name in ("NAMESPACES", "ALL_NAMESPACES", "LEASE_NAME", "SIDECAR_IMAGE", "RESYNC_SECONDS"):
        assert f"PARTI_OPERATOR_{name}" in shown
