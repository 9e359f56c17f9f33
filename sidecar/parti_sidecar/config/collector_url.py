"""Parse the `tracing_endpoint` setting."""

from urllib.parse import SplitResult, urlsplit

import msgspec

from parti_common.settings.kinds import BadValueError


class CollectorUrl(msgspec.Struct, frozen=True):
    """The URL of an OTLP collector; empty disables export. Scheme and path are optional."""

    label: str = "URL"

    def parse(self, raw: object) -> object:
        if not isinstance(raw, str):
            raise BadValueError(f"must be a URL, not {raw!r}")
        text = raw.strip()
        if not text:
            return ""
        if set(text) & set("@?#"):  # the error omits the URL, which may hold a secret
            raise BadValueError(
                "must not hold credentials or a query: use OTEL_EXPORTER_OTLP_HEADERS"
            )
        url = _split(text if "://" in text else f"http://{text}")
        if url is None:
            raise BadValueError(f"must be a URL such as http://localhost:4318, not {raw!r}")
        return f"{url.scheme}://{url.netloc}{url.path if url.path.strip('/') else '/v1/traces'}"

    def show(self, value: object) -> object:
        return value


def _split(text: str) -> SplitResult | None:
    if not (text.isascii() and text.isprintable()) or " " in text:
        return None
    try:
        url = urlsplit(text)
        has_address = (url.hostname or "").encode("idna") and url.port != 0
    except ValueError:
        return None
    return url if has_address and url.scheme in ("http", "https") else None
