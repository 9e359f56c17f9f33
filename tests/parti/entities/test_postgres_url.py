"""Options of PostgreSQL URLs are applied, ignored as harmless, or rejected by name."""

from __future__ import annotations

from urllib.parse import urlsplit

import pytest

from parti.entities.stores import store_at
from parti.entities.stores._postgres_url import parse_url
from tests.parti.entities.databases import on_postgres
from tests.parti.entities.tapped import select

BASE = "postgresql://u:secret@db/shop"


@pytest.fixture(autouse=True)
def _no_defaults(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("PGSSLMODE", "PGSSLROOTCERT", "PGPORT"):
        monkeypatch.delenv(name, raising=False)


@pytest.mark.parametrize(
    ("query", "sent", "search_path"),
    [
        ("ssl=require", "sslmode=require", None),
        ("SSL=True&keepalives_idle=5&pgbouncer=true", "sslmode=require", None),
        ("application_name=cart&schema=shop", "application_name=cart", "shop"),
        ("options=-csearch_path%3Dshop%20-cjit%3Doff", "options=-cjit%3Doff", "shop"),
    ],
)
def test_options_are_translated(query, sent, search_path):
    assert parse_url(f"{BASE}?{query}", {}) == ([f"{BASE}?{sent}"], {}, search_path)


@pytest.mark.parametrize(
    ("url", "hosts"),
    [
        ("postgresql://u@a:1,b:2/x?connect_timeout=3", ["@a:1/", "@b:2/"]),
        ("postgresql://u@/x?host=a,b&port=1,2&connect_timeout=3", ["a&port=1", "b&port=2"]),
        ("postgresql://u@/x?host=a:1&host=b:2&connect_timeout=3", ["=a%3A1", "=b%3A2"]),
    ],
)
def test_each_host_gets_its_own_url_and_timeout(url, hosts):
    target = parse_url(url, {})
    assert all(host in one for host, one in zip(hosts, target.urls, strict=True))
    assert target.arguments == {"timeout": 3}


@pytest.mark.parametrize(
    ("query", "cause"),
    [
        ("sslmode=require&channel_binding=require", "channel_binding=require"),
        ("gssencmode=require", "gssencmode"),
        ("require_auth=scram-sha-256", "require_auth"),
        ("target_session_attrs=standby", "target_session_attrs"),
        ("sslmode=verify-full", "root certificate"),
        ("sslmode=verify-ca&sslrootcert=/missing.crt", "/missing.crt"),
        ("sslmode=require&sslrootcert=system", "verify-full"),
        ("sslrootcert=system&sslcrl=list.crl", "sslcrl"),
        ("sslmode=verify-full&ssl=false", "both ssl and sslmode"),
        ("sslmode=always", "'always'"),
        ("connect_timeout=soon", "'soon'"),
        ("secret", "percent-encode"),
        ("application_name=a#secret", "percent-encode"),
    ],
)
def test_an_option_that_cannot_be_honored_is_rejected_at_the_start(query, cause):
    with pytest.raises(ValueError, match=cause) as raised:
        store_at(f"{BASE}?{query}")
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    ("before", "option", "same", "other"),
    [
        ("u@localhost/shop", "host", "localhost", "/cloudsql/shop"),
        ("u@[::1]:7/shop", "host", "::1", "db"),
        ("u@%2Frun/shop", "host", "/run", "/var/run"),
        ("u@a,b/shop", "host", "a,b", "a"),
        ("u@db/shop", "port", "5432", "6432"),
        ("u@a:1,b:1/shop", "port", "1", "2"),
        ("u@a:1,b:2/shop", "port", "1,2", "1"),
        ("u@db/shop", "dbname", "shop", "other"),
        ("u@db/shop", "database", "shop", "other"),
        ("u@db/", "dbname", "", "shop"),
        ("u@db/shop", "user", "u", "v"),
        ("u:se%23cret@db/shop", "password", "se%23cret", "secret"),
        ("u:se%2Fcret@db/shop", "password", "se/cret", "secret"),
    ],
)
def test_an_option_may_repeat_but_not_contradict_a_part(before, option, same, other):
    assert parse_url(f"postgresql://{before}?{option}={same}", {}).urls
    with pytest.raises(ValueError, match=f"option {option} ") as raised:
        store_at(f"postgresql://{before}?{option}={other}")
    assert "cret" not in str(raised.value)


@on_postgres
async def test_options_alone_can_name_the_database(url):
    parts = urlsplit(url)
    options = (
        f"host={parts.hostname}&port={parts.port}&dbname={parts.path[1:]}&user={parts.username}"
    )
    store = store_at(f"postgresql://?{options}&{parts.query}")
    await store.identity("c")
    await store.close()
    assert await select(url, "SELECT count(*) FROM parti_entity") == [(0,)]
