"""Parsing of `worker_url` and the worker's paths."""

import pytest

from parti_common.settings.kinds import BadValueError
from parti_server.worker_url import UrlPath, WorkerUrl


@pytest.mark.parametrize(
    ("typed", "normalized"),
    [
        ("", ""),
        ("127.0.0.1:8080", "http://127.0.0.1:8080/messages"),
        ("HTTP://LocalHost:8080/In?a=1", "http://localhost:8080/In?a=1"),
        (" http://localhost/\r", "http://localhost:80/"),
        ("http://[::1]:8080", "http://[::1]:8080/messages"),
        ("unix:/run/app.sock", "unix:/run/app.sock:/messages"),
        ("unix:///run/app.sock:/in", "unix:/run/app.sock:/in"),
    ],
)
def test_urls_are_normalized_idempotently(typed: str, normalized: str) -> None:
    assert WorkerUrl().parse(typed) == normalized
    assert WorkerUrl().parse(normalized) == normalized


@pytest.mark.parametrize(
    ("typed", "reason"),
    [
        ("https://localhost:8080", "plain http"),
        ("http://a:8080", "loopback"),
        ("192.0.2.1:8080", "loopback"),
        ("127.0.0.1:0", "a port"),
        ("127.0.0.1:8080/a b", "percent-encoded"),
        ("unix:", "must name a socket"),
    ],
)
def test_other_urls_are_refused(typed: str, reason: str) -> None:
    with pytest.raises(BadValueError, match=reason):
        WorkerUrl().parse(typed)


@pytest.mark.parametrize("typed", ["healthz", "/a\r\nb:c", "/ä", "/" * 1_025])
def test_a_path_must_fit_into_a_request_line(typed: str) -> None:
    with pytest.raises(BadValueError):
        UrlPath().parse(typed)
