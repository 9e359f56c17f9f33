"""The hash by which an operator tells a change of the spec from its own upgrade."""

import pytest

from parti_operator.children import pod_spec_hash
from parti_operator.spec import parse
from tests.parti_operator.defaults import particluster
from tests.parti_operator.samples import FULL

IMAGE = {"image": "example/parti-sidecar:pinned"}


@pytest.mark.parametrize(
    ("spec", "stored"),
    [
        ({"sidecar": IMAGE}, "651d3a813c9971f6"),
        (FULL, "1cc08b1657631c41"),
        ({"sidecar": IMAGE, "storage": {"ephemeral": True}}, "eda214c1b75a0942"),
        ({"sidecar": {**IMAGE, "resources": {"requests": {"cpu": "1"}}}}, "88a77ee27bc54191"),
    ],
)
def test_the_pod_spec_hash_is_stable_across_releases(spec, stored) -> None:
    """Existing StatefulSets carry it. If it changed, all clusters would be rolled at once."""
    spec = {"timeouts": {"workerGrace": "5s"}, **spec}  # the default that 0.15 stored in each
    assert pod_spec_hash(parse(particluster(**spec), "example/parti-sidecar:newest")) == stored
