"""The traced run names tests that exist, and notices a tracer that was not active."""

import pytest

from tests.support.layout import ROOT
from tests.support.mock_collector import Span
from tests.traced.__main__ import missing_proof
from tests.traced.parts import NOT_TRACEABLE, PARTS, Part
from tests.traced.plugin import CHILD, is_active


def test_each_named_test_exists():
    for test in (*NOT_TRACEABLE, *(test for part in PARTS.values() for test in part.tests)):
        path, _, function = test.partition("::")
        assert (ROOT / "tests" / path).exists(), test
        assert not function or f"def {function}(" in (ROOT / "tests" / path).read_text(), test


def test_a_part_fails_without_the_spans_of_a_library_or_of_a_child():
    part = Part((), ("grpc", "redis"), has_children=True)
    own, child = (
        Span("a", "redis", "pytest", "", "", "", 0),
        Span("a", "grpc", CHILD, "", "", "", 0),
    )
    assert missing_proof(part, [own, child]) == ""
    assert "from redis" in missing_proof(part, [child])
    assert "from grpc, any child process" in missing_proof(part, [own])


@pytest.mark.parametrize("tracer", ["opentelemetry", "ddtrace"])
def test_a_plain_process_does_not_count_as_traced(tracer):
    assert not is_active(tracer)
