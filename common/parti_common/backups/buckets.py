"""A directory of backups in S3, Google Cloud Storage or Azure Blob Storage.

obstore takes the credentials and the endpoint from each provider's environment variables, or from
the workload identity. Its errors quote URLs and the server's answer, and either may hold a secret,
so only their cause is passed on.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from io import BytesIO
from typing import BinaryIO, Final

from obstore.exceptions import BaseError, PermissionDeniedError
from obstore.store import ObjectStore, from_url

from parti_common.formats.backups import SAVE_S_MAX

REQUEST_S_MAX: Final = 30  # for a request that transfers no whole backup
RETRIES_MAX: Final = 3
_CAUSE_CHARS_MAX: Final = 500
_VARIABLE_PREFIXES: Final = {"s3": "AWS_", "gs": "GOOGLE_", "az": "AZURE_"}
_SECRET_VARIABLE: Final = re.compile(r"(AWS|GOOGLE|AZURE)_\w*(SECRET|KEY|TOKEN|SAS)\w*(?<!_FILE)")
_ENDPOINT_VARIABLE: Final = re.compile(r"\w+_(ENDPOINT|ENDPOINT_URL|ENDPOINT_URL_S3|BASE_URL)")


class BucketDirectory:
    """Implements `Directory` for the objects below a prefix."""

    def __init__(self, scheme: str, bucket: str, prefix: str) -> None:
        self._scheme = scheme
        self._bucket_url = f"{scheme}://{bucket}"
        self._prefix = f"{prefix}/" if prefix else ""
        self._stores: dict[int, ObjectStore] = {}

    def address(self, name: str) -> str:
        return f"{self._bucket_url}/{self._prefix}{name}"

    def names(self) -> list[str]:
        with self._store(REQUEST_S_MAX) as store:
            found = store.list_with_delimiter(self._prefix)["objects"]
        return [one["path"].rpartition("/")[2] for one in found if one["size"]]

    def is_empty(self) -> bool:
        # Consoles represent a folder by an object without content.
        with self._store(REQUEST_S_MAX) as store:
            return not any(one["size"] for page in store.list(self._prefix) for one in page)

    def open(self, name: str, bytes_max: int | None = None) -> BinaryIO:
        if bytes_max is not None:
            with self._store(REQUEST_S_MAX) as store:
                return BytesIO(store.get_range(self._prefix + name, start=0, end=bytes_max))
        with self._store(SAVE_S_MAX) as store:
            return BytesIO(store.get(self._prefix + name).bytes())

    def write(self, name: str, data: bytes | bytearray) -> None:
        """Upload in one request, which leaves neither a partial object nor parts if it fails."""
        with self._store(SAVE_S_MAX) as store:
            store.put(self._prefix + name, data, use_multipart=False)

    def delete(self, name: str) -> None:
        with suppress(FileNotFoundError), self._store(REQUEST_S_MAX) as store:
            store.delete(self._prefix + name)

    @contextmanager
    def _store(self, timeout_s: int) -> Iterator[ObjectStore]:
        """Yield a client whose requests have this timeout, and convert its errors to OSError."""
        _check_variables(_VARIABLE_PREFIXES[self._scheme])
        try:
            if timeout_s not in self._stores:
                self._stores[timeout_s] = from_url(
                    self._bucket_url,
                    # The providers' own endpoints use HTTPS; only a user's variable names HTTP.
                    client_options={"allow_http": True, "timeout": timedelta(seconds=timeout_s)},
                    retry_config={
                        "max_retries": RETRIES_MAX,
                        "retry_timeout": timedelta(seconds=REQUEST_S_MAX),
                    },
                )
            yield self._stores[timeout_s]
        except FileNotFoundError as error:
            raise OSError(errno.ENOENT, _cause(error)) from None
        except PermissionDeniedError as error:
            raise OSError(errno.EACCES, _cause(error)) from None
        except (BaseError, OSError, ValueError) as error:
            raise OSError(errno.EIO, _cause(error)) from None


def _check_variables(prefix: str) -> None:
    """Raise OSError for the two common mistakes on which obstore panics instead of raising."""
    for name, value in os.environ.items():
        if not name.startswith(prefix):
            continue
        if value != value.strip() and not value.startswith("{"):  # Google's key is JSON
            raise OSError(errno.EINVAL, f"{name} begins or ends with a line break or a space")
        if _ENDPOINT_VARIABLE.fullmatch(name) and not value.lower().startswith(
            ("http://", "https://")
        ):
            raise OSError(errno.EINVAL, f"{name} must begin with https:// or http://")


def _cause(error: Exception) -> str:
    """Return the cause of one of obstore's errors in one line, without credentials."""
    text, _, details = str(error).partition("Debug source:")
    # Of the server's XML, keep the code and the message: the rest may repeat the signed request.
    text, _, answer = text.partition("<")
    reasons = re.findall(r"<(?:Code|Message)>([^<\n]*)", f"<{answer}")
    # Only the details say why a connection failed.
    reasons = reasons or re.findall(
        r'(?:message|error): "([^"]+)"|(InvalidCertificate\(\s*\w+|TimedOut)', details
    )
    text = " ".join([text, *(f"({''.join(reason)})" for reason in reasons[:2])])
    text = re.sub(r"(?<=://)[^/\s]*@|\?\S+", "", text)  # a URL's user and query
    for name, value in os.environ.items():
        if value and _SECRET_VARIABLE.fullmatch(name):
            text = text.replace(value, f"[{name}]")
    return " ".join(text.split())[:_CAUSE_CHARS_MAX]
