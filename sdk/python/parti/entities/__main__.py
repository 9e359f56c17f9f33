"""`python -m parti.entities`: maintenance commands for an entity database."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import logging
import sys
from pathlib import Path
from types import ModuleType

import click

from parti.entities._runtime.python.dry_run import FAILS, DryRun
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
    try:
        asyncio.run(_adopt(store, cluster_id.strip()))
    except Exception as error:
        raise click.ClickException(f"{type(error).__name__}: {error}") from error
    click.echo(f"The database now belongs to cluster {cluster_id}.")


@main.command()
@click.argument("module")
@click.argument("store")
def check(module: str, store: str) -> None:
    """Read all saved data at the URL STORE with the entity classes of MODULE, and write nothing.

    Lists what fails, changes, is ambiguous or is not read. Exits with 1 if something fails, and
    with 2 if the check itself could not run.
    """
    logging.getLogger("parti.entities").setLevel(logging.ERROR)  # the findings say the same
    try:
        run = asyncio.run(_check(_imported(module), store))
    except Exception as error:  # noqa: BLE001 - importing the module may raise anything
        click.echo(f"Error: {type(error).__name__}: {error}", err=True)
        sys.exit(2)
    for line in run.report():
        click.echo(line)
    sys.exit(1 if run.has(FAILS) else 0)


def _imported(name: str) -> ModuleType:
    """Import a module by its name or its file, as the worker's program would run it."""
    file = Path(name)
    sys.path.insert(0, str(file.parent) if file.suffix == ".py" else "")
    module = importlib.import_module(file.stem if file.suffix == ".py" else name)
    sys.modules["__main__"] = module  # a worker's program saves its own classes under that name
    return module


async def _check(module: ModuleType, url: str) -> DryRun:
    run = DryRun(module, on_progress=lambda text: click.echo(text, err=True))
    async with contextlib.aclosing(await open_scan(url)) as scan:
        await run.read_all(scan)
    return run


async def _adopt(url: str, cluster_id: str) -> None:
    store = store_at(url)
    try:
        async with asyncio.timeout(60):
            await store.adopt(cluster_id)
    finally:
        await store.close()


if __name__ == "__main__":
    main()
