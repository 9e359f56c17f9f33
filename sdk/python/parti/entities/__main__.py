"""`python -m parti.entities`: maintenance commands for an entity database."""

from __future__ import annotations

import asyncio

import click

from parti.entities.stores import store_at


@click.group()
def main() -> None:
    """Maintain an entity database."""


@main.command()
@click.argument("store")
@click.argument("cluster_id")
def adopt(store: str, cluster_id: str) -> None:
    """Transfer the database at the URL STORE to a new cluster; the old one can no longer write."""
    try:
        asyncio.run(_adopt(store, cluster_id.strip()))
    except Exception as error:
        raise click.ClickException(f"{type(error).__name__}: {error}") from error
    click.echo(f"The database now belongs to cluster {cluster_id}.")


async def _adopt(url: str, cluster_id: str) -> None:
    store = store_at(url)
    try:
        async with asyncio.timeout(60):
            await store.adopt(cluster_id)
    finally:
        await store.close()


if __name__ == "__main__":
    main()
