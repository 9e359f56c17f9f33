"""Checks of the storage providers' environment variables.

obstore panics if a variable makes a URL or a header invalid, and does not say which one it was.
"""

import errno
import os
import re
from typing import Final
from urllib.parse import urlsplit

# Characters that no URL holds, but placeholders such as <PORT> or ${HOST} do.
NOT_IN_URL: Final = re.compile(r"""[^!-~]|[<>{}"`^|\\]""")
_PREFIXES: Final = {"s3": "AWS_", "gs": "GOOGLE_", "az": "AZURE_"}
# Variables such as AWS_USE_FIPS_ENDPOINT are switches, and hold no URL.
_ENDPOINT: Final = re.compile(
    r"(?!\w+_USE_)\w+_(ENDPOINT|ENDPOINT_URL|ENDPOINT_URL_S3|ENDPOINT_URL_STS|BASE_URL)"
)
_PART_OF_URL: Final = re.compile(r"\w+_(REGION|ACCOUNT_NAME|TENANT_ID)")
_PART_OF_HEADER: Final = re.compile(r"\w+_(TOKEN|KEY_ID|SAS_KEY)")
_S3_ENDPOINTS: Final = ("AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3")
_TRUE: Final = ("1", "true", "on", "yes", "y")  # as obstore reads a switch


def check_variables(scheme: str) -> None:
    """Raise OSError if a variable of the provider is malformed. The error has only its name."""
    for name, value in os.environ.items():
        if name.startswith(_PREFIXES[scheme]) and (mistake := _mistake_in(name, value)):
            raise OSError(errno.EINVAL, f"{name} {mistake}")


def is_amazon() -> bool:
    """Return whether `s3://` means Amazon's own service."""
    endpoints = [os.environ[name] for name in _S3_ENDPOINTS if name in os.environ]
    return all(".amazonaws.com" in endpoint for endpoint in endpoints)


def endpoint_names_bucket() -> bool:
    """Return whether obstore expects the bucket in the S3 endpoint, and so adds it nowhere."""
    style = os.environ.get("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "")
    return style.lower() in _TRUE and any(name in os.environ for name in _S3_ENDPOINTS)


def _mistake_in(name: str, value: str) -> str:
    if value != value.strip() and not value.startswith("{"):  # Google's key is JSON
        return "begins or ends with a line break or a space"
    if _PART_OF_HEADER.fullmatch(name) and not value.isprintable():
        return "has a line break or another control character"
    is_endpoint = _ENDPOINT.fullmatch(name)
    if is_endpoint and not value.lower().startswith(("http://", "https://")):
        return "must begin with https:// or http://"
    if (is_endpoint or _PART_OF_URL.fullmatch(name)) and (found := NOT_IN_URL.search(value)):
        return f"has the character {found[0]!a}: replace any placeholder with the real value"
    if is_endpoint and not _has_host_and_port(value):
        return "must name a host, and a number as its port if it has one"
    return ""


def _has_host_and_port(url: str) -> bool:
    try:
        parts = urlsplit(url)
        return bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
