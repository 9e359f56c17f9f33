"""A URL that cannot be read is refused at once, and no part of its password is shown."""

import traceback
from collections.abc import Callable
from functools import partial

import pytest

from parti.feeds import Feed, Source
from parti.feeds._settings import servers_of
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
        (REDIS, "redis+sentinel://:sesame/1@127.0.0.1/shop"),
        (REDIS, "redis+sentinel://:sesame?1@127.0.0.1/shop"),
        (REDIS, "redis+sentinel://:sesame@127.0.0.1"),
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


@pytest.mark.parametrize("source", [REDIS, NatsStream, KafkaTopic])
def test_a_url_in_place_of_the_name_is_not_quoted(source: Callable[..., Source]) -> None:
    url = "tls://shop:sesame@127.0.0.1"
    with pytest.raises(ValueError, match="a URL") as raised:
        Feed(source(url, "127.0.0.1"))
    assert "sesame" not in str(raised.value)


def test_valid_urls_are_accepted() -> None:
    REDIS("orders", "rediss://shop:a%2Fb@[::1]:6380/2")
    REDIS("orders", "redis://127.0.0.1?password=a@b")
    REDIS("orders", "unix:///run/redis@shop/socket")
    NatsStream("orders", "shop:a@b@127.0.0.1, tls://[::1]")


@pytest.mark.parametrize("scheme", ["SSL", "sasl_ssl"])
def test_a_kafka_tls_scheme_requires_a_tls_security_protocol(scheme: str) -> None:
    with pytest.raises(ValueError, match=f'security_protocol="{scheme.upper()}"'):
        KafkaTopic("orders", f"{scheme}://127.0.0.1:9093")
    KafkaTopic("orders", f"{scheme}://127.0.0.1:9093", security_protocol=scheme.upper())


@pytest.mark.parametrize("source", [REDIS, NatsStream, KafkaTopic])
def test_a_name_from_an_unset_variable_is_refused(source: Callable[..., object]) -> None:
    with pytest.raises(TypeError, match="None"):
        source(None)


def test_servers_may_be_separated_by_commas_semicolons_or_spaces() -> None:
    assert servers_of("a:1 b:2;c, d", "", "") == ["a:1", "b:2", "c", "d"]
    assert servers_of("u:x;y@a,b", "", "") == ["u:x;y@a", "b"]
