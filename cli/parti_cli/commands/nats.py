"""`parti nats`: makes a stream of NATS JetStream fit for feeds."""

from __future__ import annotations

import asyncio
import ssl
from typing import Any

import click

from parti_cli import output
from parti_cli.errors import CliError
from parti_cli.params.numbers import Seconds, Whole
from parti_cli.params.paths import HomePath
from parti_common.text.user_input import bare

__all__ = ["nats"]

_FILE = HomePath(exists=True, dir_okay=False)


@click.group()
def nats() -> None:
    """Make a stream of NATS JetStream fit for workers to read."""


@nats.command()
@click.argument("stream")
@click.option("--subject", required=True, help="As publishers write it, like 'orders.*'.")
@click.option(
    "--partitions",
    type=Whole(1, 65_536),
    required=True,
    help="The cluster's number, or a divisor of it.",
)
@click.option(
    "--hash",
    "key_hash",
    type=click.Choice(["xxh3", "fnv1a", "murmur2", "crc32"], case_sensitive=False),
    help="Of publishers that fill in {partition}; default xxh3.",
)
@click.option("--copy-of", metavar="STREAM", help="Take the records of a stream that exists.")
@click.option("--replicas", type=Whole(1, 5), default=1, help="Of a new stream; default 1.")
@click.option(
    "--max-age",
    type=Seconds(min=0),
    default=0.0,
    metavar="SECONDS",
    help="Of the records of a new stream; default no limit.",
)
@click.option("--server", metavar="URL,...", help="Default NATS_URL, then 127.0.0.1:4222.")
@click.option("--creds", type=_FILE, envvar="NATS_CREDS", help="Credentials; or NATS_CREDS.")
@click.option("--tls-ca", type=_FILE, envvar="NATS_CA", help="Whom to trust; or NATS_CA.")
@click.option("--tls-cert", type=_FILE, envvar="NATS_CERT", help="The client's; or NATS_CERT.")
@click.option("--tls-key", type=_FILE, envvar="NATS_KEY", help="Its key; or NATS_KEY.")
@click.option("--dry-run", is_flag=True, help="Print the configuration as JSON; do not connect.")
def prepare(stream: str, subject: str, partitions: int, **options: Any) -> None:
    """Make a stream whose subjects hold the partition; or check one that exists.

    The server computes the partition from the first * of the subject, or from {key}. With
    {partition} in the subject publishers do that. The stream's metadata tells workers which it is.
    """
    try:
        import parti.nats  # noqa: PLC0415 - an extra, and slow to import

        config = parti.nats.stream_config(
            bare(stream),
            bare(subject),
            partitions,
            key_hash=options["key_hash"],
            copy_of=options["copy_of"],
            num_replicas=options["replicas"],
            max_age=int(options["max_age"] * 1e9),
        )
        if options["dry_run"]:
            output.document(config)
            return
        done = asyncio.run(parti.nats.prepare(config, options["server"], **_access(options)))
    except Exception as error:  # noqa: BLE001 - the extra's own errors cannot be named here
        raise CliError(str(error) or type(error).__name__) from None
    click.echo(f"stream {config['name']} {done}: {partitions} partitions")


def _access(options: dict[str, Any]) -> dict[str, Any]:
    trusted, own, key = options["tls_ca"], options["tls_cert"], options["tls_key"]
    if key and not own:
        raise ValueError("--tls-key needs --tls-cert")
    tls = ssl.create_default_context(cafile=trusted) if trusted or own else None
    if tls and own:
        tls.load_cert_chain(own, key)
    return {"user_credentials": options["creds"], "tls": tls}
