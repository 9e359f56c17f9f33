"""Write the generated parts of the manual from the tables that the program itself uses.

The text between `<!-- generated: NAME -->` and `<!-- end -->` is replaced by the section of that
name, so these tables cannot differ from the code. The rest of a page is hand-written.

`python tools/render_docs.py` rewrites the pages; `--check` compares and exits 1 on a difference.
"""

import copy
import json
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import MISSING
from functools import partial
from pathlib import Path
from typing import Any

import click
import yaml

from parti.entities.__main__ import main as entities_main
from parti_cli.kube.entity_database import COMMANDS as DATABASE_COMMANDS
from parti_cli.main import root as cli_root
from parti_cli.plugin import plugin
from parti_common.settings.definitions import Setting
from parti_common.settings.kinds import Number
from parti_host.pages import METRICS as HOST_METRICS
from parti_host.settings import SETTINGS as HOST_SETTINGS
from parti_operator.metrics import Metrics
from parti_shard.ids import Epoch, LogIndex, MemberId, PartitionId, SessionId
from parti_shard.state_machine.commands import (
    Announce,
    Cause,
    CloseSession,
    Command,
    ExpireSession,
    Grant,
    NewMember,
    OpenSession,
    Release,
    Revoke,
)
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Phase, Table
from parti_sidecar.config.groups import grouped_settings
from parti_sidecar.metrics.catalog import CATALOG
from parti_sidecar.rpc.status import CODES

if not __package__:  # started as a script, which has only its own folder on the path
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tools import limit_tables, python_api

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
ERRORS_PROTO = ROOT / "proto" / "parti" / "v1" / "errors.proto"
CRD = ROOT / "manifests" / "crd.yaml"
ALERTS = ROOT / "charts" / "parti" / "files" / "alerts.yaml"
HELP_COLUMNS = 100
_METRIC = re.compile(r"\b(parti_(?!dev_cluster\b)\w+?)(?:_bucket)?\b")
_SECTION = re.compile(r"(<!-- generated: ([\w-]+) -->\n).*?(<!-- end -->)", re.DOTALL)
_ENUM = re.compile(r"enum Reason \{(.*?)\n\}", re.DOTALL)
_VALUE = re.compile(r"REASON_(\w+) = (\d+);(?: *// (.*))?")


def table(columns: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    """Render a Markdown table."""
    head = list(columns)
    lines = [head, ["---"] * len(head), *rows]
    return "".join(
        f"| {' | '.join(cell.replace('|', '&#124;') for cell in row)} |\n" for row in lines
    )


# --- settings ---------------------------------------------------------------------------------


def settings() -> str:
    """Render the sidecar's settings, with a table under each heading."""
    return "\n".join(
        f"### {heading}\n\n{_settings('Setting', {row.name: row for row in rows})}"
        for heading, rows in grouped_settings().items()
    )


def host_settings() -> str:
    """Render the table of the entity host's variables."""
    return _settings("Variable", {row.env_name: row for row in HOST_SETTINGS})


def _settings(title: str, named: dict[str, Setting]) -> str:
    rows = ((f"`{x}`", _values(y), _default(y), _sentence(y.help_text)) for x, y in named.items())
    return table((title, "Value", "Default", "Meaning"), rows)


def _values(row: Setting) -> str:
    kind = row.kind
    if not isinstance(kind, Number):
        return kind.label or "true or false"
    unit = "" if kind.label == "N" else f" {kind.label}"
    return f"{kind.minimum} to {kind.maximum}{unit}"


def _default(row: Setting) -> str:
    if row.default is MISSING:
        return "required"
    shown = row.kind.show(row.default)
    if shown in ("", [], ()):
        return ""
    return f"`{str(shown).lower() if isinstance(shown, bool) else shown}`"


def _sentence(text: str) -> str:
    return text[0].upper() + text[1:]


# --- limits -----------------------------------------------------------------------------------


def limits(rows: Iterable[limit_tables.Limit]) -> str:
    """Render a table of limits."""
    return table(("What", "Limit", "Beyond the limit"), ((x.what, x.value, x.beyond) for x in rows))


# --- metrics ----------------------------------------------------------------------------------


def metrics() -> str:
    """Render the table of the sidecar's metrics."""
    return _metrics((one.name, str(one.kind), one.labels, one.help_text) for one in CATALOG)


def host_metrics() -> str:
    """Render the table of the entity host's metrics."""
    return _metrics((name, kind, (), text) for name, kind, text in HOST_METRICS)


def operator_metrics() -> str:
    """Render the table of the operator's metrics."""
    catalog = Metrics().catalog
    return _metrics((one.name, one.kind, one.labels, f"{one.text}.") for one in catalog)


def alerts() -> str:
    """Render the index of the chart's alerts, each with the metrics that it watches."""
    groups = yaml.safe_load(ALERTS.read_text(encoding="utf-8"))
    rows = (
        (
            f"[{rule['alert']}](#{rule['alert'].lower()})",
            rule["labels"]["severity"],
            ", ".join(f"`{name}`" for name in dict.fromkeys(_METRIC.findall(rule["expr"]))),
        )
        for rules in groups.values()
        for rule in rules
    )
    return table(("Alert", "Severity", "Metrics"), rows)


def _metrics(rows: Iterable[tuple[str, str, Iterable[str], str]]) -> str:
    columns = ("Metric", "Kind", "Labels", "Meaning")
    return table(
        columns,
        (
            (f"`{name}`", kind, ", ".join(f"`{label}`" for label in labels), text)
            for name, kind, labels, text in rows
        ),
    )


# --- commands of the CLI ----------------------------------------------------------------------

_Help = tuple[str, str]  # an option's names and its description
# Each set of shared options, with a command that has these options and no others.
_SHARED_OPTIONS = {
    "admin options": "parti members",
    "app options": "parti watch",
    "dev options": "parti dev add",
    "kubectl options": "kubectl parti status",
}


def commands() -> str:
    """Render the help of every command, as `--help` prints it on a wide terminal."""
    return _helps(_contexts("parti", cli_root))


def plugin_commands() -> str:
    """Render the help of `kubectl parti` and of the commands that it does not pass to `parti`."""
    found = _contexts("kubectl parti", plugin)
    own = [each for each in found if not _is_passed_on(*each)]
    for name, command in DATABASE_COMMANDS.items():
        context = _root(f"kubectl parti entities NAME {name}", command)
        own.append((["kubectl parti entities", name], context))
    return _helps(own)


def database_commands() -> str:
    """Render the help of `python -m parti.entities` and of its commands."""
    return _helps(_contexts("python -m parti.entities", entities_main))


def shared_options() -> str:
    """Render each set of options that many commands share."""
    parts = []
    for title, options in _shared_options().items():
        formatter = click.HelpFormatter(width=HELP_COLUMNS)
        formatter.write_dl(options)
        parts.append(f"### {title.capitalize()}\n\n```text\n{formatter.getvalue()}```\n")
    return "\n".join(parts)


def _shared_options() -> dict[str, list[_Help]]:
    every = (*_contexts("parti", cli_root), *_contexts("kubectl parti", plugin))
    named = {" ".join(names): context for names, context in every}
    return {title: list(_options(named[name])) for title, name in _SHARED_OPTIONS.items()}


def _options(context: click.Context) -> dict[_Help, click.Parameter]:
    """Return the options that the command's help shows, except `--help` itself."""
    options = (each for each in context.command.params if isinstance(each, click.Option))
    records = ((each.get_help_record(context), each) for each in options)
    return {record: each for record, each in records if record is not None}


def _root(name: str, command: click.Command) -> click.Context:
    return click.Context(
        command, info_name=name, terminal_width=HELP_COLUMNS, max_content_width=HELP_COLUMNS
    )


def _contexts(name: str, group: click.Group) -> Iterator[tuple[list[str], click.Context]]:
    return _below([name], _root(name, group))


def _below(names: list[str], context: click.Context) -> Iterator[tuple[list[str], click.Context]]:
    yield names, context
    command = context.command
    if not isinstance(command, click.Group):
        return
    for name in command.list_commands(context):
        found = command.get_command(context, name)
        assert found is not None, name
        inner = click.Context(found, info_name=name, parent=context)
        yield from _below([*names, name], inner)


def _helps(found: Iterable[tuple[list[str], click.Context]]) -> str:
    shared = _shared_options()
    return "\n".join(_help(names, context, shared) for names, context in found)


def _help(names: list[str], context: click.Context, shared: dict[str, list[_Help]]) -> str:
    """Render a command's help, with links in place of shared options and of its subcommands."""
    options = _options(context)
    titles = [title for title, records in shared.items() if options.keys() >= set(records)]
    left_out = [options[record] for title in titles for record in shared[title]]
    shown = copy.copy(context.command)
    shown.params = [each for each in shown.params if each not in left_out]
    shown.add_help_option = False
    lines = "\n".join(line.rstrip() for line in shown.get_help(context).splitlines())
    links = "".join(f"\nIt takes the [{x}](#{x.replace(' ', '-')}).\n" for x in titles)
    head, _, listed = lines.partition("\n\nCommands:\n")  # `parti` keeps its lists by topic
    if listed and " -" not in names[0]:  # GitHub and the site give "python -m" different anchors
        lines = head
        inner = (_link(*each) for each in _below(names, context) if each[1].parent is context)
        links += f"\nCommands: {', '.join(inner)}.\n"
    return f"## {' '.join(names)}\n\n```text\n{lines}\n```\n{links}"


def _link(names: list[str], context: click.Context) -> str:
    """Return a link to the section that has a subcommand's help."""
    title = f"parti {names[-1]}" if _is_passed_on(names, context) else " ".join(names)
    return f"[`{names[-1]}`](#{title.replace(' ', '-')})"


def _is_passed_on(names: list[str], context: click.Context) -> bool:
    """Return whether this is a command of `kubectl parti` that `parti` carries out."""
    settings = context.command.context_settings
    return names[0] == "kubectl parti" and bool(settings.get("ignore_unknown_options"))


# --- reasons of refusals ----------------------------------------------------------------------


def errors() -> str:
    """Render the reasons of `errors.proto`, grouped under the comments in that file."""
    found = _ENUM.search(ERRORS_PROTO.read_text(encoding="utf-8"))
    assert found is not None, "errors.proto has no enum Reason"
    groups: list[tuple[str, list[tuple[str, ...]]]] = []
    for line in filter(None, (line.strip() for line in found.group(1).splitlines())):
        value = _VALUE.match(line)
        if value is None:
            assert line.startswith("// "), line
            groups.append((line.removeprefix("// "), []))
        elif groups:  # before the first group there is only OK
            groups[-1][1].append(_reason(*value.groups(), group=groups[-1][0]))
    columns = ("Reason", "Number", "gRPC status", "Meaning")
    return "\n".join(f"{heading}\n\n{table(columns, rows)}" for heading, rows in groups)


def _reason(name: str, number: str, comment: str | None, *, group: str) -> tuple[str, ...]:
    code = {reason.name: code.name for reason, code in CODES.items()}[name]
    return f"`{name}`", number, f"`{code}`", _sentence(comment or group)


# --- the life of a partition ------------------------------------------------------------------

_OWNER, _OTHER = MemberId(1), MemberId(2)
_PARTITION = PartitionId(0)
_EPOCH = Epoch(1)


def _table_in(phase: Phase) -> Table:
    """Return a table with two members in session, whose only partition is in `phase` at epoch 1."""
    made = Table.initial("docs", 1, Policy(), NewMember(_OWNER, "owner", ""))
    made.member_added(LogIndex(1), NewMember(_OTHER, "other", ""))
    way: list[Command] = [
        OpenSession(_OWNER, SessionId(0), 1, "owner", ""),
        OpenSession(_OTHER, SessionId(0), 2, "other", ""),
        Grant(_PARTITION, Epoch(0), _OWNER, SessionId(1), Cause.ORPHAN),
    ]
    if phase is Phase.FREE:
        way.append(Release(_PARTITION, _EPOCH, SessionId(1)))
    if phase is Phase.REVOKING:
        way.append(Revoke(_PARTITION, _EPOCH, _OTHER, Cause.REBALANCE))
    for command in way:
        assert made.apply(LogIndex(2), 0, command).ok, command
    assert made.phase[_PARTITION] is phase
    return made


_COMMANDS: tuple[Command, ...] = (
    Grant(_PARTITION, _EPOCH, _OTHER, SessionId(2), Cause.REBALANCE),
    Announce(_PARTITION, _EPOCH, _OTHER, Cause.REBALANCE),
    Revoke(_PARTITION, _EPOCH, _OTHER, Cause.REBALANCE),
    Release(_PARTITION, _EPOCH, SessionId(1)),
    CloseSession(SessionId(1)),
    ExpireSession(SessionId(1)),
)


def _transitions() -> Iterator[tuple[Phase, str, str]]:
    """Yield the result of applying each command to a real table in each phase."""
    for phase in Phase:
        for command in _COMMANDS:
            made = _table_in(phase)
            outcome = made.apply(LogIndex(3), 0, command)
            after = made.phase[_PARTITION].name
            if made.epoch[_PARTITION] != _EPOCH:
                after += ", epoch + 1"
            if made.announced:
                after += ", with a target"
            unchanged = not made.announced and made.history == _table_in(phase).history
            result = f"refused: {outcome.rejection.name}" if not outcome.ok else after
            yield phase, type(command).__name__, "" if outcome.ok and unchanged else result


def partition_life() -> str:
    """Render the table of a partition's phase transitions."""
    results = {(phase, name): result or "no effect" for phase, name, result in _transitions()}
    rows = (
        (f"`{name}`", *(results[phase, name] for phase in Phase))
        for name in (type(command).__name__ for command in _COMMANDS)
    )
    return table(("Command", *(f"in {phase.name}" for phase in Phase)), rows)


# --- the resource of Kubernetes ---------------------------------------------------------------

# The fields of the pod template that the operator restricts, adds to or gives another default.
_SPECIAL_POD_FIELDS = {
    "metadata.labels",
    "spec.automountServiceAccountToken",
    "spec.containers",
    "spec.containers[].env",
    "spec.containers[].lifecycle",
    "spec.containers[].ports",
    "spec.containers[].readinessProbe",
    "spec.imagePullSecrets",
    "spec.restartPolicy",
    "spec.securityContext",
    "spec.terminationGracePeriodSeconds",
    "spec.topologySpreadConstraints",
}


def crd_columns() -> str:
    """Render the table of the columns of `kubectl get`."""
    rows = (
        (
            f"{one['name']} (`-o wide`)" if one.get("priority") else one["name"],
            f"`{one['jsonPath']}`",
            one.get("description", ""),
        )
        for one in _crd_version()["additionalPrinterColumns"]
    )
    return table(("Column", "Where", "Meaning"), rows)


def crd_fields(name: str) -> str:
    """Render a table of the fields of `spec` or `status`, and one for each object among them."""
    fields = _crd_schema()["properties"][name]["properties"]
    parts = [_crd_table(fields.items())]
    for key, field in fields.items():
        if inner := [each for each in _crd_below("", field) if not _is_standard(key, each[0])]:
            parts += [f"### {name}.{key}\n", _crd_table(inner)]
    return "\n".join(parts)


def _is_standard(parent: str, path: str) -> bool:
    """Return whether a field means what it means in any pod, which Kubernetes documents."""
    if parent == "template":
        return path not in _SPECIAL_POD_FIELDS
    return path.startswith(("env[].", "volumeMounts[]."))


def _crd_table(fields: Iterable[tuple[str, dict[str, Any]]]) -> str:
    rows = (
        (f"`{path}`", _crd_type(field), _crd_default(field), field.get("description", ""))
        for path, field in fields
    )
    return table(("Field", "Value", "Default", "Meaning"), rows)


def _crd_version() -> dict[str, Any]:
    document: dict[str, Any] = yaml.safe_load(CRD.read_text(encoding="utf-8"))
    version: dict[str, Any] = document["spec"]["versions"][0]
    return version


def _crd_schema() -> dict[str, Any]:
    schema: dict[str, Any] = _crd_version()["schema"]["openAPIV3Schema"]
    return schema


def _crd_below(path: str, schema: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    item = schema.get("items", {})
    for name, field in {**schema.get("properties", {}), **item.get("properties", {})}.items():
        inner = f"{path}.{name}" if path else name
        yield inner, field
        yield from _crd_below(f"{inner}[]" if "items" in field else inner, field)


def _crd_type(field: dict[str, Any]) -> str:
    if "enum" in field:
        return " or ".join(f"`{value}`" for value in field["enum"])
    if "minimum" in field and "maximum" in field:
        percent = ", or a percentage" if "%" in field.get("pattern", "") else ""
        return f"{field['minimum']} to {field['maximum']}{percent}"
    if "items" in field:
        return f"list of {field['items'].get('type', 'value')}s"
    if "additionalProperties" in field:
        return "names and values"
    return str(field.get("type", "any"))


def _crd_default(field: dict[str, Any]) -> str:
    default = field.get("default", {})
    if default == {}:
        return ""  # an object whose fields have defaults of their own
    return f"`{default if isinstance(default, str) else json.dumps(default)}`"


# --- pages ------------------------------------------------------------------------------------

SECTIONS: dict[str, Callable[[], str]] = {
    "settings": settings,
    "metrics": metrics,
    "host-settings": host_settings,
    "host-metrics": host_metrics,
    "operator-metrics": operator_metrics,
    "commands": commands,
    "plugin-commands": plugin_commands,
    "database-commands": database_commands,
    "shared-options": shared_options,
    "crd-columns": crd_columns,
    "crd-spec": lambda: crd_fields("spec"),
    "crd-status": lambda: crd_fields("status"),
    "alerts": alerts,
    "errors": errors,
    "partition-life": partition_life,
    **{name: partial(limits, rows) for name, rows in limit_tables.TABLES.items()},
    **{f"python-{name}": partial(python_api.section, name) for name in python_api.SECTIONS},
}


def rendered(page: str) -> str:
    """Return a page with its generated sections regenerated."""
    return _SECTION.sub(
        lambda found: f"{found.group(1)}\n{SECTIONS[found.group(2)]()}\n{found.group(3)}", page
    )


def section_names(page: str) -> list[str]:
    """Return the names of a page's generated sections."""
    return [found.group(2) for found in _SECTION.finditer(page)]


def stale(folder: Path) -> list[Path]:
    """Return the pages whose generated sections are out of date."""
    return [
        path
        for path in sorted(folder.rglob("*.md"))
        if (page := path.read_text(encoding="utf-8")) != rendered(page)
    ]


def main() -> None:
    pages = stale(DOCS)
    if "--check" not in sys.argv[1:]:
        for path in pages:
            path.write_text(rendered(path.read_text(encoding="utf-8")), encoding="utf-8")
    elif pages:
        names = ", ".join(path.name for path in pages)
        print(f"out of date: {names}; run: python tools/render_docs.py")
        raise SystemExit(1)


if __name__ == "__main__":
    main()
