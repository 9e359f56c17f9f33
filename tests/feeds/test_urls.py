"""A URL that cannot be read is refused at once, and no part of its password is shown."""

from __future__ import annotations

import traceback
from collections.abc import Callable
from functools import partial

import pytest

from parti.kafka import KafkaTopic
from parti.nats import NatsStream
from parti.redis import RedisStreams

REDIS = partial(RedisStreams, partitions=1)


@pytest.mark.parametrize(
    ("source", "url"),
    [
        (REDIS, "redis://:sesame/1@127.0.0.1"),
        (REDIS, "redis://:sesame?1@127.0.0.1"),
        (REDIS, "redis://:1#sesame@127.0.0.1"),
        (NatsStream, "nats://shop:sesame/1@127.0.0.1"),
        (NatsStream, "nats://shop:sesame,1@127.0.0.1"),
        (NatsStream, "nats://sesame/1@127.0.0.1"),
        (KafkaTopic, "kafka://shop:sesame@127.0.0.1:9092"),
    ],
)
def test_a_password_is_not_taken_for_an_address(source: Callable[..., object], url: str) -> None:
    with pytest.raises(ValueError, match="password") as raised:
        source("orders", url)
    assert "sesame" not in "".join(traceback.format_exception(raised.value))


def test_sound_urls_pass() -> None:
    REDIS("orders", "rediss://shop:a%2Fb@[::1]:6380/2")
    REDIS("orders", "redis://127.0.0.1?password=a@b")
    REDIS("orders", "unix:///run/redis@shop/socket")
    NatsStream("orders", "shop:a@b@127.0.0.1, tls://[::1]")
