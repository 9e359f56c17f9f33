"""Parsing of sidecar addresses in the forms that the manual lists."""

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
        ("[fe80::1%eth0]", "[fe80::1%eth0]:5100"),
        ("http://localhost:7000", "localhost:7000"),
        ("http://localhost:7000/", "localhost:7000"),
        ("http://[::1]:7000/", "[::1]:7000"),
        ("dns:7000", "dns:7000"),
        ("localhost:7000/", "localhost:7000"),
        ("  localhost:7000\n", "localhost:7000"),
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
    "written",
    [
        "https://localhost:5100",
        "ftp://localhost",
        "localhost:",
        "localhost:http",
        "localhost:0",
        "localhost:65536",
        "localhost:-1",
        "localhost:" + "9" * 5_000,
        "localhost:\uff15\uff11\uff10\uff10",
        "localhost\uff1a5100",
        "::1:5100",
        "2001:db8::1:51000",
        "[::1",
        "[localhost]:5100",
        "[::1]5100",
        "a:5100,b:5100",
        "http://localhost:5100/send",
        "user@localhost:5100",
        "local host:5100",
        "$(PARTI_HOST):5100",
        "unix:",
        "::1",
        "grpc://localhost",
        "dns:///localhost:7000",
        "ipv4:127.0.0.1:7000",
        '"localhost:7000"',
    ],
)
def test_an_invalid_address_is_refused_with_the_remedy(written: str) -> None:
    with pytest.raises(BadAddressError) as caught:
        read_address(written, 5100)
    assert "unix:" in str(caught.value)
    assert repr(written) in str(caught.value), "as it was written"


def test_the_host_is_dialled_without_brackets() -> None:
    assert host_of("[::1]:5100") == "::1"
    assert host_of("localhost:5100") == "localhost"
