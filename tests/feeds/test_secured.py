"""Real brokers that require TLS and a password; NATS and Redis also require a client
certificate.
"""

import asyncio
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from aiokafka.errors import KafkaError
from nats import errors
from redis import RedisError

import parti
from parti.kafka import KafkaTopic
from parti.nats import NatsStream
from parti.redis import RedisStreams
from parti.testing import FakeSidecar
from tests.feeds.commands import parti_command
from tests.feeds.memory import Seen, stored
from tests.feeds.servers import PASSWORD, USER, Broker, Nats, certificate, running
from tests.process.ports import HOST
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external]


def url_of(scheme: str, broker: Broker, password: str = PASSWORD) -> str:
    return f"{scheme}://{USER}:{quote(password, safe='')}@{HOST}:{broker.secured_port}"


def source_at(broker: Broker, name: str, password: str, trusted: Path) -> Any:
    own = certificate(broker.folder)
    if broker.kind == "redis":
        files = {"ssl_ca_certs": str(trusted), "ssl_certfile": str(own)}
        return RedisStreams(name, url_of("rediss", broker, password), partitions=1, **files)
    context = ssl.create_default_context(cafile=trusted)
    context.load_cert_chain(own)
    if broker.kind == "nats":
        return NatsStream(name, url_of("tls", broker, password), tls=context)
    login = {"sasl_plain_username": USER, "sasl_plain_password": password}
    address = f"{HOST}:{broker.secured_port}"
    return KafkaTopic(name, address, security_protocol="SASL_SSL", ssl_context=context, **login)


@pytest.fixture
def secured(broker: Broker, tmp_path: Path) -> Iterator[Broker]:
    if broker.kind == "kafka":  # it starts slowly, so the shared one has a listener for this
        yield broker
    else:
        with running(broker.kind, tmp_path, secured=True) as own:
            yield own


def connected_to(broker: Broker) -> bool:
    return any(
        one.get_extra_info("peername") == (HOST, broker.secured_port) and one._sock
        for one in asyncio.get_running_loop()._transports.values()
    )


async def stream_at(broker: Broker) -> str:
    if broker.kind != "nats":
        return await broker.stream()
    own = certificate(broker.folder)
    access = f"--server {url_of('tls', broker)} --tls-ca {own} --tls-cert {own} --tls-key {own}"
    await parti_command(f"nats prepare SAFE --subject 'safe.*' --partitions 1 {access}")
    return "SAFE"


async def test_only_the_right_password_and_a_trusted_server_give_records(
    secured: Broker, sidecar: FakeSidecar, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    name, own, seen = await stream_at(secured), certificate(secured.folder), Seen()
    async with source_at(secured, name, PASSWORD, own) as source:
        await source.publish("a", "1")
    for password, trusted, cause in [
        (f"{PASSWORD}x", own, "auth"),
        (PASSWORD, certificate(tmp_path), "certificate"),
    ]:
        caplog.clear()
        with pytest.raises((OSError, errors.Error, RedisError, KafkaError)) as raised:
            async with source_at(secured, name, password, trusted):
                pass
        reported = f"{raised.value!r} {raised.value} {caplog.text}".lower()  # aiokafka only logs it
        assert (cause in reported, "sesame" in reported) == (True, False), reported
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: seen.texts == ["1"] and one.lag == 0)
    await eventually(lambda: not connected_to(secured), "the TLS connections are closed")


async def test_a_tls_url_is_refused_by_a_server_without_tls(nats: Nats) -> None:
    with pytest.raises(errors.SecureConnWantedError):
        async with NatsStream("ANY", url_of("tls", nats)):
            pass
