"""The limits of feeds."""

from parti.feeds import _limits as feeds
from parti.feeds._feed import NAME_CHARS_MAX as FEED_NAME_CHARS_MAX
from parti.nats._subscription import WAITING_BYTES_MAX, WAITING_MAX
from parti_kv import limits as kv
from parti_sidecar.metrics.feeds import PAGES_MAX
from tools.limit_tables.rows import (
    row,
    size,
    span,
)

FEEDS = (
    row(
        "The name of a feed",
        f"{FEED_NAME_CHARS_MAX} characters",
        "It is refused.",
        "feeds/test_feeds.py::test_the_name_of_a_feed_has_a_limit",
    ),
    row(
        "A position in a source of your own",
        f"{feeds.POSITION_CHARS_MAX} characters",
        "The partition's feed stops with an error.",
        "feeds/test_feeds.py::test_a_position_has_a_limit",
    ),
    row(
        "The records of a partition that are read but not done",
        f"`partition_credits`, but at most {feeds.WINDOW_RECORDS_MAX:,} or "
        f"{size(feeds.WINDOW_BYTES_MAX)}, plus one fetch",
        "Reading pauses. A single larger record still runs.",
        "feeds/test_feeds.py::test_reading_ahead_is_bounded_in_bytes",
    ),
    row(
        "The messages of core NATS that wait in a partition",
        f"{WAITING_MAX:,} or {size(WAITING_BYTES_MAX)}",
        "Additional ones are dropped and logged. A feed counts a gap.",
        "feeds/test_nats_subjects.py::test_messages_beyond_the_limit_are_dropped_as_a_gap",
        "consumers/test_static.py::test_a_subscriber_reports_the_messages_beyond_its_limit",
    ),
    row(
        "The time to open a source, find a position or store a dead letter",
        span(feeds.CALL_S_MAX * 1000),
        "The feed reports the error and tries again.",
        "feeds/test_timeouts.py::test_a_source_that_hangs_while_it_opens_is_opened_again",
    ),
    row(
        "The NATS subjects or Redis keys that are searched for stray records",
        feeds.STRAY_NAMES_MAX,
        "Only likely places are searched, also if NATS subjects exceed half of `max_payload`, or "
        f"{feeds.STRAY_TRANSFORMED_MAX:,} with a transform. If none is found there, the count is "
        "unknown.",
        "feeds/test_strays.py::test_redis_streams_with_other_numbers_are_strays",
    ),
    row(
        "The checkpoints that the metrics read, one for each partition of each feed",
        PAGES_MAX * kv.RANGE_ITEMS_MAX,
        "The feeds run, but the metrics leave out the further checkpoints.",
        "feeds/test_metrics.py::test_a_scrape_reads_a_limited_number_of_checkpoints",
    ),
)
