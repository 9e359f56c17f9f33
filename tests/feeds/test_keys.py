"""Keys as tokens, subject templates, and the hashes of brokers."""

from itertools import product

import pytest
from aiokafka.partitioner import DefaultPartitioner
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from parti.feeds._hashes import hash_named, murmur2, sarama
from parti.nats._subjects import Template, includes, is_token, key_of, overlap, token_of

PIECES = ["%", "25", "2E", "2e", "FF", "%C3%BC", "ü", "a"]
TOKENS = st.lists(st.sampled_from(PIECES), min_size=1, max_size=6).map("".join)
NO_HEALTH_CHECKS = settings(suppress_health_check=list(HealthCheck))


@pytest.mark.slow
@NO_HEALTH_CHECKS
@given(st.binary(min_size=1) | TOKENS.map(str.encode), TOKENS)
def test_keys_and_tokens_correspond_one_to_one(key: bytes, token: str) -> None:
    assert is_token(token_of(key))
    assert key_of(token_of(key)) == key
    assert token_of(key_of(token)) == token


@pytest.mark.slow
@NO_HEALTH_CHECKS
@given(st.binary(min_size=1))
def test_murmur2_is_that_of_kafkas_clients(key: bytes) -> None:
    assert murmur2(key) % 999_983 == DefaultPartitioner()(key, range(999_983), [])


def test_the_sarama_hash_places_keys_as_sarama_1_45_does() -> None:
    placed = "".join(str(sarama(b"user-%d" % number) % 6) for number in range(40))
    assert placed == "1032325454432121052112505034322143430523"


@pytest.mark.parametrize(
    ("text", "filtered", "subject", "key"),
    [
        ("o.*", "o.7.*", "o.7.k", b"k"),
        ("o.*.{key}.>", "o.*.7.*.>", "o.eu.7.k.x.y", b"k"),
        ("o.{{partition}}.{{ key }}", "o.7.>", "o.7.with.dots", b"with.dots"),
        ("o.{key}.{partition}", "o.*.7", "o.a%20b.7", b"a b"),
        ("o.{{key}}.{partition}", "o.*.7", "o.a%20b.7", b"a%20b"),
        ("o.{{key}}", "o.7.*", "o.7.a%20b", b"a b"),
        ("o.{partition}.>", "o.7.>", "o.7.x", b""),
    ],
)
def test_a_template_gives_the_filter_and_extracts_the_key(
    text: str, filtered: str, subject: str, key: bytes
) -> None:
    assert (Template(text).filter(7), Template(text).key_in(subject)) == (filtered, key)


@pytest.mark.parametrize("text", ["", "o", "o.>", "o..*", "o.p{partition}", "{key}.{key}", "a b.*"])
def test_wrong_templates_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"invalid subject|needs one"):
        Template(text)


def test_filters_overlap_if_a_subject_matches_both() -> None:
    def joined(tokens: str, most: int) -> list[str]:
        return [".".join(one) for n in range(1, most + 1) for one in product(tokens, repeat=n)]

    filters = [one for one in joined("ab*>", 2) if ">." not in one]
    for first, second in product(filters, repeat=2):
        both = any(includes(first, one) and includes(second, one) for one in joined("ab", 3))
        assert overlap(first, second) == both, (first, second)


@pytest.mark.parametrize("name", ["xxh3:", "xxh3:-1", f"xxh3:{1 << 64}", "crc32:1", "md5"])
def test_a_wrong_hash_or_seed_is_refused(name: str) -> None:
    with pytest.raises(ValueError, match=name):
        hash_named(name)
