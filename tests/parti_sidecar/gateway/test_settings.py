"""The values of the gateway's settings, and what its process imports."""

import subprocess
import sys

import pytest

from parti_cli.dev.launching import import_path_environment
from parti_common.settings.kinds import BadValueError
from parti_sidecar.config.settings import EvictPath, Routes, ServerUrl
from parti_sidecar.config.sources import ConfigError, dump_config, load_config, parse_arguments
from parti_sidecar.gateway.service import GatewayService
from parti_sidecar.metrics.meters import Meters

GRPC = "--gateway-protocol=gRPC"
ROUTE = '[{"path":"/a","header":"X"}]'


@pytest.mark.parametrize(
    ("kind", "raw", "value"),
    [
        (Routes(), '[ {"header": "X", "path": "/a/", "mint": false} ]', ROUTE),
        (Routes(), "/a,header=X", ROUTE),
        (Routes(), ["/a,header=X"], ROUTE),
        (Routes(), "[]", ""),
        (ServerUrl(), "HTTP://127.0.0.1:8080/", "http://127.0.0.1:8080"),
        (ServerUrl(), "localhost:8080", "http://localhost:8080"),
        (ServerUrl(), "unix:/run/app.sock", "unix:/run/app.sock"),
        (EvictPath(), "", ""),
    ],
)
def test_a_value_has_one_form_that_parses_to_itself(kind, raw, value):
    assert kind.parse(raw) == kind.parse(value) == value


@pytest.mark.parametrize(
    ("kind", "raw", "named"),
    [
        (Routes(), "docs", "not JSON"),
        (ServerUrl(), "http://127.0.0.1:8080/app", "no path"),
        (ServerUrl(), "10.0.0.1:8080", "loopback"),
        (EvictPath(), "/cache", "{key}"),
    ],
)
def test_an_invalid_value_is_refused_with_its_cause(kind, raw, named):
    with pytest.raises(BadValueError, match=named):
        kind.parse(raw)


def loaded(*flags):
    given = ["--data-dir=d", "--gateway-server-url=localhost:1", "--gateway-routes=/a,header=X"]
    return load_config(parse_arguments([*given, *flags], ""), {})


@pytest.mark.parametrize(
    ("flags", "named"),
    [
        (["--gateway-evict-path=/shop.Carts/Forget"], "{key}"),
        ([GRPC, "--gateway-evict-path=/cache/{key}"], "must name a method"),
        ([GRPC, "--gateway-health-path=/healthz"], "must name a method"),
        ([GRPC, "--gateway-routes=/a,header=Tenant-Bin"], "Tenant-Bin"),
        ([GRPC, "--gateway-routes=/a,header=grpc-timeout"], "grpc-timeout"),
    ],
)
def test_paths_and_routes_must_fit_the_protocol(flags, named):
    assert loaded(GRPC, "--gateway-evict-path=/shop.Carts/Forget").gateway_protocol == "grpc"
    with pytest.raises(ConfigError, match=named):
        loaded(*flags)


@pytest.mark.parametrize(
    ("flags", "waits_ms"),
    [
        (["--gateway-wait-ms=1s"], (1_000, 1_750)),
        (["--gateway-wait-ms=1s", "--gateway-save-ms=1250"], (1_000, 1_000)),
        (["--gateway-finish-ms=8s"], (13_000, 13_000)),
        ([], (10_000, 13_000)),
        (["--handover-ms=15s"], (10_000, 18_000)),
        (["--handover-ms=15s", "--gateway-finish-ms=1s"], (10_000, 10_000)),
    ],
)
def test_the_gateway_process_gets_the_derived_waits(flags, waits_ms):
    addresses = "--gateway-address=127.0.0.1:0", "--gateway-link-address=127.0.0.1:0"
    service = GatewayService(loaded(*flags, *addresses), None, Meters())
    service.close()
    settings = service._launch().settings
    assert (settings.wait_ms, settings.owner_wait_ms) == waits_ms


def test_only_a_given_save_time_has_to_fit_into_the_handover_as_a_whole(tmp_path):
    flags = ["--data-dir=d", "--gateway-routes=/{key}", "--gateway-server-url=http://127.0.0.1:80"]
    config = load_config(parse_arguments([*flags, "--handover-ms=5501"], ""), {})
    (file := tmp_path / "printed.yaml").write_text(dump_config(config))
    assert load_config(parse_arguments([f"--config={file}"], ""), {}) == config
    with pytest.raises(ConfigError, match="1250"):
        load_config(parse_arguments([f"--config={file}", "--gateway-save-ms=1250"], ""), {})


@pytest.mark.parametrize(("wait", "warns"), [("5500ms", True), ("6s", False)])
def test_a_wait_that_a_graceful_move_can_outlast_gives_a_warning(caplog, wait, warns):
    flags = [
        "--data-dir=d",
        "--role=router",
        "--gateway-routes=/{key}",
        f"--gateway-wait-ms={wait}",
    ]
    config = load_config(parse_arguments([*flags, "--gateway-address=127.0.0.1:0"], ""), {})
    GatewayService(config, None, Meters()).close()
    assert ("gateway_wait_ms" in caplog.text) == warns


@pytest.mark.slow
def test_the_gateway_process_does_not_import_grpc():
    script = "import sys, parti_sidecar.gateway_main; sys.exit('grpc' in sys.modules)"
    subprocess.run([sys.executable, "-c", script], env=import_path_environment(), check=True)
