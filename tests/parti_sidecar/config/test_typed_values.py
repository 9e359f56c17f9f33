"""Settings keep their literal text in UTF-8 and UTF-16, or fail with the cause."""

import codecs
from pathlib import Path

import pytest

from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.config.sources import ConfigError, dump_config, load_config, parse_arguments

TEXT = "data_dir: d\nname: m1  # of the first rack\njoin:\n  - a:1\n  - b:2\ndrain_ms: 15000\n"


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return tmp_path


def load(content: str | bytes = "", *argv: str, **environ: str) -> SidecarConfig:
    path = Path("parti.yaml")
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    arguments = ("--data-dir", "d", "--config", str(path), *argv)
    if "data_dir" in str(content) or "PARTI_DATA_DIR" in environ:
        arguments = arguments[2:]
    return load_config(parse_arguments(arguments, "0"), environ)


def refused(content: str | bytes = "", *argv: str, **environ: str) -> str:
    with pytest.raises(ConfigError) as caught:
        load(content, *argv, **environ)
    (problem,) = caught.value.problems
    return problem


@pytest.mark.parametrize(
    "saved",
    [
        codecs.BOM_UTF8 + TEXT.encode(),
        TEXT.encode("utf-16"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
        TEXT.replace("15000", "15 s").encode(),
        TEXT.replace("15000", "015000").encode(),
        (TEXT + "name: m1\n").encode(),
    ],
)
def test_encodings_and_line_ends_of_the_file_give_the_same_config(saved: bytes) -> None:
    config = load(saved)
    assert config == SidecarConfig(
        data_dir=Path("d"), name="m1", join=("a:1", "b:2"), drain_ms=15000
    )


def test_a_file_in_another_encoding_is_refused() -> None:
    content = "zone: a\nname: caf\u00e9\n".encode("cp1252")
    assert "save the file in UTF-8" in refused(content)


def test_numbers_are_not_read_by_yaml_rules() -> None:
    assert load("partitions: 032").partitions == 32
    assert load("kv_bytes_max: 16 MiB").kv_bytes_max == 16 << 20
    assert "whole number, not '1,000'" in refused("partitions: 1,000")
    assert "not '1:30'" in refused("drain_ms: 1:30")


@pytest.mark.parametrize(
    ("setting", "typed", "number"),
    [
        ("name", "007", "7"),
        ("cluster_id", "12:30", "750"),
        ("zone", "0x10", "16"),
        ("name", "1_0", "10"),
    ],
)
def test_a_label_that_yaml_reads_differently_is_refused_until_it_is_in_quotes(
    setting: str, typed: str, number: str
) -> None:
    problem = refused(f"{setting}: {typed}")
    assert f"may be {typed} or, as YAML reads it, {number}: put quotes" in problem
    for intended in (typed, number):
        assert getattr(load(f'{setting}: "{intended}"'), setting) == intended
    assert getattr(load("", f"--{setting.replace('_', '-')}", typed), setting) == typed


@pytest.mark.parametrize("typed", ["7", "1.10", "no", "2024-13-45", "1e3", "0o17", "0x_"])
def test_a_label_stays_text_even_if_yaml_would_type_it(typed: str) -> None:
    assert load(f"name: {typed}").name == typed


def test_a_key_repeated_with_another_value_is_refused() -> None:
    assert "has two values, in lines 1 and 3" in refused("partitions: 8\nzone: a\npartitions: 9")
    assert load("partitions: 8\npartitions: 8").partitions == 8
    merged = "x: &x {partitions: 8, zone: a}"
    assert "x is not a setting" in refused(f"{merged}\n<<: *x\nzone: b")


def test_a_member_with_state_is_not_renamed_silently(folder: Path) -> None:
    (folder / "d").mkdir()
    (folder / "d/member.db").touch()
    assert "may be 007 or, as YAML reads it, 7" in refused("name: 007")


def test_a_setting_without_a_value_is_refused() -> None:
    assert "zone has no value" in refused("zone:")
    assert "data_dir has no value" in refused("data_dir: ~")


def test_stray_quotes_in_a_name_are_refused_unless_quoted_themselves() -> None:
    assert "has quotes" in refused("name: \u201cm1\u201d")
    assert "has quotes" in refused(PARTI_NAME='"m1"')
    assert load("name: '\u201cm1\u201d'").name == "\u201cm1\u201d"


def test_variables_may_have_carriage_returns_and_spaces() -> None:
    config = load(
        PARTI_NAME="m1\r",
        PARTI_JOIN="a:1, b:2",
        PARTI_CAPACITY=" 50\u00a0",
        PARTI_MODE="Strict ",
    )
    assert (config.name, config.join, config.capacity) == ("m1", ("a:1", "b:2"), 50)


def test_a_tilde_in_a_path_is_expanded(folder: Path) -> None:
    assert load("data_dir: ~/data").data_dir == folder / "home/data"
    assert load(PARTI_DATA_DIR="~/data").data_dir == folder / "home/data"
    assert load("data_dir: d", "--data-dir=~").data_dir == folder / "home"
    assert load("", "--app-socket=~/s").app_socket == str(folder / "home/s")


def test_an_existing_data_directory_is_used_literally() -> None:
    for written in ("~/data", "/d\r".removeprefix("/"), '"quoted"', "$HOME"):
        Path(written).mkdir(parents=True)
        assert load(PARTI_DATA_DIR=written).data_dir == Path(written)


def test_an_unexpanded_variable_or_unknown_home_is_refused() -> None:
    assert "variables, as in '$HOME/data'" in refused("data_dir: $HOME/data")
    assert "unknown home" in refused("data_dir: ~nobody-of-this-name/data")


@pytest.mark.parametrize("typed", ['"d"', "'d'\r", "\u201cd\u201d"])
def test_a_quoted_data_directory_is_refused_instead_of_starting_empty(typed: str) -> None:
    Path("d").mkdir()
    assert "data_dir has quotes" in refused(PARTI_DATA_DIR=typed)


@pytest.mark.parametrize("name", ["JOIN", "APP_SOCKET", "TLS_DIR", "RESTORE", "WORKER_URL"])
def test_a_quoted_variable_is_refused_without_showing_its_value(name: str) -> None:
    problem = refused(**{f"PARTI_{name}": '"s3://secret"'})
    assert ("has quotes" in problem, "secret" in problem) == (True, False)


def test_printed_labels_load_unchanged() -> None:
    config = load("name: '007'\ncluster_id: '12:30'\nzone: '\u201ca\u201d'")
    assert load(dump_config(config)) == config


@pytest.mark.parametrize("content", ["", "# name: a\n", "---\n# name: a\n", "null\n", "{}"])
def test_a_file_without_settings_leaves_the_defaults(content: str) -> None:
    assert load(content) == SidecarConfig(data_dir=Path("d"))


@pytest.mark.parametrize(
    "content",
    [
        "<<: [{partitions: 8}, {partitions: 4}]",
        "partitions: 8\npartitions: '8'",
    ],
)
def test_merged_and_repeated_keys_are_read(content: str) -> None:
    assert load(content).partitions == 8


def test_a_control_character_is_named_with_its_position() -> None:
    """`copy a + b` on Windows ends a file with Ctrl-Z."""
    assert "position 8 holds 0x1a" in refused("name: a\n\x1a")


@pytest.mark.parametrize("typed", ["a.yaml\r", "~/../a.yaml "])
def test_the_config_path_may_have_whitespace(typed: str) -> None:
    Path("home").mkdir()
    Path("a.yaml").write_text(TEXT)
    assert load_config(parse_arguments([], "0"), {"PARTI_CONFIG": typed}).name == "m1"


def test_a_switch_may_be_given_a_value() -> None:
    assert load("", "--bootstrap=true").bootstrap
    assert not load("bootstrap: true", "--bootstrap", "off").bootstrap
    assert not load("bootstrap: true", "--no-bootstrap").bootstrap
    assert "must be true or false" in refused("", "--bootstrap=maybe")


@pytest.mark.parametrize("end", ["", "\n  - b:2\n", "\nzone: z\n"])
def test_an_address_that_yaml_reads_as_a_mapping_is_quoted_in_the_error(end: str) -> None:
    assert refused(f"join:\n  - a: 5101{end}").endswith("not 'a: 5101' (from parti.yaml)")


@pytest.mark.parametrize(("first", "warnings"), [("--join=a:1", 1), ("--zone=z", 0)])
def test_a_repeated_join_flag_gives_a_warning(first: str, warnings: int) -> None:
    notes: list[str] = []
    arguments = parse_arguments(["--data-dir", "d", first, "--join", "b:2"], "0")
    assert load_config(arguments, {}, notes).join == ("b:2",)
    assert ["only the last one counts" in note for note in notes] == [True] * warnings
