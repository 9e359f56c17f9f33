"""`python -m parti.entities`: maintenance commands for an entity database."""

import asyncio
import contextlib
import importlib
import logging
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import click

from parti.entities._checks.dry_run import FAILS, DryRun
from parti.entities._checks.module_kinds import ModuleKinds
from parti.entities._export import export_kind
from parti.entities._model.kinds import Kind
from parti.entities._tables.definition import define
from parti.entities._tables.manage import create_table, drop_table, kind_of_rows
from parti.entities.stores import store_at
from parti.entities.stores._scan import open_scan


@click.group()
def main() -> None:
    """Maintain an entity database."""


@main.command()
@click.argument("store")
@click.argument("cluster_id")
def adopt(store: str, cluster_id: str) -> None:
    """Transfer the database at the URL STORE to a new cluster; the old one can no longer write."""
    if not cluster_id.strip():  # as from an unset variable; it would lock the running cluster out
        raise click.UsageError("CLUSTER_ID is empty: `parti stats` shows the cluster's id")
    with _errors_reported():
        asyncio.run(_adopt(store, cluster_id.strip()))
    click.echo(f"The database now belongs to cluster {cluster_id}.")


@main.command()
@click.argument("store")
@click.argument("kind")
@click.argument("name")
@click.argument("columns", nargs=-1, metavar="[FIELD:TYPE]...")
@click.option("--replace", is_flag=True, help="Replace the table once the new one is complete.")
@click.option("--drop", is_flag=True, help="Drop the table, also an unfinished one.")
def table(
    store: str, kind: str, name: str, columns: tuple[str, ...], *, replace: bool, drop: bool
) -> None:
    """Create the SQL table NAME with fields of all entities of KIND, which turns keep current.

    STORE is the database's URL. A TYPE is text, number, time, date or bool, as in owed:number. To
    give a column another name than its field, write due=dueAt:time. Before you rename a field,
    give its new and its old name: due=dueAt,due:time.

    With KIND.MAP, as in Tenant.entries, the table has a row for each entry of that map.
    """
    if replace and drop:
        raise click.UsageError("give --replace or --drop, not both")
    if not (columns or drop):
        raise click.UsageError("give the table's name and then its columns, such as owed:number")
    with _errors_reported():
        if drop:
            found = asyncio.run(drop_table(store, name, _note))
            click.echo(f"The table {name} {'is dropped' if found else 'does not exist'}.")
            return
        defined = define(asyncio.run(kind_of_rows(store, kind)), name, columns)
        counts = asyncio.run(create_table(store, defined, _note, replace=replace))
    rows = "Entries" if defined.map else "Entities"
    click.echo(f"The table {name} follows {kind}. {rows} copied: {counts[0].total():,}")
    for column, count in zip(defined.columns, counts, strict=True):
        click.echo(
            f"{column.name}: {count['set']:,} set, {count['null']:,} null, "
            f"{count['absent']:,} absent, {count['other']:,} of another type or too large"
        )


@main.command()
@click.argument("store")
@click.argument("kind")
@click.option("--logs", is_flag=True, help="Also write the entries of each entity's logs.")
@click.option("--maps", is_flag=True, help="Also write the entries of each entity's maps.")
@click.option(
    "--module",
    metavar="MODULE",
    help="Convert states and entries to the version of the entity class in this Python module.",
)
def export(store: str, kind: str, module: str | None, *, logs: bool, maps: bool) -> None:
    """Write each entity of KIND at the URL STORE as a line of JSON: {key, version, state}.

    It reads one snapshot, needs no right to write, and wakes no entity.
    """
    lines = sys.stdout.buffer
    # What the application's code prints must not get between the lines.
    with _errors_reported(), contextlib.redirect_stdout(sys.stderr):
        current = None if module is None else _kind_in(module, kind)
        count = asyncio.run(
            export_kind(store, kind, lines.write, _note, logs=logs, maps=maps, current=current)
        )
        lines.flush()
    _note(f"Entities exported: {count:,}")


@main.command()
@click.argument("module")
@click.argument("store")
@click.option(
    "--shapes",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The file of `check_shapes`. Without it, a renamed attribute may pass.",
)
@click.option(
    "--dropped",
    multiple=True,
    metavar="CLASS.FIELD",
    help="A removed field whose values a conversion is meant to discard. May be repeated.",
)
def check(module: str, store: str, shapes: Path | None, dropped: tuple[str, ...]) -> None:
    """Read all saved data at the URL STORE with the entity classes of MODULE, and write nothing.

    Lists what fails, changes, is ambiguous or is not read. Exits with 1 if something fails, and
    with 2 if the check itself could not run.
    """
    logging.getLogger("parti.entities").setLevel(logging.ERROR)  # the findings say the same
    try:
        run = asyncio.run(_check(_imported(module), store, shapes, dropped))
    except Exception as error:  # noqa: BLE001 - importing the module may raise anything
        click.echo(f"Error: {type(error).__name__}: {error}", err=True)
        sys.exit(2)
    for line in run.report():
        click.echo(line)
    if shapes is None:
        text = "the data alone does not show every unsafe change: pass the file of `check_shapes`"
        click.echo(f"Warning: without --shapes, {text}", err=True)
    sys.exit(1 if run.has(FAILS) else 0)


def _imported(name: str) -> ModuleType:
    """Import a module by its name or its file, as the worker's program would run it."""
    file = Path(name)
    sys.path.insert(0, str(file.parent) if file.suffix == ".py" else "")
    module = importlib.import_module(file.stem if file.suffix == ".py" else name)
    sys.modules["__main__"] = module  # a worker's program saves its own classes under that name
    return module


def _kind_in(module: str, name: str) -> Kind:
    kinds = ModuleKinds(_imported(module))
    if name not in kinds:
        raise LookupError(f"{module} has no kind {name!r}, only {', '.join(kinds)}")
    return kinds[name]


async def _check(
    module: ModuleType, url: str, shapes: Path | None, dropped: tuple[str, ...]
) -> DryRun:
    run = DryRun(module, _note, dropped)
    if shapes is not None:
        run.compare_shapes(shapes)
    async with contextlib.aclosing(await open_scan(url)) as scan:
        await run.read_all(scan)
    return run


def _note(text: str) -> None:
    click.echo(text, err=True)


@contextlib.contextmanager
def _errors_reported() -> Iterator[None]:
    """Turn an exception into one line and exit code 1."""
    try:
        yield
    except BrokenPipeError:
        raise  # click exits quietly, as `| head` expects
    except Exception as error:
        raise click.ClickException(f"{type(error).__name__}: {error}") from error


async def _adopt(url: str, cluster_id: str) -> None:
    store = store_at(url)
    try:
        async with asyncio.timeout(60):
            await store.adopt(cluster_id)
    finally:
        await store.close()


if __name__ == "__main__":
    main()
