"""The OTLP receiver of the OpenTelemetry Collector as a process, and the spans that it accepted."""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.process.harness import POLL_S, WAIT_S
from tests.process.ports import claimed_base_port
from tests.programs import program


@dataclass(frozen=True)
class Collector:
    address: str
    output: Path

    def trace(self, trace_id: str) -> list[dict[str, Any]]:
        """Return the trace's spans so far, with span and resource attributes merged in as keys."""
        *whole_lines, _ = self.output.read_text().split("\n")
        return [
            span | _attributes(span) | _attributes(batch["resource"])
            for line in whole_lines
            for batch in json.loads(line).get("resourceSpans", ())
            for scope in batch["scopeSpans"]
            for span in scope["spans"]
            if span["traceId"] == trace_id
        ]


def _attributes(owner: dict[str, Any]) -> dict[str, str]:
    return {each["key"]: next(iter(each["value"].values())) for each in owner["attributes"]}


@contextmanager
def running_collector(folder: Path) -> Iterator[Collector]:
    binary, output = program("collector"), folder / "spans.jsonl"
    with claimed_base_port() as port, output.open("w") as file:
        address = f"127.0.0.1:{port}"
        with subprocess.Popen([binary, address], stdin=subprocess.PIPE, stdout=file) as process:
            try:
                deadline = time.monotonic() + WAIT_S
                while not output.stat().st_size:
                    assert process.poll() is None, "the collector has exited"
                    assert time.monotonic() < deadline, "the collector does not listen"
                    time.sleep(POLL_S)
                yield Collector(address, output)
            finally:
                process.kill()
