"""A pod that was restored with the settings of another namespace is recognized as a copy."""

from contextlib import closing
from pathlib import Path

import pytest

from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.membership import home_namespace
from parti_sidecar.process.open_data_dir import open_storage

IN_SHOP = "orders-0.orders-peers.shop.svc:5101"


@pytest.mark.parametrize(
    ("advertised", "listed", "is_copy"),
    [
        (IN_SHOP, "orders-0.orders-peers.drill.svc.cluster.local", True),
        (IN_SHOP.upper(), "orders-0.orders-peers.drill.svc.k8s.example", True),
        (IN_SHOP, "orders-0.orders-peers.shop.svc.cluster.local", False),
        (IN_SHOP, "orders-0.orders-peers.drill.svc orders-0.orders-peers.shop.svc", False),
        (IN_SHOP, "db-0.db.drill.svc.cluster.local", False),
        (IN_SHOP, None, False),
        ("10.0.0.7:5101", "orders-0.orders-peers.drill.svc.cluster.local", False),
    ],
)
def test_the_hosts_file_reveals_a_copied_pod_even_with_an_empty_disk(
    tmp_path: Path, monkeypatch, advertised: str, listed: str | None, *, is_copy: bool
) -> None:
    hosts = tmp_path / "hosts"
    if listed is not None:
        hosts.write_text(f"127.0.0.1\tlocalhost\n10.0.0.7\t{listed}\torders-0\n")
    monkeypatch.setattr(home_namespace, "HOSTS", hosts)
    config = SidecarConfig(name="orders-0", data_dir=tmp_path / "d", advertise_address=advertised)
    storage, stored = open_storage(config)
    with closing(storage):
        reason = home_namespace.why_copy(config, storage, stored)
    assert ("drill" in reason and "shop" in reason) if is_copy else reason == ""
