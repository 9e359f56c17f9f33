"""Tables and names on the pages are those of the code. `tests/manual` has their code blocks."""

import inspect
import re
import shutil
import sys
import tomllib
from pathlib import Path

import click
import pytest
from msgspec.structs import fields

import parti.feeds
from parti.entities.testing import check_shapes
from parti_cli.main import root as cli_root
from parti_host.lines import Line
from parti_host.manifest import Resumable
from parti_host.pages import METRICS as HOST_METRICS
from parti_operator.metrics import Metrics
from parti_proto import admin_pb2, app_pb2, errors_pb2
from parti_shard.limits import CoordinatorTimes, RouterLimits
from parti_shard.state_machine.policy import Policy
from parti_sidecar.config.settings import SETTINGS
from parti_sidecar.metrics.catalog import CATALOG
from tests.manual.commands import wrong_command
from tests.manual.pages import CODE_PAGES, PAGES, ROOT, product_strings, words
from tests.support.layout import SOURCE_FOLDERS
from tests.surface.removals import removed
from tools import python_api, render_docs

PACKAGES = {path.name for folder in SOURCE_FOLDERS for path in (ROOT / folder).iterdir()}
TABLES = {f"parti_{name}" for name in ("call", "due", "entity", "receipt", "release", "serial")}
TABLES |= {"parti_query_fields"}
METRICS = {one.name for one in CATALOG} | {one.name for one in Metrics().catalog}
METRICS |= {name for name, _, _ in HOST_METRICS}


@pytest.mark.slow
def test_generated_sections_are_up_to_date() -> None:
    stale = [path.name for path in render_docs.stale(render_docs.DOCS)]
    assert stale == [], "run: python tools/render_docs.py"


def test_every_section_is_on_exactly_one_page() -> None:
    found = [name for page in PAGES for name in render_docs.section_names(page.read_text())]
    assert sorted(found) == sorted(render_docs.SECTIONS)


@pytest.mark.slow
def test_the_drift_check_notices_a_change_inside_a_section_only(tmp_path: Path) -> None:
    for page in render_docs.DOCS.rglob("*.md"):
        shutil.copy(page, tmp_path)
    metrics = tmp_path / "metrics.md"
    metrics.write_text(metrics.read_text().replace("Raft's term.", "A lie."))
    glossary = tmp_path / "glossary.md"
    glossary.write_text(glossary.read_text() + "More.\n")
    assert [path.name for path in render_docs.stale(tmp_path)] == ["metrics.md"]


def test_the_tool_compares_on_request_and_rewrites_otherwise(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    page = tmp_path / "page.md"
    before = "Words.\n<!-- generated: partition-life -->\nold\n<!-- end -->\n"
    page.write_text(before)
    monkeypatch.setattr(render_docs, "DOCS", tmp_path)
    monkeypatch.setattr(sys, "argv", ["render_docs.py", "--check"])
    with pytest.raises(SystemExit) as ended:
        render_docs.main()
    assert ended.value.code == 1
    assert "page.md" in capsys.readouterr().out
    assert page.read_text() == before
    monkeypatch.setattr(sys, "argv", ["render_docs.py"])
    render_docs.main()
    assert page.read_text().startswith("Words.\n<!-- generated: partition-life -->\n\n| Command")
    monkeypatch.setattr(sys, "argv", ["render_docs.py", "--check"])
    render_docs.main()


def test_an_unknown_section_is_refused() -> None:
    with pytest.raises(KeyError):
        render_docs.rendered("<!-- generated: weather -->\n<!-- end -->\n")


def test_tables_hold_what_the_code_holds() -> None:
    settings, metrics, errors = (
        render_docs.settings(),
        render_docs.metrics() + render_docs.operator_metrics() + render_docs.host_metrics(),
        render_docs.errors(),
    )
    assert all(f"| `{row.name}` |" in settings for row in SETTINGS)
    assert all(f"| `{name}` |" in metrics for name in METRICS)
    reasons = [name.removeprefix("REASON_") for name in errors_pb2.Reason.keys()]  # noqa: SIM118
    assert all(f"| `{name}` |" in errors for name in reasons if name != "OK")


@pytest.mark.slow
def test_the_python_reference_has_signatures_with_values_and_docstrings() -> None:
    page = python_api.section("entity-worker")
    assert "\n    drain_timeout: float | timedelta = 30.0,\n" in page
    assert "\n- `*kinds`: the entity classes;" in page
    assert "It extends `parti.Worker`." in page
    assert "run_forever" not in page
    assert "async def send(" in python_api.section("sending")


def test_a_docstring_becomes_markdown() -> None:
    docstring = "Add.\n\n    add(1)\n\nArgs:\n    count: how\n        many.\n    to: where."
    assert python_api.markdown(docstring) == (
        "Add.\n\n```python\nadd(1)\n```\n\nArguments:\n\n- `count`: how many.\n- `to`: where."
    )


def test_every_command_has_its_help_on_the_page() -> None:
    page = (render_docs.DOCS / "reference/commands.md").read_text()
    for name in cli_root.list_commands(click.Context(cli_root)):
        assert f"\n## parti {name}\n" in page
    assert "\n## python -m parti.entities export\n" in page
    for name in ("report", "backup", "split", "entities adopt", "entities table"):
        assert f"\n## kubectl parti {name}\n" in page


def test_a_command_shows_each_option_or_links_to_a_set_that_has_it() -> None:
    page = (render_docs.DOCS / "reference/commands.md").read_text()
    parts = dict(re.findall(r"^##+ (.+)\n((?:(?!##).*\n)*)", page, re.MULTILINE))
    pending = [("parti", cli_root)]
    for name, command in pending:
        below = getattr(command, "list_commands", lambda _: ())(context := click.Context(command))
        pending += [(f"{name} {each}", command.get_command(context, each)) for each in below]
        linked = re.findall(r"\[(\w+ options)\]", parts[name])
        text = parts[name] + "".join(parts[title.capitalize()] for title in linked)
        shown = set(re.findall(r"^ {0,2}(?:-\w, )?(--[\w-]+)", text, re.MULTILINE))
        options = (x for x in command.params if isinstance(x, click.Option) and not x.hidden)
        assert shown >= {max(each.opts, key=len) for each in options}, name
    assert "--tls-dir" not in parts["parti members"]


def test_the_generated_phase_table_has_the_guaranteed_transitions() -> None:
    page = render_docs.partition_life()
    assert "| `Grant` | OWNED, epoch + 1 |" in page
    assert re.search(r"`Revoke` \| refused: \w+ \| REVOKING \|", page)
    rising = [line for line in page.splitlines() if "epoch + 1" in line]
    assert len(rising) == 1, "only grants raise an epoch"


def test_a_command_that_was_checked_shows_its_whole_help(monkeypatch: pytest.MonkeyPatch) -> None:
    members = cli_root.get_command(click.Context(cli_root), "members")
    assert members is not None
    monkeypatch.setattr(members, "_help_option", None)  # as if this test were the first
    assert wrong_command(["members"]) == ""
    assert "-h, --help" in members.get_help(click.Context(members))


def test_metrics_named_on_pages_exist() -> None:
    known = METRICS | TABLES
    named = {
        word for page in PAGES for word in words(page) if re.fullmatch(r"parti_[a-z_]+[a-z]", word)
    }
    assert named - known - PACKAGES - {*removed().values()} == set()


def test_every_metric_that_asks_for_an_alert_is_explained() -> None:
    explained = words(render_docs.DOCS / "runbooks.md")
    asking = {one.name for one in CATALOG if "Alert on" in one.help_text}
    assert asking
    assert asking - explained == set()


def test_settings_and_fields_named_on_pages_exist() -> None:
    known = {row.name for row in SETTINGS} | METRICS
    known |= {"now_ms", "can_erase"}  # of the host's request lines, which are written as bytes
    known |= {"client_min_messages", "max_standby_streaming_delay", *TABLES}  # in PostgreSQL
    known |= {"autoload_with", "include_name", "pg_restore"}  # of SQLAlchemy, Alembic, PostgreSQL
    known |= {"max_payload", "num_delivered"}  # of NATS
    known |= {"connect_lazy"}  # of tonic
    known |= {*removed().values(), "store_watchers"}  # in the steps of the changelog
    known |= {"slow_cases"}  # a marker of the tests
    known |= {"batch_max", "delay_max", "waiting_max"}  # of the batcher in computing.md
    known |= {"autovacuum_vacuum_scale_factor", "transaction_timeout"}  # of PostgreSQL
    known |= {"java_package", "omit_defaults"}  # options of protobuf and msgspec
    known |= {"hot_standby_feedback", "max_connections", "pg_dump", "statement_timeout"}
    known |= {"synchronous_commit", "connection_limit", "pool_size"}  # the last two: of its drivers
    for values in (Policy, RouterLimits, CoordinatorTimes, Line, Resumable):
        known |= {field.name for field in fields(values)}
    for module in (app_pb2, admin_pb2, errors_pb2):
        for message in module.DESCRIPTOR.message_types_by_name.values():
            known |= {field.name for field in message.fields}
    known |= {"on_assigned", "on_revoked", *PACKAGES, *product_strings().splitlines()}
    known |= {*dir(parti.feeds.Source), *dir(parti.entities.EntityCounts), "model_fields_set"}
    known |= set(dir(parti.Client))
    for call in (parti.Worker, parti.Client.lock, parti.feeds.Feed, parti.shared, check_shapes):
        known |= set(inspect.signature(call).parameters)
    named = {
        word
        for page in PAGES
        if page not in CODE_PAGES  # they name functions, which test_architecture.py checks
        if page.parent.name != "python"  # generated from signatures and docstrings
        if page.name != "CHANGELOG.md"  # it names what a release has removed
        for word in words(page)
        if re.fullmatch(r"[a-z]+(?:_[a-z0-9]+)+", word)
    }
    assert named - known == set()


def test_the_newest_change_is_of_this_version() -> None:
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    newest = re.search(r"^## ([\d.]+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert newest is not None
    assert newest.group(1) == version.partition(".dev")[0]
