"""The quota example, and docs/build/gateway/grpc.md, which runs it."""

import grpc
import jsonschema
import pytest
import yaml

from parti_cli.dev.cluster import DevCluster
from parti_operator.spec import parse
from tests.charts import crd
from tests.kube.scenarios.console import commands, difference
from tests.manual.pages import DOCS, ROOT, blocks, written
from tests.manual.terminal import type_in
from tests.parti_operator.defaults import SIDECAR_IMAGE, with_defaults

PAGE, EXAMPLE = DOCS / "build/gateway/grpc.md", ROOT / "examples/quota"
EXCERPTS = [*blocks(PAGE, "yaml"), blocks(DOCS / "reference/gateway.md", "yaml")[-1]]


def test_the_programs_know_nothing_of_parti():
    for name in ("server.py", "client.py", "quota.proto", "Dockerfile"):
        assert "parti" not in (EXAMPLE / name).read_text().lower()


@pytest.mark.parametrize("excerpt", ["spec: {gateway: {}}", *EXCERPTS])
def test_the_operator_accepts_the_manifest_and_the_excerpts_of_the_page(excerpt):
    resource = yaml.safe_load((EXAMPLE / "cluster.yaml").read_text())
    resource["spec"]["gateway"] |= yaml.safe_load(excerpt)["spec"]["gateway"]
    jsonschema.Draft202012Validator(crd.schema()).validate(resource)
    resource["metadata"] |= {"uid": "a-uid", "generation": 1, "namespace": "default"}
    assert parse(with_defaults(resource), SIDECAR_IMAGE).gateway.speaks_grpc


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_session_prints_what_it_shows_and_a_refused_call_is_safe_to_repeat(tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    *session, down = commands(written(PAGE))
    found = {"grpc": grpc}
    exec(blocks(PAGE, "python")[0], found)
    with DevCluster(tmp_path / ".parti" / "dev") as cluster:
        for pasted in session:
            assert not difference(pasted, type_in(tmp_path, pasted.command))
        address, options = cluster.addresses("m1").gateway, [("grpc.enable_http_proxy", 0)]
        with grpc.insecure_channel(address, options) as channel:
            take = channel.unary_unary("/quota.Quota/Take")
            keyless = take.future(b"", timeout=60)
            malformed = take.future(b"\xff", metadata=[("x-tenant", "ada")], timeout=60)
            errors = keyless.exception(), malformed.exception()
        assert [found["is_safe_to_repeat"](error) for error in errors] == [True, False]
        type_in(tmp_path, down.command)
