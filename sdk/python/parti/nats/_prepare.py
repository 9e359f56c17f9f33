"""Create or adapt a stream for feeds, without ever changing the partition of an existing record."""

import logging
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal

from parti.feeds import SourceError
from parti.feeds._hashes import KeyHash
from parti.feeds._retries import describe
from parti.feeds._strays import stray_text
from parti.nats._layout import Layout, stored_layout
from parti.nats._server import ApiError, NoStreamError, Server, checked_name
from parti.nats._strays import check_subjects, reads_nothing, strays_of, subjects_of
from parti.nats._subjects import includes

logger = logging.getLogger("parti.feeds")

CONSUMERS_MIN: Final = 4_096
# Consumers to allow per partition: 2 feeds, times a 4-way split, doubled while partitions move.
CONSUMERS_PER_PARTITION: Final = 16
_TOO_MANY_CONSUMERS: Final = 10_026
_MAX_BYTES_REQUIRED: Final = 10_113


def stream_config(
    stream: str,
    subject: str,
    partitions: int,
    *,
    key_hash: KeyHash | None = None,
    copy_of: str | None = None,
    **settings: Any,
) -> dict[str, Any]:
    """Return the JetStream configuration of a partitioned stream.

    Args:
        stream: its name.
        subject: as publishers write it: "orders.{key}", or "orders.{partition}.{key}".
        partitions: as many as the cluster has, or a divisor of that.
        key_hash: the hash of publishers that choose the partition; default "xxh3". "xxh3:42" has
            the seed 42.
        copy_of: an unpartitioned stream whose existing and future records are copied.
        **settings: further fields, such as `num_replicas`.
    """
    layout = Layout(subject, partitions, key_hash)
    template = layout.template
    config = {
        "name": checked_name(stream),
        "retention": "limits",
        "storage": "file",
        "max_consumers": _default_consumers(partitions),
        **settings,
        "metadata": {**settings.get("metadata", {}), **layout.metadata()},
    }
    if not template.transformed:
        if copy_of:
            raise ValueError("a stream with the partition in its subjects needs no copy")
        return config | {"subjects": [template.subjects]}
    transform = template.transform(partitions)
    if copy_of:
        source = {"name": checked_name(copy_of), "subject_transforms": [transform]}
        return config | {"sources": [source]}
    return config | {"subjects": [template.subjects], "subject_transform": transform}


async def prepare(
    config: Mapping[str, Any],
    servers: str | Sequence[str] | None = None,
    *,
    domain: str | None = None,
    **options: Any,
) -> Literal["created", "updated", "unchanged"]:
    """Create the stream that `stream_config` describes. An existing stream keeps its other
    settings, and gets back a transform that it has lost. Its stray records are logged. Its template
    or hash is corrected if its records fit the new one.

    Raise SourceError if an existing stream does not fit, or if a new copy has no original or would
    take records from it. `domain` is the JetStream domain, and `options` are passed to
    `nats.connect`.
    """
    server = Server(config["name"], servers, options, domain)
    try:
        try:
            info = await server.info()
        except NoStreamError:
            for source in config.get("sources") or ():
                if not source.get("external"):  # in another account or domain
                    await _check_original(Server(source["name"], servers, options, domain), source)
            await _create(server, config)
            return "created"
        if (layout := stored_layout(config)) is None:
            raise ValueError("the configuration has to come from stream_config")
        await _log_strays(server, layout, info["state"])
        lost = "subject_transform" in config and await _lost_transform(server, info, layout)
        corrects = await _corrects(server, info["config"], layout)
        changed = _adapted(info, config, layout, restore=lost, corrects=corrects)
        await check_subjects(server, layout, changed)
        if changed == info["config"]:
            return "unchanged"
        await server.call("STREAM.UPDATE", changed)
        if corrects:
            logger.warning(
                "stream %s had the layout %s: restart its workers and publishers. If that template "
                "missed records, go back to them with `parti feeds set-position`",
                server.stream,
                stored_layout(info["config"]),
            )
        return "updated"
    finally:
        await server.close()


async def _check_original(original: Server, source: Mapping[str, Any]) -> None:
    """Raise SourceError unless a copy's original exists, and would keep its records.

    A work queue deletes each copied record for which it has no other consumer.
    """
    name = original.stream
    try:
        if (await original.info())["config"]["retention"] != "workqueue":
            return
        filters = await _durable_filters(original)
    except NoStreamError:
        raise SourceError(
            f"there is no stream {name} to copy: check the name, or create it"
        ) from None
    except (ApiError, ConnectionError) as error:
        raise SourceError(
            f"cannot check whether a copy would empty stream {name}: {error}; let this user "
            "read the stream and its consumers, and try again"
        ) from None
    finally:
        await original.close()
    for subject in [one["src"] for one in source.get("subject_transforms") or ()] or [">"]:
        if not any(includes(one, subject) for one in filters):
            raise SourceError(
                f"the work queue {name} has no durable consumer of all of {subject}, so a copy "
                "would take its records: create that consumer first, and keep it"
            )


async def _durable_filters(server: Server) -> list[str]:
    """Return the subject filters of a stream's durable consumers."""
    configs: list[Mapping[str, Any]] = []
    while page := (await server.call("CONSUMER.LIST", {"offset": len(configs)}))["consumers"]:
        configs += (one["config"] for one in page)
    return [
        subject
        for one in configs
        if one.get("durable_name") and not one.get("sourcing")
        for subject in one.get("filter_subjects") or [one.get("filter_subject") or ">"]
    ]


async def _log_strays(server: Server, layout: Layout, state: Mapping[str, Any]) -> None:
    """Warn of stray records. The count is only advice, so its failure is only logged."""
    try:
        if strays := await strays_of(server, layout, state):
            logger.warning("stream %s: %s", server.stream, stray_text(strays))
    except Exception as error:  # noqa: BLE001 - any error of the broker's client
        logger.warning("stream %s: cannot count stray records: %s", server.stream, describe(error))


def _default_consumers(partitions: int) -> int:
    return max(CONSUMERS_MIN, CONSUMERS_PER_PARTITION * partitions)


async def _create(server: Server, config: Mapping[str, Any]) -> None:
    """Create the stream. If the account allows fewer consumers than the default, use its limit."""
    try:
        await server.call("STREAM.CREATE", config)
    except ApiError as error:
        if error.code == _MAX_BYTES_REQUIRED:
            text = f"this account requires a size limit for stream {server.stream}: set --max-bytes"
            raise SourceError(text) from None
        layout = stored_layout(config)
        if error.code != _TOO_MANY_CONSUMERS or layout is None:
            raise
        allowed = _consumer_limit(await server.account_info(), config.get("num_replicas") or 1)
        if not 0 < allowed < config["max_consumers"]:
            raise
        is_default = config["max_consumers"] == _default_consumers(layout.partitions)
        needed = 2 * layout.partitions if is_default else config["max_consumers"]
        if allowed < needed:
            raise SourceError(
                f"this account allows {allowed} consumers, and stream {server.stream} needs "
                f"{needed}: raise the account's max_consumers, or use fewer partitions"
            ) from None
        await _create(server, {**config, "max_consumers": allowed})


def _consumer_limit(account: Mapping[str, Any], replicas: int) -> int:
    """Return the account's limit of consumers, which may depend on the number of replicas."""
    tier = (account.get("tiers") or {}).get(f"R{replicas}", account)
    return int(tier["limits"]["max_consumers"])


async def _lost_transform(server: Server, info: Mapping[str, Any], layout: Layout) -> bool:
    """Return whether the stream's metadata or records show that it had the layout's transform."""
    config, template = info["config"], layout.template
    if config.get("subject_transform") or config.get("subjects") != [template.subjects]:
        return False
    if stored_layout(config) is not None:
        return True  # `Layout.check` compares it
    if not template.shows_transform:
        return False
    subjects, _ = await subjects_of(server, template.filter("*"))
    # The list may have only low partitions, which would also fit a divisor of the former number.
    beyond, _ = await subjects_of(server, template.filter(layout.partitions))
    tokens = {one: template.partition_in(one) or "" for one in (*subjects, *beyond)}
    placed = {subject: int(token) for subject, token in tokens.items() if token.isdecimal()}
    for subject, partition in placed.items():
        if layout.hash_of(template.key_in(subject)) % layout.partitions != partition:
            raise SourceError(
                f"stream {server.stream} has the subject {subject!r}, so its number of partitions "
                f"was not {layout.partitions}: give the former number"
            )
    return bool(placed)


async def _corrects(server: Server, config: Mapping[str, Any], new: Layout) -> bool:
    """Return whether a layout replaces a stored one that misreads what the publishers write.

    Raise SourceError if it would misread a record that the stored one reads. In a large stream,
    only the subjects that fit into one reply are compared.
    """
    old = stored_layout(config)
    if old is None or str(old) == str(new) or old.partitions != new.partitions:
        return False
    if old.template.transformed or new.template.transformed:
        return False
    for subject in (await subjects_of(server, old.template.filter("*")))[0]:
        if old.reads(subject) and not new.reads(subject):
            raise SourceError(
                f"stream {server.stream} has the layout {old}, not {new}, which would misread "
                f"its subject {subject!r}: use its layout"
            )
    if old.agrees_with(new) or await reads_nothing(server, old, config):
        return True
    subjects, _ = await subjects_of(server, new.template.filter("*"))
    return any(new.reads(one) and not old.reads(one) for one in subjects)


def _adapted(
    info: Mapping[str, Any],
    wanted: Mapping[str, Any],
    layout: Layout,
    *,
    restore: bool,
    corrects: bool,
) -> dict[str, Any]:
    config = dict(info["config"])
    metadata = {"metadata": {**(config.get("metadata") or {}), **layout.metadata()}}
    if restore:
        config["subject_transform"] = wanted["subject_transform"]
    elif not layout.is_applied(config) and stored_layout(config) is None:
        in_use = info["state"]["last_seq"] or config.get("subject_transform")
        if in_use or "sources" in wanted or config.get("subjects") != wanted["subjects"]:
            raise SourceError(
                f"stream {config['name']} has records or subjects without a partition: prepare "
                f"a second stream with --copy-of {config['name']}"
            )
        config["subject_transform"] = wanted["subject_transform"]
    layout.check(config | metadata if corrects else config)
    return config | metadata
