"""Parsing of sidecar addresses in every form that users write."""

from __future__ import annotations

import pytest

from parti_common.net.addresses import BadAddressError, host_of, read_address


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("localhost", "localhost:5100"),
        ("localhost:7000", "localhost:7000"),
        ("LocalHost:7000", "LocalHost:7000"),
        ("127.0.0.1", "127.0.0.1:5100"),
        ("orders-0.orders.default.svc", "orders-0.orders.default.svc:5100"),
        ("my_host", "my_host:5100"),
        (":7000", "127.0.0.1:7000"),
        ("7000", "127.0.0.1:7000"),
        ("[::1]", "[::1]:5100"),
        ("[::1]:7000", "[::1]:7000"),
        ("::1", "[::1]:5100"),
        ("fe80::1%eth0", "[fe80::1%eth0]:5100"),
        ("http://localhost:7000", "localhost:7000"),
        ("http://localhost:7000/", "localhost:7000"),
        ("HTTP://localhost", "localhost:5100"),
        ("http://[::1]:7000/", "[::1]:7000"),
        ("grpc://localhost", "localhost:5100"),
        ("tcp://localhost:7000", "localhost:7000"),
        ("dns:///localhost:7000", "localhost:7000"),
        ("dns:localhost:7000", "localhost:7000"),
        ("ipv4:127.0.0.1:7000", "127.0.0.1:7000"),
        ("ipv6:[::1]:7000", "[::1]:7000"),
        ("dns:7000", "dns:7000"),
        ("localhost:7000/", "localhost:7000"),
        ("  localhost:7000\n", "localhost:7000"),
        ("\ufefflocalhost", "localhost:5100"),
        ('"localhost:7000"', "localhost:7000"),
        ("unix:/run/parti.sock", "unix:/run/parti.sock"),
        ("unix:///run/parti.sock", "unix:///run/parti.sock"),
        ("unix:parti.sock", "unix:parti.sock"),
        ("", ""),
        (" ", ""),
    ],
)
def test_an_unambiguous_address_is_normalized(written: str, meant: str) -> None:
    assert read_address(written, 5100) == meant
    assert read_address(meant, 1) == meant, "read twice it stays as it is"


@pytest.mark.parametrize(
    ("written", "cause"),
    [
        ("https://localhost:5100", "without TLS"),
        ("ftp://localhost", "ftp: is unknown"),
        ("localhost:", "port after the colon is missing"),
        ("localhost:http", "not 'http'"),
        ("localhost:0", "from 1 to 65535"),
        ("localhost:65536", "from 1 to 65535"),
        ("localhost:-1", "from 1 to 65535"),
        ("localhost:" + "9" * 5_000, "from 1 to 65535"),
        ("localhost:\uff15\uff11\uff10\uff10", "from 1 to 65535"),
        ("localhost\uff1a5100", "valid host name"),
        ("::1:5100", "[::1]:5100"),
        ("2001:db8::1:51000", "[::1]:5100"),
        ("[::1", "[::1]:5100"),
        ("[localhost]:5100", "[::1]:5100"),
        ("[::1]5100", "[::1]:5100"),
        ("a:5100,b:5100", "not several"),
        ("http://localhost:5100/send", "after the port"),
        ("user@localhost:5100", "user names"),
        ("local host:5100", "valid host name"),
        ("$(PARTI_HOST):5100", "valid host name"),
        ("unix:", "path of the socket"),
    ],
)
def test_an_invalid_address_is_refused_with_the_cause(written: str, cause: str) -> None:
    with pytest.raises(BadAddressError) as caught:
        read_address(written, 5100)
    assert cause in str(caught.value)
    assert repr(written) in str(caught.value), "as it was written"


def test_the_host_is_dialled_without_brackets() -> None:
    assert host_of("[::1]:5100") == "::1"
    assert host_of("localhost:5100") == "localhost"
