"""Objects within the limits decode as with `json`; a field beyond one is left out and named."""

import json
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parti_operator.kube import decoding
from parti_operator.kube.decoding import DEPTH_MAX, FRAMES, VALUES_MAX, decode, elements, split
from parti_operator.names import UNREAD
from parti_operator.spec import parse
from tests.parti_operator.defaults import particluster

TEXTS = st.text('"\\[]{},:aé\n', max_size=6)
VALUES = st.recursive(
    st.none() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | TEXTS,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXTS, inner, max_size=4),
)


@pytest.fixture(autouse=True)
def frames_of_the_operator():
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(FRAMES)
    yield
    sys.setrecursionlimit(before)


def inside(value):
    return list(value.values()) if isinstance(value, dict) else value


def depth_of(value):
    if not isinstance(value, dict | list):
        return 0
    return 1 + max(map(depth_of, inside(value)), default=0)


def count_of(value):
    if not isinstance(value, dict | list):
        return 0
    return max(1, len(value)) + sum(map(count_of, inside(value)))


def pruned(value, levels):
    if not isinstance(value, dict | list):
        return value
    if not levels:
        return None
    if isinstance(value, list):
        return [pruned(each, levels - 1) for each in value]
    return {key: pruned(each, levels - 1) for key, each in value.items()}


@pytest.mark.slow
@given(VALUES, st.integers(1, 4))
def test_text_is_measured_and_cut_like_its_parsed_value(value, levels):
    text = json.dumps(value).encode()
    assert decoding._measure(text) == (depth_of(value), count_of(value))
    assert json.loads(decoding._cut(text, levels)) == pruned(value, levels)


def nested(depth):
    return (
        '{"a":' * (depth % 2)
        + '[{"]":' * (depth // 2)
        + "0"
        + "}]" * (depth // 2)
        + "}" * (depth % 2)
    )


def with_text(resource, text):
    return json.dumps(resource).replace('"TEXT"', text).encode()


@pytest.mark.slow_cases
@pytest.mark.parametrize("depth", [DEPTH_MAX, DEPTH_MAX + 1, 4_000, 10_000, 200_000])
async def test_a_field_that_is_too_deep_is_named_and_its_neighbours_are_read(depth):
    sound = {"metadata": {"name": "b"}}
    odd = {"metadata": {"name": "a"}, "spec": {"template": "TEXT", "replicas": 3}}
    page = await split(with_text({"items": [odd, sound]}, nested(depth)))
    first, second = [await decode(bytes(each)) for each in elements(page["items"])]
    assert (first["spec"]["replicas"], second) == (3, sound)
    if depth <= DEPTH_MAX:
        assert first == json.loads(with_text(odd, nested(depth)))
    else:
        assert "template" not in first["spec"]
        assert "1,000 levels" in first["metadata"][UNREAD]["spec.template"]


async def test_an_object_with_very_many_values_is_read_whole():
    odd = {"metadata": {}, "spec": {"a": [0] * 2 * VALUES_MAX, "b": [0] * 9}}
    assert await decode(json.dumps(odd).encode()) == odd


@pytest.mark.parametrize("text", [nested(5_000), str([0] * 2 * VALUES_MAX)], ids=["deep", "wide"])
async def test_managed_fields_beyond_a_limit_are_only_left_out(text):
    odd = {"metadata": {"name": "a", "managedFields": "TEXT"}, "status": None}
    assert await decode(with_text(odd, text)) == {"metadata": {"name": "a"}, "status": None}


@pytest.mark.slow
async def test_large_items_stay_text_and_give_the_same_spec():
    resource = particluster()
    rows = [{"name": f"n{n}", "data": {"z": [{}] * 3_000, "é": 1e21}} for n in range(40)]
    resource["spec"]["items"] = [{"set": "tenants", "names": rows}]
    found = await decode(json.dumps(resource).encode())
    assert isinstance(found["spec"]["items"], bytes)
    assert parse(found, "image") == parse(resource, "image")
