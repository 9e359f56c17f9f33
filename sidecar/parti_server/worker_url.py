"""Parse `worker_url` and the related path settings of an HTTP worker.

Only local addresses are accepted: messages travel in plain text, and a refused connection must mean
that the application's process is gone.
"""

from ipaddress import ip_address

import msgspec

from parti_common.settings.kinds import BadValueError, SocketPath, host_and_port
from parti_http1_client.dialling import Endpoint

MESSAGES_PATH = "/messages"
PATH_BYTES_MAX = 1_024
_UNIX = "unix:"


class WorkerEndpoint(Endpoint, frozen=True):
    """A parsed `worker_url`: the address of the application, and the path for messages."""

    path: str = MESSAGES_PATH

    @property
    def url(self) -> str:
        if self.socket:
            return f"{_UNIX}{self.socket}:{self.path}"
        return f"http://{self.authority}{self.path}"


def worker_endpoint(url: str) -> WorkerEndpoint:
    """Read `[http://]HOST:PORT[/PATH]` or `unix:SOCKET[:/PATH]`. Raises BadValueError."""
    if url.lower().startswith(_UNIX):
        socket, colon, path = url[len(_UNIX) :].removeprefix("//").partition(":/")
        if not socket:
            raise BadValueError(f"must name a socket after {_UNIX}, not {url!r}")
        path = _checked_path(f"/{path}" if colon else MESSAGES_PATH)
        return WorkerEndpoint(path=path, socket=str(SocketPath().parse(socket)))
    scheme, _, rest = url.partition("://") if "://" in url else ("http", "", url)
    if scheme.lower() != "http":
        raise BadValueError(f"must be plain http or a unix socket, not {url!r}")
    authority, slash, path = rest.partition("/")
    has_port = ":" in authority.rpartition("]")[2]
    host, port = host_and_port(authority.lower() if has_port else f"{authority.lower()}:80")
    if not port or not _is_local(host):
        raise BadValueError(f"must have a loopback address or localhost, and a port, not {url!r}")
    return WorkerEndpoint(host, port, path=_checked_path(f"/{path}" if slash else MESSAGES_PATH))


class WorkerUrl(msgspec.Struct, frozen=True):
    """The value type of `worker_url`; empty for none."""

    label: str = "URL"

    def parse(self, raw: object) -> object:
        if not isinstance(raw, str):
            raise BadValueError(f"must be a URL, not {raw!r}")
        return worker_endpoint(raw.strip()).url if raw.strip() else ""

    def show(self, value: object) -> object:
        return value


class UrlPath(msgspec.Struct, frozen=True):
    """A URL path on the HTTP worker; empty for none."""

    label: str = "/PATH"

    def parse(self, raw: object) -> object:
        if not isinstance(raw, str):
            raise BadValueError(f"must be a path, not {raw!r}")
        return _checked_path(raw.strip()) if raw.strip() else ""

    def show(self, value: object) -> object:
        return value


def _checked_path(path: str) -> str:
    """Return the path if it is safe to put into a request line. Raises BadValueError otherwise."""
    if not path.startswith("/") or not path.isascii() or not path.isprintable() or " " in path:
        raise BadValueError(f"must have a percent-encoded path that begins with /, not {path!r}")
    if len(path) > PATH_BYTES_MAX:
        raise BadValueError(f"must have a path of at most {PATH_BYTES_MAX} bytes")
    return path


def _is_local(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
