"""The ways whose jobs run in the programs of `typescript/` and `go/`.

A program reads a line with a job and its arguments. It decodes them, runs the job, and encodes the
result, each after a line, and answers each step with a line. So only the job itself is timed.
"""

import asyncio
import json
import os
from collections.abc import Callable
from subprocess import PIPE, Popen
from typing import Any

from tests.bench.breadth import servers
from tests.bench.breadth.measuring import Way


class Program(Way):
    language = ""
    server: type[Way] | None = None

    async def open(self) -> None:
        environment = {"URL": (await self.use(self.server)).url if self.server else ""}
        command = [*await asyncio.to_thread(servers.command_in, self.language), "jobs"]
        # uvloop's subprocesses would run gRPC's fork hooks.
        self._process = Popen(command, stdin=PIPE, stdout=PIPE, env=os.environ | environment)  # noqa: ASYNC220
        self.lab.stack.enter_context(self._process)
        self.lab.stack.callback(self._process.kill)
        self.processes[self._process.pid] = "caller"

    async def do(self, timed: Callable[[], Any], job: str, *arguments: Any) -> Any:
        line = json.dumps(
            [job, *arguments], ensure_ascii=False, separators=",:", default=bytes.decode
        )
        await asyncio.to_thread(self._ask, line)
        async with timed():
            await asyncio.to_thread(self._ask, "")
        return json.loads(await asyncio.to_thread(self._ask, ""))

    def _ask(self, line: str) -> bytes:
        self._process.stdin.write(f"{line}\n".encode())
        self._process.stdin.flush()
        answer = self._process.stdout.readline()
        assert answer, f"the program in {self.language} has ended"
        return answer


def _way(name: str, language: str, server: type[Way] | None = None) -> type[Program]:
    return type(name, (Program,), {"name": name, "language": language, "server": server})


TypeScript = _way("TypeScript", "TypeScript", servers.Messages)
TypeScriptCaller = _way("TypeScript", "TypeScript", servers.TypeScriptEntities)
TypeScriptSandbox = _way("TypeScript's sandbox", "TypeScript")
TypeScriptJson = _way("Node's JSON", "TypeScript")
Go = _way("Go", "Go", servers.Messages)
GoCaller = _way("Go", "Go", servers.GoEntities)
GoSandbox = _way("Go's sandbox", "Go")
GoJson = _way("encoding/json", "Go")
Gateway = _way("HTTP", "Go", servers.Gateway)
Nginx = _way("nginx", "Go", servers.Nginx)
