"""The real launchers of OpenTelemetry and Datadog, pointed at a mock collector.

    tracer = opentelemetry(collector.url)
    subprocess.run([*tracer.launcher, sys.executable, "app.py"], env=tracer.environment())

A tracer may dial out, so `environment` refuses unless the process has only loopback.
"""

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.process.networks.namespaces import require_only_loopback
from tests.programs import program


@dataclass(frozen=True, slots=True)
class Tracer:
    packages: Path  # the folder for PYTHONPATH
    script: str
    variables: Mapping[str, str]

    @property
    def launcher(self) -> list[str]:
        """The prefix that runs a Python command with automatic instrumentation."""
        return [sys.executable, str(self.packages / "bin" / self.script)]

    def environment(self, base: Mapping[str, str] = os.environ) -> dict[str, str]:
        """Return `base` with the tracer's packages and settings, in place of any that it had."""
        require_only_loopback(self.script)
        kept = {k: v for k, v in base.items() if not k.startswith(("OTEL_", "DD_"))}
        kept = {k: v for k, v in kept.items() if not k.upper().endswith("_PROXY")}
        path = os.pathsep.join(filter(None, [base.get("PYTHONPATH"), str(self.packages)]))
        return kept | dict(self.variables) | {"PYTHONPATH": path}


def opentelemetry(collector_url: str) -> Tracer:
    """Return OpenTelemetry with all instrumentations, in a folder outside `site-packages`."""
    variables = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": collector_url,
        "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
        "OTEL_METRICS_EXPORTER": "none",
        "OTEL_LOGS_EXPORTER": "none",
    }
    return Tracer(program("opentelemetry"), "opentelemetry-instrument", variables)


def ddtrace(collector_url: str) -> Tracer:
    """Return Datadog's tracer, with its default integrations."""
    variables = {
        "DD_TRACE_AGENT_URL": collector_url,
        "DD_DOGSTATSD_URL": collector_url.replace("http:", "udp:"),
        "DD_TRACE_API_VERSION": "v0.4",
        "DD_TRACE_REMOVE_INTEGRATION_SERVICE_NAMES_ENABLED": "true",
        "DD_INSTRUMENTATION_TELEMETRY_ENABLED": "false",
        "DD_REMOTE_CONFIGURATION_ENABLED": "false",
        # It prints its settings in each process, and tests compare the commands' standard error.
        "DD_TRACE_STARTUP_LOGS": "false",
        # It reloads all modules if gevent is installed, which breaks asyncio in any program.
        "DD_UNLOAD_MODULES_FROM_SITECUSTOMIZE": "false",
    }
    return Tracer(program("ddtrace"), "ddtrace-run", variables)
