"""The rendered settings are loaded with the sidecar's own config parser, as in a pod."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from parti_operator import names
from parti_operator.children import config_map, grace_period_s
from parti_operator.spec import ClusterSpec
from parti_sidecar.config.settings import Mode, SidecarConfig
from parti_sidecar.config.sources import load_config, parse_arguments
from tests.parti_operator import samples
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.pod_environment import environment


def started(cluster: ClusterSpec, pod: str, folder: Path) -> SidecarConfig:
    """Load the config that a pod's sidecar would get from its file and its environment."""
    file = folder / names.CONFIG_FILE
    file.write_text(config_map(cluster)["data"][names.CONFIG_FILE], encoding="utf-8")
    environ = environment(cluster, pod)
    assert environ["PARTI_CONFIG"] == f"/etc/parti/{names.CONFIG_FILE}"
    return load_config(parse_arguments([], "0"), {**environ, "PARTI_CONFIG": str(file)})


@pytest.mark.parametrize("cluster", [samples.minimal(), samples.full(), samples.ephemeral()])
def test_the_sidecar_accepts_the_rendered_settings(cluster: ClusterSpec, tmp_path: Path) -> None:
    config = started(cluster, "orders-1", tmp_path)
    assert config.name == "orders-1"
    assert config.advertise_address == "orders-1.orders-peers.shop.svc:5101"
    assert config.cluster_id == cluster.ref.uid
    assert config.drain_ms == cluster.timeouts.drain_ms
    assert config.handover_ms == cluster.timeouts.handover_ms
    assert config.worker_grace_ms == cluster.timeouts.worker_grace_ms
    assert config.termination_grace_ms == grace_period_s(cluster) * 1_000
    assert not config.bootstrap
    assert str(config.data_dir).startswith(names.DATA_MOUNT + "/")


def test_only_the_application_api_listens_on_loopback(tmp_path: Path) -> None:
    config = started(samples.minimal(), "orders-0", tmp_path)
    assert config.app_address == "127.0.0.1:5100"
    assert config.peer_address == "0.0.0.0:5101"
    assert config.admin_address == "0.0.0.0:5102"
    assert config.http_address == "0.0.0.0:5103"


def test_members_are_found_by_name_and_by_the_service(tmp_path: Path) -> None:
    config = started(samples.minimal(), "orders-0", tmp_path)
    assert config.join[0] == "orders-0.orders-peers.shop.svc:5101"
    assert config.join[-1] == "orders-peers.shop.svc:5101"
    assert len(config.join) == 6


def test_mode_and_extra_variables_reach_the_sidecar(tmp_path: Path) -> None:
    config = started(samples.full(), "orders-0", tmp_path)
    assert (config.mode, config.available_for_ms) == (Mode.AVAILABLE, 90_000)
    assert config.log_level == "debug"
    assert config.parked_messages_max == 90_000


@pytest.mark.parametrize(
    "timeouts",
    [
        {"drain": "1s", "handover": "100ms"},
        {"drain": "1500ms", "handover": "1499ms"},
        {"drain": "30m", "handover": "28m59s"},
    ],
    ids=str,
)
def test_the_sidecar_accepts_extreme_timeouts(timeouts: dict[str, Any], tmp_path: Path) -> None:
    cluster = cluster_spec(timeouts=timeouts)
    started(cluster, "orders-0", tmp_path)
    needed_ms = cluster.timeouts.drain_ms + cluster.timeouts.handover_ms
    assert grace_period_s(cluster) * 1_000 >= needed_ms + 10_000


def test_settings_are_plain_yaml() -> None:
    text = config_map(samples.full())["data"][names.CONFIG_FILE]
    assert yaml.safe_load(text)["cluster_id"] == samples.full().ref.uid
