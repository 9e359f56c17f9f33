"""Ask each destination whether it would accept a release, for `tools.publish`.

No client has a dry run that fails for a missing right. So these functions make the first request of
an upload themselves, and send no content. Each raises OSError if the destination refuses.
"""

import base64
import json
import os
import subprocess
import urllib.error
import urllib.request
from typing import Any
from urllib.parse import urlencode, urljoin, urlsplit

LOOKUP_S = 60
_IDENTITY_URL = "ACTIONS_ID_TOKEN_REQUEST_URL"


def _ask(url: str, remedy: str, authorization: str = "", post: bytes | None = None) -> Any:
    """Return the JSON of an answer. An error has the server's reason, and the remedy."""
    request = urllib.request.Request(url, post, {"Content-Type": "application/json"})
    if authorization:
        request.add_unredirected_header("Authorization", authorization)
    try:
        with urllib.request.urlopen(request, timeout=LOOKUP_S) as response:
            return json.loads(response.read() or "{}")
    except urllib.error.HTTPError as error:
        with error:
            reason = error.read(1_000).decode(errors="replace").strip()
        raise OSError(f"{url} answers {error.code}: {reason}\n{remedy}") from None


def _registry_login(repository: str) -> str:
    """Return the authorization for a push, in the scheme that the registry asks for."""
    address = urlsplit(repository)
    try:
        with urllib.request.urlopen(urljoin(repository, "/v2/"), timeout=LOOKUP_S):
            return ""
    except urllib.error.HTTPError as error:
        with error:
            takes_password = error.headers.get("WWW-Authenticate", "").startswith("Basic")

    def crane(*arguments: str) -> Any:
        return json.loads(subprocess.check_output(["crane", "auth", *arguments], timeout=LOOKUP_S))

    if takes_password:
        pair = "{Username}:{Secret}".format_map(crane("get", address.netloc))
        return f"Basic {base64.b64encode(pair.encode()).decode()}"
    return f"Bearer {crane('token', '--push', address.netloc + address.path)['token']}"


def check_registry(repository: str) -> None:
    """Begin an upload to the repository at this URL. The registry discards it after a while."""
    uploads = urljoin(repository, f"/v2{urlsplit(repository).path}/blobs/uploads/")
    _ask(uploads, "Let the workflow write this package.", _registry_login(repository), b"")


def has_identity() -> bool:
    """Return whether this is a workflow that can use trusted publishing."""
    return _IDENTITY_URL in os.environ


def _identity(audience: str) -> str:
    url = f"{os.environ[_IDENTITY_URL]}&{urlencode({'audience': audience})}"
    authorization = f"Bearer {os.environ['ACTIONS_ID_TOKEN_REQUEST_TOKEN']}"
    return str(_ask(url, "The job needs `id-token: write`.", authorization)["value"])


def check_npm(registry: str) -> None:
    """Exchange the workflow's identity for a token of the npm package, and discard that."""
    exchange = urljoin(registry, "/-/npm/v1/oidc/token/exchange/package/parti")
    identity = _identity(f"npm:{urlsplit(registry).hostname}")
    _ask(exchange, "Add the trusted publisher on npm.", f"Bearer {identity}", b"")


def check_index(upload: str) -> None:
    """Exchange the workflow's identity for a token of the index, and discard that.

    For a pending publisher, PyPI then creates the empty project, or refuses its name.
    """
    remedy = "Add the trusted publisher on PyPI."
    identity = _identity(_ask(urljoin(upload, "/_/oidc/audience"), remedy)["audience"])
    body = json.dumps({"token": identity}).encode()
    _ask(urljoin(upload, "/_/oidc/mint-token"), remedy, post=body)
