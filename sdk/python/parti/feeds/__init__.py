"""Feeds: the owner of a partition reads its share of a broker's records and runs the handler.

    parti.Worker(handle, sources=[NatsStream("ORDERS")]).run_forever()

`parti.nats`, `parti.redis` and `parti.kafka` have sources; `Source` is the interface for other
brokers. `Feed` adds settings to a source: where to start, dead letters, where positions are kept.
"""

from parti.feeds._feed import Feed, FeedMessage
from parti.feeds._source import Gap, Progress, Record, Source, SourceError

__all__ = ["Feed", "FeedMessage", "Gap", "Progress", "Record", "Source", "SourceError"]
