"""The life of the host: wait for the application, serve its manifest, and start over."""

import asyncio
import contextlib
import logging
from typing import Any

from parti_common.logs import event
from parti_host import limits
from parti_host.application import Application, HostCounts
from parti_host.code import HostWorker
from parti_host.manifest import Manifest, fetch_manifest
from parti_http1_client.dialling import Endpoint

_log = logging.getLogger(__name__)
_EXPOSED = (
    "if a proxy forwards web clients to its port, they can run any method with any state: update "
    "its SDK to 0.15 or later, or without an SDK see the field private of the manifest"
)


class Host:
    """Keeps a worker attached while the application is up. `options` go to `EntityWorker`."""

    def __init__(
        self,
        endpoint: Endpoint,
        *,
        grace_s: float = 0.0,
        secret: str = "",
        **options: Any,
    ) -> None:
        self._grace_s = grace_s
        self.counts = HostCounts()
        self.application: Application | None = None
        self.worker: HostWorker | None = None
        self._endpoint = endpoint
        self._secret = secret
        self._options = options
        self._stopping = asyncio.Event()
        self._served: object = None  # the kinds with which the host was last ready

    @property
    def is_ready(self) -> bool:
        """Whether the host serves an application and has reached its database and sidecar."""
        return self.worker is not None and self.worker.counts.attaches > 0

    async def run(self) -> None:
        """Serve until `stop`; raise for a rename, or if the sidecar refuses the worker for good."""
        while (manifest := await self._discover()) is not None:
            await self._serve(manifest)
            await self._pause()

    def stop(self) -> None:
        """Begin to hand all partitions over; `run` returns after that."""
        self._stopping.set()

    async def _discover(self) -> Manifest | None:
        """Wait for the application's manifest; return None if the host is stopped first."""
        logged = ""
        while not self._stopping.is_set():
            try:
                return await fetch_manifest(self._endpoint, self._secret)
            except (OSError, ValueError) as error:
                if (why := str(error) or type(error).__name__) != logged:
                    logged, address = why, self._endpoint.authority
                    level = logging.INFO if isinstance(error, ConnectionError) else logging.WARNING
                    event(_log, "waiting for the application", level=level, at=address, reason=why)
            await self._pause()
        return None

    async def _pause(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limits.ATTACH_PAUSE_S):
                await self._stopping.wait()

    async def _serve(self, manifest: Manifest) -> None:
        application = Application(self._endpoint, manifest, self.counts, self._secret)
        worker = HostWorker(application, is_first=manifest.kinds != self._served, **self._options)
        self.application, self.worker = application, worker
        self.counts.attaches += 1
        event(_log, "serving entities", kinds=",".join(manifest.kinds))
        for text in manifest.warnings:
            event(_log, "the application's set-up is faulty", level=logging.WARNING, reason=text)
        if not manifest.private:
            event(_log, "the application may be exposed", level=logging.WARNING, reason=_EXPOSED)
        running = asyncio.create_task(worker.run())
        watching = asyncio.create_task(worker.watch_application(self._grace_s))
        stopping = asyncio.create_task(self._stopping.wait())
        tasks: list[asyncio.Task[Any]] = [running, watching, stopping]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            if watching.done():
                event(_log, "detaching", level=logging.WARNING, reason=watching.result())
            await worker.stop()  # the probes continue, so a dead application cannot delay this
            await running
        finally:
            self._served = manifest.kinds if self.is_ready else self._served
            self.application = self.worker = None
            application.close("the host is stopping")
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
