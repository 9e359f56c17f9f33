"""When the host gives up on its application."""

from parti_host import limits
from parti_host.application import Application, HostCounts
from parti_host.manifest import read_manifest
from parti_http1_client.dialling import Endpoint
from tests.parti_operator.virtual_time import now_ms, run_virtual


def test_an_application_whose_unix_socket_is_gone_has_ended_at_the_first_probe(tmp_path):
    async def watch():
        manifest = read_manifest(b'{"protocol": 1, "kinds": {"Count": {"methods": {"a": "turn"}}}}')
        application = Application(Endpoint(socket=f"{tmp_path}/gone"), manifest, HostCounts())
        began_ms = now_ms()
        await application.watch(lambda: 5, 60, lambda: 0)
        return application.has_died, now_ms() - began_ms

    assert run_virtual(watch()) == (True, limits.PROBE_EVERY_S * 1000)
