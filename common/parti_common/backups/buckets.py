"""A directory of backups in S3, Google Cloud Storage or Azure Blob Storage.

obstore takes the credentials and the endpoint from each provider's environment variables, or from
the workload identity. Its errors quote URLs and the server's answer, and either may hold a secret,
so only their cause is passed on.
"""

import errno
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from io import BytesIO
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from obstore.exceptions import BaseError, GenericError, PermissionDeniedError
from obstore.store import ObjectStore, from_url

from parti_common.backups.variables import check_variables, endpoint_names_bucket, is_amazon
from parti_common.formats.backups import SAVE_S_MAX, is_file_name

if TYPE_CHECKING:
    from obstore.store import ClientConfig

REQUEST_S_MAX: Final = 30  # for a request that transfers no whole backup
RETRIES_MAX: Final = 3
_CAUSE_CHARS_MAX: Final = 500
_LABEL: Final = "parti"  # the name of the object's metadata that holds its label
# A key's id is no secret, and is often a word that also names the server or the bucket.
_SECRET_VARIABLE: Final = re.compile(
    r"(AWS|GOOGLE|AZURE)_\w*(SECRET|KEY|TOKEN|SAS)\w*(?<!_FILE)(?<!_KEY_ID)"
)
_PROXY_VARIABLE: Final = re.compile(
    r"(https?|all)_proxy|(aws|azure|google)_proxy_url", re.IGNORECASE
)
# Explanations of failed connections, by the words that obstore's errors have for them.
_FAILURES: Final = {
    "ProxyAuthRequired": "the proxy demands a user and password, or has rejected them",
    "TunnelUnsuccessful": "the proxy has refused to connect to the server, or could not reach it",
    "TunnelUnexpectedEof": "the proxy has closed the connection",
    "IncompleteMessage": "the connection was closed before a response",
    "Parse(": "the response is not HTTP",
    "UnknownIssuer": "the server's CA is not trusted: name its file in AWS_CA_BUNDLE (S3 only) or"
    " SSL_CERT_FILE",
    "InvalidContentType": "the server does not speak TLS: its URL may need http://",
    "No CA certificates": "no CA certificate was found: check SSL_CERT_FILE",
}


class BucketDirectory:
    """Implements `Directory` for the objects below a prefix."""

    def __init__(self, scheme: str, bucket: str, prefix: str, *, by_path: bool = False) -> None:
        self._scheme = scheme
        self._by_path = by_path  # whether to ignore a variable that asks for virtual hosts
        self._bucket_url = f"{scheme}://{bucket}"
        self._prefix = f"{prefix}/" if prefix else ""
        self._stores: dict[tuple[int, bool], ObjectStore] = {}
        self._sizes: dict[str, int] = {}  # from the last listing

    def address(self, name: str) -> str:
        return f"{self._bucket_url}/{self._prefix}{name}"

    def names(self) -> list[str]:
        """List the files. An object whose name has a control character makes the listing fail."""
        with self._store(REQUEST_S_MAX) as store:
            found = store.list_with_delimiter(self._prefix)["objects"]
        self._sizes = {one["path"].rpartition("/")[2]: one["size"] for one in found}
        return list(self._sizes)

    def misplaced_at(self, name: str) -> str:
        """Look in the bucket that the prefix begins with.

        If the endpoint of virtual-hosted requests lacks the bucket, the server takes the path's
        first part for it. Its list of buckets then passes for an empty directory.
        """
        bucket, _, prefix = self._prefix.partition("/")
        if self._scheme != "s3" or not bucket or not endpoint_names_bucket():
            return ""
        other = BucketDirectory("s3", bucket, prefix.removesuffix("/"), by_path=True)
        with suppress(OSError):
            if name in other.names():
                return other.address(name)
        return ""

    def size_bytes(self, name: str) -> int:
        return self._sizes[name]

    def label(self, name: str) -> str:
        """Ask for the metadata alone, which providers return for archived objects too."""
        with self._store(REQUEST_S_MAX) as store:
            return store.get(self._prefix + name, options={"head": True}).attributes.get(_LABEL, "")

    def is_empty(self) -> bool:
        # Consoles represent a folder by an object without content.
        with self._store(REQUEST_S_MAX) as store:
            return not any(
                one["size"] or is_file_name(one["path"].rpartition("/")[2])
                for page in store.list(self._prefix)
                for one in page
            )

    def open(self, name: str, bytes_max: int | None = None) -> BinaryIO:
        if bytes_max is not None:
            with self._store(REQUEST_S_MAX) as store:
                return BytesIO(_beginning(store, self._prefix + name, bytes_max))
        with self._store(SAVE_S_MAX) as store:
            return BytesIO(store.get(self._prefix + name).bytes())

    def write(self, name: str, data: bytes | bytearray, label: str) -> None:
        """Upload in one request, which leaves neither a partial object nor parts if it fails.

        A bucket with Object Lock demands a checksum, which some other S3 services refuse. So those
        get one only after they have refused the upload without it.
        """

        def put(*, checksum: bool) -> None:
            with self._store(SAVE_S_MAX, checksum=checksum) as store:
                store.put(
                    self._prefix + name, data, attributes={_LABEL: label}, use_multipart=False
                )

        try:
            put(checksum=is_amazon())
        except OSError as error:
            if self._scheme != "s3" or is_amazon() or "400 Bad Request" not in str(error):
                raise
            put(checksum=True)

    def delete(self, name: str) -> None:
        with suppress(FileNotFoundError), self._store(REQUEST_S_MAX) as store:
            store.delete(self._prefix + name)

    @contextmanager
    def _store(self, timeout_s: int, *, checksum: bool = False) -> Iterator[ObjectStore]:
        """Yield a client whose requests have this timeout, and convert its errors to OSError."""
        check_variables(self._scheme)
        options = _client_options(self._scheme, timeout_s)
        try:
            if (timeout_s, checksum) not in self._stores:
                self._stores[timeout_s, checksum] = from_url(
                    self._bucket_url,
                    config=_config(self._scheme, checksum=checksum, by_path=self._by_path),
                    client_options=options,
                    retry_config={
                        "max_retries": RETRIES_MAX,
                        "retry_timeout": timedelta(seconds=REQUEST_S_MAX),
                    },
                )
            yield self._stores[timeout_s, checksum]
        except FileNotFoundError as error:
            raise OSError(errno.ENOENT, _cause(error)) from None
        except PermissionDeniedError as error:
            raise OSError(errno.EACCES, _cause(error)) from None
        except (BaseError, OSError, ValueError) as error:
            is_forbidden = "403 Forbidden" in str(error)  # a listing has no error class for it
            raise OSError(errno.EACCES if is_forbidden else errno.EIO, _cause(error)) from None
        except BaseException as error:
            if type(error).__name__ != "PanicException":  # the class cannot be imported
                raise
            text = f"check the URL and the provider's variables for typing errors: {_cause(error)}"
            raise OSError(errno.EINVAL, text) from None


def _beginning(store: ObjectStore, key: str, bytes_max: int) -> bytes:
    """Return the first bytes of an object.

    HTTP lets a server answer a request for a range with status 200, as rclone does. obstore refuses
    that answer, so the object is then requested whole, and the download is abandoned early.
    """
    try:
        return bytes(store.get_range(key, start=0, end=bytes_max))
    except GenericError as error:
        if "416 Range Not Satisfiable" in str(error):  # the object is empty
            return b""
        if "non-partial response" not in str(error):
            raise
    return bytes(next(store.get(key).stream(min_chunk_size=bytes_max), b""))[:bytes_max]


def _config(scheme: str, *, checksum: bool, by_path: bool) -> Any:
    """Return the settings that override the provider's variables."""
    if scheme != "s3":
        return None
    config: dict[str, object] = {"disable_bulk_delete": True}  # which some services lack
    if checksum and "AWS_CHECKSUM_ALGORITHM" not in os.environ:
        config["checksum_algorithm"] = "sha256"
    if by_path:
        config["virtual_hosted_style_request"] = False
    return config


def _client_options(scheme: str, timeout_s: int) -> ClientConfig:
    """Return the options of obstore's HTTP client. Raises OSError."""
    # The providers' own endpoints use HTTPS; only a user's variable names HTTP.
    options: ClientConfig = {"allow_http": True, "timeout": timedelta(seconds=timeout_s)}
    # obstore ignores this variable of Amazon's own clients.
    if scheme == "s3" and (path := os.environ.get("AWS_CA_BUNDLE")):
        try:
            options["root_certificate"] = Path(path).read_bytes()
        except OSError as error:
            # Not ENOENT or EACCES, which callers take for a missing or forbidden backup.
            raise OSError(errno.EINVAL, f"AWS_CA_BUNDLE names {path}: {error.strerror}") from None
    return options


def _cause(error: BaseException) -> str:
    """Return the cause of one of obstore's errors in one line, without credentials."""
    text, _, details = str(error).partition("Debug source:")
    # Of the server's XML, keep the code and the message: the rest may repeat the signed request.
    text, _, answer = text.partition("<")
    reasons = re.findall(r"<(?:Code|Message)>([^<\n]*)", f"<{answer}")
    # Only the details say why a connection failed.
    reasons = reasons or re.findall(
        r'(?:message|error): "([^"]+)"|(InvalidCertificate\(\s*\w+|TimedOut)', details
    )
    reasons = [why for words, why in _FAILURES.items() if words in details] or reasons
    text = " ".join([text, *(f"({''.join(reason)})" for reason in reasons[:2])])
    proxies = [name for name, url in os.environ.items() if url and _PROXY_VARIABLE.fullmatch(name)]
    if proxies and "error sending request" in text:
        text += f" (a proxy is set in {', '.join(sorted(proxies))})"
    text = re.sub(r"(?<=://)[^/\s]*@|\?\S+", "", text)  # a URL's user and query
    for name, value in os.environ.items():
        if value and _SECRET_VARIABLE.fullmatch(name):
            text = text.replace(value, f"[{name}]")
    return " ".join(text.split())[:_CAUSE_CHARS_MAX]
