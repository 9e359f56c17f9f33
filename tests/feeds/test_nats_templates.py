"""Streams whose publishers choose the partition: literal keys, seeds, and corrected templates."""

import secrets

import pytest
import xxhash

import parti
from parti.feeds import SourceError
from parti.nats import NatsStream, prepare, stream_config
from parti.testing import FakeSidecar
from tests.feeds.commands import parti_command
from tests.feeds.memory import Seen

pytestmark = pytest.mark.external

ENCODED, LITERAL = "@.{key}.{partition}", "@.{{key}}.{{partition}}"


def subject(token, key=None, seed=0):
    return f"@.{token}.{xxhash.xxh3_64_intdigest((key or token).encode(), seed) % 64}"


async def stream_with(nats, subjects, records=(), stored=None):
    """Create a stream whose name replaces `@`, with the metadata that `prepare` once accepted."""
    name = f"s{secrets.token_hex(4)}"
    config = {"name": name, "subjects": [one.replace("@", name) for one in subjects]}
    if stored:
        config["metadata"] = stream_config(name, stored.replace("@", name), 64)["metadata"]
    await nats.call("STREAM.CREATE", name, config)
    for record in records:
        await nats.publish(record.replace("@", name), 1)
    return name


async def test_a_literal_key_with_a_seed_runs_as_it_is_written(nats):
    keys, seen = ["John%20Doe", "a%2Fb", "50%"], Seen()
    name = await stream_with(nats, ["@.>"], [subject(key, seed=42) for key in keys])
    line = f"nats prepare {name} --subject {LITERAL.replace('@', name)} --partitions 64"
    line += f" --server {nats.address} --hash"
    assert "xxh3:SEED" in await parti_command(f"{line} xxh3:x", fails=True)
    assert "updated" in await parti_command(f"{line} XXH3:042")
    source = NatsStream(name, nats.address, key_hash="xxh3:42")
    async with (
        FakeSidecar(partitions=64) as sidecar,
        parti.Worker(seen, sidecar.address, sources=[source]),
    ):
        await seen.wait(3)
        await source.publish("John%20Doe", "2")
        await seen.wait(4)
        with pytest.raises(ValueError, match="'John Doe' does not fit"):
            await source.publish("John Doe")
    assert seen.by_key() == {"John%20Doe": [1, 2], "a%2Fb": [1], "50%": [1]}


@pytest.mark.parametrize(
    ("subjects", "records", "stored", "template", "key_hash", "expected"),
    [
        (["@.*.*"], [], None, "typo.{key}.{partition}", None, "matches no subject"),
        (["@.*.*"], [], None, "@.x.{key}.{partition}", None, "matches no subject"),
        (["@.*.0", "@.*.1"], [], None, LITERAL, None, "updated"),
        (["@.*.*"], [], "typo.{key}.{partition}", LITERAL, None, "updated"),
        (["@.>"], [subject("a")], "@.x.{key}.{partition}", LITERAL, None, "updated"),
        (["@.>"], [], ENCODED, "@.x.{key}.{partition}", None, "use its layout"),
        (["@.>"], [], ENCODED, LITERAL, None, "updated"),
        (["@.>"], [subject("a"), subject("a%20b")], ENCODED, LITERAL, None, "updated"),
        (["@.>"], [subject("a%20b", "a b")], ENCODED, LITERAL, None, "would misread"),
        (["@.>"], [subject("a%20b")], LITERAL, ENCODED, None, "would misread"),
        (["@.>"], [subject("a", seed=42)], ENCODED, LITERAL, "xxh3:42", "updated"),
        (["@.>"], [subject("a")], LITERAL, LITERAL, "xxh3:42", "would misread"),
        (["@.>"], [subject("a")], LITERAL, LITERAL, "xxh3:0", "unchanged"),
    ],
)
async def test_prepare_accepts_only_a_layout_that_reads_the_stream(
    nats, subjects, records, stored, template, key_hash, expected
):
    name = await stream_with(nats, subjects, records, stored)
    config = stream_config(name, template.replace("@", name), 64, key_hash=key_hash)
    try:
        outcome = await prepare(config, nats.address)
    except SourceError as error:
        outcome = str(error)
    assert expected in outcome
    now = (await nats.call("STREAM.INFO", name))["config"]["metadata"]
    assert (config["metadata"].items() <= now.items()) == (expected in ("updated", "unchanged"))


async def test_a_source_refuses_a_template_only_if_it_could_get_no_record(nats):
    name = await stream_with(nats, ["@.>"], [subject("a")])
    await nats.call("STREAM.UPDATE", name, {"name": name, "subjects": [f"retired.{name}"]})
    async with NatsStream(name, nats.address, subject=LITERAL.replace("@", name), partitions=64):
        pass
    with pytest.raises(SourceError, match="matches no subject"):
        await NatsStream(name, nats.address, subject="x.{partition}", partitions=64).__aenter__()


@pytest.mark.parametrize(("stored", "given"), [(ENCODED, LITERAL), (LITERAL, ENCODED)])
async def test_the_metadata_decides_how_keys_are_encoded(nats, stored, given):
    name = await stream_with(nats, ["@.>"], stored=stored)
    async with NatsStream(name, nats.address, subject=given.replace("@", name)) as source:
        assert source._layout.template.is_literal == (stored == LITERAL)
