"""Stops a worker when one of its own tasks fails."""

import asyncio


class Crash:
    """Records the first unexpected exception of an attachment's tasks, which stops the worker."""

    def __init__(self) -> None:
        self._error: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    @property
    def awaited(self) -> bool:
        """Whether the attachment is still running; False after a crash or a loop shutdown."""
        return not self._error.done()

    def watch(self, task: asyncio.Task[None]) -> None:
        """Record the exception of a finished task, if it raised one."""
        error = None if task.cancelled() else task.exception()
        if error is not None and not self._error.done():
            self._error.set_exception(error)

    async def wait(self) -> None:
        """Wait until a watched task fails, and raise its exception."""
        await self._error
