"""Settings keep their literal text in any encoding or quoting, or fail with the cause."""

from __future__ import annotations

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
        TEXT.encode("utf-16-le"),
        TEXT.encode("utf-16-be"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
        TEXT.replace(": ", ":\u00a0").replace("  -", "\u00a0\u00a0-").encode(),
        TEXT.replace("- ", "-\u00a0").replace("m1 ", "m1\u00a0").encode(),
        TEXT.replace(": ", ":\t").encode(),
        TEXT.replace("15000", "\u201c15000\u201d").encode(),
        TEXT.replace("15000", "15 s").encode(),
        TEXT.replace("15000", "15\u202f000").encode(),
        TEXT.replace("15000", "015000").encode(),
        TEXT.replace("a:1", "\u201ea:1\u201c").encode(),
        (TEXT + "name: m1\n").encode(),
    ],
    ids=range(16),
)
def test_encodings_and_typography_of_the_file_give_the_same_config(saved: bytes) -> None:
    config = load(saved)
    assert config == SidecarConfig(
        data_dir=Path("d"), name="m1", join=("a:1", "b:2"), drain_ms=15000
    )


def test_a_file_in_another_encoding_names_the_line() -> None:
    content = "zone: a\nname: caf\u00e9\n".encode("cp1252")
    assert "line 2 is not in UTF-8: save the file in UTF-8" in refused(content)


def test_numbers_are_not_read_by_yaml_rules() -> None:
    assert load("partitions: 032").partitions == 32
    assert load("partitions: 0x20").partitions == 32
    assert load("kv_bytes_max: 16 MiB").kv_bytes_max == 16 << 20
    assert "may mean 1000 or 1" in refused("partitions: 1,000")
    assert "must be a whole number, not '1:30'" in refused("drain_ms: 1:30")


@pytest.mark.parametrize(
    ("setting", "typed", "formerly"),
    [
        ("name", "007", "7"),
        ("cluster_id", "12:30", "750"),
        ("zone", "0x10", "16"),
        ("name", "1_0", "10"),
    ],
)
def test_a_label_that_releases_read_differently_is_refused_until_it_is_in_quotes(
    setting: str, typed: str, formerly: str
) -> None:
    problem = refused(f"{setting}: {typed}")
    assert f"may be {typed} or, as releases up to 0.1 read it, {formerly}: put quotes" in problem
    for intended in (typed, formerly):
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


def test_a_member_with_state_keeps_the_earlier_interpretation_of_its_file(folder: Path) -> None:
    """Otherwise an upgrade would rename the member or prevent it from starting."""
    written = "name: 007\ncluster_id: 12:30\nzone: \u201ca\u201d\ndrain_ms: 1\ndrain_ms: 15000\n"
    Path("parti.yaml").write_text(written)
    arguments = parse_arguments(["--data-dir", "d", "--config", "parti.yaml"], "0")
    with pytest.raises(ConfigError) as caught:
        load_config(arguments, {})
    assert len(caught.value.problems) == 4
    (folder / "d").mkdir()
    (folder / "d/member.db").touch()
    notes: list[str] = []
    config = load_config(arguments, {}, notes)
    assert (config.name, config.cluster_id, config.zone) == ("7", "750", "\u201ca\u201d")
    assert config.drain_ms == 15_000
    assert sorted(notes) == sorted(caught.value.problems)


def test_a_setting_without_a_value_is_refused() -> None:
    assert "zone has no value" in refused("zone:")
    assert "data_dir has no value" in refused("data_dir: ~")


def test_stray_quotes_in_a_name_are_refused_unless_quoted_themselves() -> None:
    assert "part of the value: write m1" in refused("name: \u201cm1\u201d")
    assert "write m1" in refused(PARTI_NAME='"m1"')
    assert load("name: '\u201cm1\u201d'").name == "\u201cm1\u201d"


def test_variables_may_have_carriage_returns_spaces_and_quotes() -> None:
    config = load(
        PARTI_NAME="m1\r",
        PARTI_JOIN='"a:1","b:2"',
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


def test_flags_may_begin_with_typographic_dashes() -> None:
    assert load("", "\u2014zone", "a", "\u2013\u2013capacity=7").capacity == 7


def test_printed_labels_load_unchanged() -> None:
    config = load("name: '007'\ncluster_id: '12:30'\nzone: '\u201ca\u201d'")
    assert load(dump_config(config)) == config


@pytest.mark.parametrize("content", ["", "# name: a\n", "---\n# name: a\n", "null\n", "{}"])
def test_a_file_without_settings_leaves_the_defaults(content: str) -> None:
    assert load(content) == SidecarConfig(data_dir=Path("d"))


@pytest.mark.parametrize(
    "content",
    [
        "partitions: 0b1000",
        "partitions: +0x8",
        "<<: [{partitions: 8}, {partitions: 4}]",
        "partitions: 8\npartitions: '8'",
    ],
)
def test_number_and_merge_syntax_of_the_first_release_still_works(content: str) -> None:
    assert load(content).partitions == 8


def test_a_control_character_is_named_with_its_line() -> None:
    """`copy a + b` on Windows ends a file with Ctrl-Z."""
    assert r"line 2 holds '\x1a'" in refused("name: a\n\x1a")


@pytest.mark.parametrize("typed", ['"a.yaml"', "a.yaml\r", "'~/../a.yaml' "])
def test_the_config_path_may_have_quotes_and_whitespace(typed: str) -> None:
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
