"""A sidecar in this process, with the real store, for tests of the SDK against it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import pytest
from msgspec.structs import replace

from parti_kv.store import KvStore
from parti_sidecar.driver.driver import Driver
from parti_sidecar.process.grpc_servers import ApiAddresses, ApiServers, ApiSettings
from parti_sidecar.rpc.meter import RpcMeter
from tests.parti_sidecar.driver_harness import drivers
from tests.parti_sidecar.stub_sidecar import ANY_PORTS
from tests.process.ports import HOST, claimed_base_port


@dataclass
class Sidecar:
    """One member and its servers, which can be stopped and restarted at the same address."""

    driver: Driver
    meter: RpcMeter
    addresses: ApiAddresses
    servers: ApiServers | None = None

    @property
    def address(self) -> str:
        return self.addresses.app

    @property
    def store(self) -> KvStore:
        assert self.driver.member is not None
        return self.driver.member.store

    @property
    def kv(self) -> Any:
        assert self.driver.member is not None
        return self.driver.member.kv

    def value(self, key: bytes) -> bytes | None:
        record = self.store.get(key)
        return None if record is None else record.value

    async def open(self) -> None:
        self.servers, _ = await ApiServers.start(
            self.driver, self.addresses, ApiSettings(), self.meter
        )

    async def close(self, grace_ms: int = 0) -> None:
        if self.servers is not None:
            servers, self.servers = self.servers, None
            await servers.stop(grace_ms=grace_ms)


@asynccontextmanager
async def sidecar(monkeypatch: pytest.MonkeyPatch, **settings: Any) -> AsyncIterator[Sidecar]:
    async with drivers(monkeypatch) as harness:
        run = await harness.found(**settings)
        with claimed_base_port() as port:  # reserved while the servers are stopped
            made = Sidecar(run.driver, RpcMeter(), replace(ANY_PORTS, app=f"{HOST}:{port}"))
            await made.open()
            try:
                yield made
            finally:
                await made.close()
