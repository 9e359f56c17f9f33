"""The secret by which an application in a web server knows the host."""

import pytest

from parti_host import limits
from parti_host.manifest import fetch_manifest
from parti_host.settings import read_settings
from parti_http1_client.dialling import Endpoint
from tests.parti.entities.kinds import Log
from tests.parti_host.hosted import Hosted
from tests.support.waiting import until


@pytest.mark.parametrize("secret", ["s3cret", ""])
async def test_every_request_carries_the_secret_if_there_is_one(app, monkeypatch, secret):
    monkeypatch.setattr(limits, "PROBE_EVERY_S", 0.01)
    async with Hosted(app) as box:
        box.secret = secret
        await box.restart()
        app.secrets.clear()
        await box.entity(Log, "a").add("x")
        await until(lambda: len(app.secrets) == 2)
    assert app.secrets == {("GET", secret or None), ("POST", secret or None)}


@pytest.mark.parametrize("is_private", [False, True])
async def test_an_application_that_may_accept_web_clients_is_logged(app, caplog, is_private):
    app.is_private = is_private
    async with Hosted(app):
        assert ("may be exposed" in caplog.text) != is_private


async def test_a_rejected_host_names_the_remedy(app):
    app.manifest_status = 403
    with pytest.raises(ValueError, match="the same PARTI_HOST_SECRET"):
        await fetch_manifest(Endpoint("127.0.0.1", app.port), "other")


@pytest.mark.parametrize("secret", ["hunter2\r\nx: y", "hunter2 b", "hunter2ä"])
def test_a_secret_that_no_header_can_carry_is_rejected_without_quoting_it(secret):
    given = {"PARTI_HOST_APP_URL": "http://127.0.0.1:1"}
    assert read_settings(given | {"PARTI_HOST_SECRET": "a+/=\n"}).secret == "a+/="
    with pytest.raises(ValueError, match="PARTI_HOST_SECRET") as raised:
        read_settings(given | {"PARTI_HOST_SECRET": secret})
    assert "hunter2" not in str(raised.value)
