"""`parti nats`: prepare NATS JetStream streams for feeds."""

import asyncio
import ssl
from typing import Any

import click

from parti_cli import output
from parti_cli.errors import CliError
from parti_cli.params.numbers import Seconds, Size, Whole
from parti_cli.params.paths import HomePath

__all__ = ["nats"]

_FILE = HomePath(exists=True, dir_okay=False)


class _Hash(click.Choice[str]):
    """The name of a hash. xxh3 may have a seed, which `parti.nats` checks."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        name, colon, seed = str(value).partition(":")
        return super().convert(name.strip(), param, ctx) + colon + seed.strip()


@click.group()
def nats() -> None:
    """Prepare NATS JetStream streams for workers to read."""


@nats.command()
@click.argument("stream")
@click.option("--subject", required=True, help="The publishers' subject, like 'orders.*'.")
@click.option(
    "--partitions",
    type=Whole(1, 65_536),
    required=True,
    help="The cluster's partition count, or a divisor of it.",
)
@click.option(
    "--hash",
    "key_hash",
    type=_Hash(["xxh3", "fnv1a", "murmur2", "crc32"], case_sensitive=False),
    help="Hash of publishers that fill in {partition}; default xxh3. xxh3:42 has the seed 42.",
)
@click.option("--copy-of", metavar="STREAM", help="Copy the records of an existing stream.")
@click.option(
    "--replicas", type=Whole(1, 5), default=1, help="Replicas of a new stream; default 1."
)
@click.option(
    "--max-age",
    type=Seconds(min=0),
    default=0.0,
    metavar="SECONDS",
    help="Retention of a new stream; default no limit.",
)
@click.option(
    "--max-bytes",
    type=Size(min=1),
    metavar="SIZE",
    help="Size limit of a new stream, like 10GiB; default none.",
)
@click.option("--domain", metavar="NAME", help="JetStream domain, if not the server's own.")
@click.option("--server", metavar="URL,...", help="Default NATS_URL, then 127.0.0.1:4222.")
@click.option("--creds", type=_FILE, envvar="NATS_CREDS", help="Credentials; or NATS_CREDS.")
@click.option("--tls-ca", type=_FILE, envvar="NATS_CA", help="Trusted CA; or NATS_CA.")
@click.option(
    "--tls-cert", type=_FILE, envvar="NATS_CERT", help="Client certificate; or NATS_CERT."
)
@click.option("--tls-key", type=_FILE, envvar="NATS_KEY", help="Client key; or NATS_KEY.")
@click.option("--dry-run", is_flag=True, help="Print the configuration as JSON; do not connect.")
def prepare(stream: str, subject: str, partitions: int, **options: Any) -> None:
    """Create a stream whose subjects contain the partition, or check an existing one.

    The server computes the partition from the first * of the subject, or from {key}. With
    {partition} in the subject publishers compute it. Workers read this from the stream's metadata.
    """
    try:
        import parti.nats  # noqa: PLC0415 - an extra, and slow to import

        config = parti.nats.stream_config(
            stream.strip(),
            subject.strip(),
            partitions,
            key_hash=options["key_hash"],
            copy_of=options["copy_of"],
            num_replicas=options["replicas"],
            max_age=int(options["max_age"] * 1e9),
            **({"max_bytes": options["max_bytes"]} if options["max_bytes"] else {}),
        )
        if options["dry_run"]:
            output.document(config)
            return
        done = asyncio.run(parti.nats.prepare(config, options["server"], **_access(options)))
    except Exception as error:  # noqa: BLE001 - the extra's exception classes cannot be imported here
        raise CliError(str(error) or type(error).__name__) from None
    output.echo(f"stream {config['name']} {done}: {partitions} partitions")


def _access(options: dict[str, Any]) -> dict[str, Any]:
    """Return the keywords with which `parti.nats.prepare` connects."""
    trusted, own, key = options["tls_ca"], options["tls_cert"], options["tls_key"]
    if key and not own:
        raise ValueError("--tls-key needs --tls-cert")
    tls = ssl.create_default_context(cafile=trusted) if trusted or own else None
    if tls and own:
        tls.load_cert_chain(own, key)
    return {"user_credentials": options["creds"], "tls": tls, "domain": options["domain"]}
