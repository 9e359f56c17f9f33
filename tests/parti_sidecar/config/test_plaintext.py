"""Beyond loopback, a sidecar needs certificates or the setting `plaintext`."""

import pytest
import yaml

from parti_sidecar.config.sources import ConfigError, load_config, parse_arguments

GATEWAY = {"gateway_routes": "/docs/{key}", "gateway_server_url": "http://localhost:80"}
BASE = {"data_dir": "data", "advertise_address": "a.example:5101"}


@pytest.fixture(params=["file", "variables"])
def refusal(request, tmp_path):
    """Return a function that loads settings, and returns their problems."""

    def load(**given):
        settings, file = BASE | given, tmp_path / "sidecar.yaml"
        file.write_text(yaml.safe_dump(settings))
        variables = {f"PARTI_{name.upper()}": str(value) for name, value in settings.items()}
        environ = {"PARTI_CONFIG": str(file)} if request.param == "file" else variables
        try:
            load_config(parse_arguments([], "0"), environ)
        except ConfigError as error:
            return str(error)
        return ""

    return load


@pytest.mark.parametrize("host", ["10.0.0.1", "0.0.0.0", "[::]", "[fd00::1]"])
@pytest.mark.parametrize("name", ["peer_address", "admin_address"])
def test_an_open_port_needs_one_of_the_two(refusal, name, host):
    given = {name: f"{host}:7000"}
    for said in (refusal(**given), refusal(**given, plaintext=False)):
        assert all(words in said for words in (name, host, "tls_dir", "plaintext"))
    assert refusal(**given, plaintext=True) == refusal(**given, tls_dir="tls") == ""


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.0.2", "[::1]"])
def test_loopback_and_the_port_of_probes_need_neither(refusal, host):
    given = {"peer_address": f"{host}:7000", "admin_address": f"{host}:7001"}
    assert refusal(**given, http_address="0.0.0.0:7002") == ""


def test_the_links_count_only_with_a_gateway_and_its_clients_port_never(refusal):
    assert "gateway_link_address" in refusal(**GATEWAY, gateway_link_address="0.0.0.0:7000")
    assert refusal(gateway_link_address="0.0.0.0:7000") == ""
    assert refusal(**GATEWAY, gateway_address="0.0.0.0:7000") == ""
