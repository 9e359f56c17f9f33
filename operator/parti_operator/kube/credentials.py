"""Load the API server's address, credentials and proxy as `kubectl` would.

Requests and watches use two libraries that interpret kubeconfigs and proxy variables differently,
so both are configured from here. Tokens expire, so a kubeconfig's exec plugin or token file is read
again periodically.
"""

import ipaddress
import os
import ssl
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import yaml
from kubernetes.aio.client import Configuration
from kubernetes.aio.config import ConfigException
from kubernetes.aio.config.incluster_config import (
    SERVICE_CERT_FILENAME,
    SERVICE_TOKEN_FILENAME,
    InClusterConfigLoader,
)
from kubernetes.aio.config.kube_config import KubeConfigLoader, KubeConfigMerger

KUBECONFIG_VARIABLE: Final = "KUBECONFIG"
TOKEN_AGE_S_MAX: Final = 60.0
_PORTS: Final = {"http": 80, "https": 443}


class KubeConfigError(Exception):
    """No usable Kubernetes credentials were found; the message names the source that was tried."""


async def load_access(environ: Mapping[str, str] = os.environ) -> Configuration:
    """Load the client configuration from `KUBECONFIG` if set, else from the service account."""
    configuration = Configuration()
    configuration.client_side_validation = False
    path = environ.get(KUBECONFIG_VARIABLE, "")
    try:
        if path:
            await _load_kubeconfig(path, configuration)
        else:
            loader = InClusterConfigLoader(
                SERVICE_TOKEN_FILENAME, SERVICE_CERT_FILENAME, environ=environ
            )
            loader.load_and_set(configuration)
    except (ConfigException, OSError) as error:
        tried = f"{KUBECONFIG_VARIABLE}={path}" if path else "the pod's service account"
        raise KubeConfigError(
            f"cannot load Kubernetes credentials from {tried}: {error}"
        ) from error
    configuration.proxy = configuration.proxy or proxy_for(configuration.host, environ)
    # aiohttp's own handling of proxy variables does not support CIDR ranges in NO_PROXY.
    configuration.client_session_kwargs = {"trust_env": False}
    return configuration


async def _load_kubeconfig(path: str, configuration: Configuration) -> None:
    loader = _loader(path)
    await loader.load_and_set(configuration)
    configuration.api_key.update(_tokens(configuration))
    loaded_s = time.monotonic()

    async def refresh(used: Configuration) -> None:
        nonlocal loaded_s
        if time.monotonic() - loaded_s >= TOKEN_AGE_S_MAX:
            loaded_s = time.monotonic()
            fresh = Configuration()
            await loader.load_and_set(fresh)
            used.api_key.update(_tokens(fresh))

    configuration.refresh_api_key_hook = refresh


def _loader(paths: str) -> KubeConfigLoader:
    """Merge kubeconfig files, using the first `current-context` like `kubectl`.

    By default, the library would use the last one.
    """
    try:
        merged = KubeConfigMerger(paths)
        for path, file in merged.config_files.items():
            _anchor_commands(file, Path(path).absolute().parent)
    except (yaml.YAMLError, UnicodeError) as error:
        raise ConfigException(
            "a kubeconfig file is not YAML in UTF-8: correct its syntax, or save it in UTF-8"
        ) from error
    except (TypeError, AttributeError, KeyError) as error:
        raise ConfigException(
            "a file is empty, or not a kubeconfig: check it with `kubectl config view`"
        ) from error
    contexts = (file.get("current-context") for file in merged.config_files.values())
    context = next(filter(None, contexts), None)
    return KubeConfigLoader(merged.config, active_context=context, config_base_path=None)


def _anchor_commands(file: Mapping[str, Any], folder: Path) -> None:
    """Resolve relative exec-plugin paths against the kubeconfig's folder, like `kubectl`.

    A path that does not exist there stays relative to the working directory. A bare name is still
    looked up in PATH.
    """
    for entry in file.get("users") or ():
        program = (entry.get("user") or {}).get("exec") or {}
        command = program.get("command") or ""
        if os.sep in command and os.access(folder / command, os.F_OK):
            program["command"] = str(folder / command)


def _tokens(configuration: Configuration) -> dict[str, str]:
    """Return the tokens stripped of whitespace; a file's final newline is invalid in a header."""
    return {name: token.strip() for name, token in configuration.api_key.items()}


def connection_of(configuration: Configuration) -> dict[str, Any]:
    """Convert a client configuration to the arguments of kopf's `ConnectionInfo`."""
    scheme, _, token = configuration.api_key.get("BearerToken", "").strip().partition(" ")
    return {
        "server": configuration.host,
        "ca_path": configuration.ssl_ca_cert,
        "insecure": not configuration.verify_ssl,
        "certificate_path": configuration.cert_file,
        "private_key_path": configuration.key_file,
        "scheme": scheme or None,
        "token": token or None,
        "proxy_url": configuration.proxy,
    }


def verify_like_kubectl(context: ssl.SSLContext) -> None:
    """Accept a CA without key identifiers, and an intermediate CA without its root.

    Older EKS clusters have the former. Python's defaults for both depend on its version.
    """
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN


def proxy_for(url: str, environ: Mapping[str, str]) -> str | None:
    """Return the proxy for `url` from the environment, by `kubectl`'s rules; None for direct."""
    parts = urlsplit(url)
    host, port = parts.hostname or "", parts.port or _PORTS.get(parts.scheme, 0)
    if host == "localhost" or _is_loopback(host):
        return None
    excepted = _variable("NO_PROXY", environ).split(",")
    if any(_matches_no_proxy(entry.strip().lower(), host, port) for entry in excepted):
        return None
    proxy = _variable(f"{parts.scheme.upper()}_PROXY", environ)
    if not proxy:
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _variable(name: str, environ: Mapping[str, str]) -> str:
    return environ.get(name) or environ.get(name.lower()) or ""


def _is_loopback(host: str) -> bool:
    address = _address(host)
    return address is not None and address.is_loopback


def _address(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


def _matches_no_proxy(entry: str, host: str, port: int) -> bool:
    """Return whether a NO_PROXY entry (`*`, CIDR, address or domain) matches host and port."""
    if not entry:
        return False
    if entry == "*":
        return True
    address = _address(host)
    if "/" in entry:
        try:
            return address is not None and address in ipaddress.ip_network(entry, strict=False)
        except ValueError:
            return False
    name, only_port = _split_port(entry)
    if only_port not in (0, port):
        return False
    if address is not None or _address(name) is not None:
        return address == _address(name)
    name = name.removeprefix("*")
    return (
        host.endswith(name) if name.startswith(".") else host == name or host.endswith(f".{name}")
    )


def _split_port(entry: str) -> tuple[str, int]:
    """Split a NO_PROXY entry into host and port (0 if absent); `[v6]:port` is supported."""
    if entry.startswith("["):
        name, _, port = entry[1:].partition("]")
        port = port.removeprefix(":")
    elif entry.count(":") == 1:
        name, _, port = entry.partition(":")
    else:
        return entry, 0
    return name, int(port) if port.isascii() and port.isdigit() else 0
