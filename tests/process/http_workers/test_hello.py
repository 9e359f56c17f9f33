"""The hello application in each language, in its own runtime, and the session of its page."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from parti_cli.dev.cluster import DevCluster
from tests.process.http_workers.servers import send, serving
from tests.programs import program
from tests.support.http_programs import ROOT

pytestmark = [pytest.mark.external, pytest.mark.process]

EXAMPLES = ROOT / "examples/http"
SOURCES = {
    "go": "main.go",
    "typescript": "app.mts",
    "java": "Hello.java",
    "rust": "src/main.rs",
    "shell": "hello.sh",
}


def command(language: str, folder: Path) -> list[object]:
    if language == "shell":
        program("socat")
        return ["env", f"TMPDIR={folder}", EXAMPLES / "shell/hello.sh"]
    built = program(f"hello-{language}")
    if language == "java":
        return ["java", "-cp", built, "Hello"]
    return ["node", built / "app.mjs"] if language == "typescript" else [built]


@pytest.mark.parametrize("language", SOURCES)
async def test_the_hello_example_counts_visits(language: str, tmp_path: Path) -> None:
    assert len((EXAMPLES / language / SOURCES[language]).read_text().splitlines()) < 20
    async with serving(tmp_path, 1, command(language, tmp_path)) as harness:
        sent = [("alice", ""), ("j%C3%BC", "x" * 50_000), ("alice", "hi")]
        replies = [(await send(harness, "m1", f"key={key}", body)).text for key, body in sent]
        assert replies == ["visit 1 of alice", "visit 1 of j%C3%BC", "visit 2 of alice"]


def test_the_session_in_the_docs_gives_the_documented_output(tmp_path: Path) -> None:
    page = (ROOT / "docs/build/http.md").read_text()
    assert (EXAMPLES / "go/main.go").read_text() in page
    program("curl")
    session = "".join(re.findall(r"^```console\n(.*?)^```", page, re.DOTALL | re.MULTILINE))
    session = session.replace("go run examples/http/go/main.go", str(program("hello-go")))
    session = session.replace("dev up", "dev up --set lease_ttl_ms=20s")  # for a busy machine
    steps = [step.partition("\n") for step in f"\n{session}".split("\n$ ")[1:]]
    script = f'parti() {{ "{sys.executable}" -m parti_cli.main "$@"; }}\n'
    script += "".join(f"{typed}\nprintf '\\0'\n" for typed, _, _ in steps)
    environment = os.environ | {
        "PARTI_DEV_DIR": str(tmp_path),
        "PYTHONPATH": os.pathsep.join(sys.path),
        "no_proxy": "127.0.0.1",
    }
    with DevCluster(tmp_path):
        printed = subprocess.check_output(["bash", "-ec", script], env=environment, text=True)
    for (typed, _, shown), output in zip(steps, printed.split("\0")[:-1], strict=True):
        assert shown.strip() in ("...", output.strip()), typed
