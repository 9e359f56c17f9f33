"""`make rehearsal`: a fork is released to servers on loopback, and users install it from them.

The users begin in an empty folder, and take only parti's dependencies from elsewhere.
"""

import hashlib
import json
import re
import shutil
import sys
from pathlib import Path

import pytest
import yaml

from tests.kube.clusters import cannot
from tests.kube.rehearsal import fork
from tests.kube.rehearsal.fork import IMAGES_AT, OWNER, REMOTE, VERSION, outside
from tests.kube.rehearsal.servers import GIT, INDEX, NPM, PASSWORD, REGISTRY, USER, running
from tests.kube.testbed import host, programs
from tests.kube.testbed.commands import run
from tests.manual.pages import blocks
from tests.support.image_archives import write_image
from tests.support.sdks import compile_typescript
from tools.dist import ARCHITECTURE, ARCHITECTURES
from tools.images import IMAGES
from tools.release import OWNER as OLD_OWNER

pytestmark = [pytest.mark.long, pytest.mark.timeout(1_800)]

REPOSITORY = f"github.com/{OWNER}/parti"
VISIT = """
import grpc
from parti_proto import app_pb2, app_pb2_grpc
sidecar = app_pb2_grpc.RouterStub(grpc.insecure_channel("localhost:5100"))
print(sidecar.Send(app_pb2.SendRequest(key=b"alice"), timeout=30).payload.decode())
"""


@pytest.fixture(scope="module")
def clone(tmp_path_factory):
    if reason := host.obstacle():
        cannot(reason)
    return fork.renamed_clone(tmp_path_factory.mktemp("fork") / "parti")


@pytest.fixture(scope="module")
def servers(tmp_path_factory, clone):
    """The servers, when the remote has the tag and the release's files are built."""
    with running(tmp_path_factory.mktemp("servers")) as started:
        fork.push_tag(clone, started)
        fork.build(clone)
        yield started


def parts(servers) -> dict[str, str]:
    """Return the name and digest of everything that is published."""
    tags = servers.run(f"git ls-remote {REMOTE} 'refs/tags/sdk/*'").splitlines()
    found = {f"go {name}": commit for commit, name in map(str.split, tags)}
    files = {
        "images": "registry/**/parti-*/_manifests/tags/*/current/link",
        "chart": "registry/**/charts/parti/_manifests/tags/*/current/link",
        "packages": "index/*",
        "npm": f"npm/parti/parti-{VERSION}.tgz",
        "page": "home/page/*",
    }
    for part, pattern in files.items():
        for path in servers.folder.glob(pattern):
            found[f"{part} {path}"] = hashlib.sha256(path.read_bytes()).hexdigest()
    return found


def kinds(published: dict[str, str]) -> set[str]:
    return {name.split()[0] for name in published}


@pytest.fixture(scope="module")
def published(servers, clone):
    """The servers after the release. It first fails at each of them, and is repeated.

    The index and npm take passwords here, which only an upload checks. tests/repo has the checks of
    trusted publishing.
    """
    command, before = fork.publish_command(clone), {}
    code, printed = servers.attempt(command, clone, **servers.log_in())
    assert (code, "no package parti" in printed, parts(servers)) == (1, True, {}), printed
    servers.run(fork.on_the_page("npm publish"), clone.with_name("trial"))
    for wrong, expected in (
        (GIT, set()),
        (REGISTRY, set()),
        (INDEX, {"go", "images", "chart"}),
        (NPM, {"go", "images", "chart", "packages"}),
        ("", {"go", "images", "chart", "packages", "npm", "page"}),
    ):
        code, printed = servers.attempt(command, clone, GH_FAILS="upload", **servers.log_in(wrong))
        assert (code, "not completely published" in printed) == (1, True), printed
        after = parts(servers)
        assert kinds(after) == expected, printed
        assert before.items() <= after.items()
        before = after
    assert (servers.home / "page/.draft").read_text() == "true\n"
    servers.run(command, clone, **servers.log_in())
    assert (servers.home / "page/.draft").read_text() == "false\n"
    return servers


def test_the_fork_has_only_its_own_names(clone):
    search = f"git grep -oh -E '[a-z.]+/{OLD_OWNER}[a-z/]*' -- ':!tests/surface/*.txt' || true"
    left = set(outside(search, clone).split())
    assert all("/parti/proto/" in name for name in left), left
    assert outside("gofmt -l sdk examples tests; git status --short", clone) == ""
    count = "git grep -c -F parti.dev"
    assert outside(count, clone) == outside(count, fork.ROOT)


def test_the_fork_passes_the_checks_that_a_renaming_can_affect(clone):
    """These read the repository's files, or name its owner, its version or its images."""
    folders = ("tests/charts/", "tests/manual/", "tests/repo/", "tests/surface/")
    names = rf"{OWNER}|{OWNER.lower()}|\bVERSION\b|__version__|_IMAGE\b|tools\.(release|images)"
    naming = outside(f"git grep -lE '{names}' -- 'tests/*/test_*.py' ':!tests/kube'", clone).split()
    paths = " ".join([*folders, *(path for path in naming if not path.startswith(folders))])
    outside(
        f"""make lint generated
        .venv/bin/python -m pytest -n 2 -m 'not (slow or process or external)' {paths}
        .venv/bin/python -m pytest tests/surface/test_go.py -k go-worker/worker""",
        clone,
    )


def test_a_repeat_with_rebuilt_files_changes_nothing(published, clone, tmp_path):
    before = parts(published)
    rebuilt = shutil.copytree(
        clone / "dist", tmp_path / "dist", ignore=lambda *_: ["images.sha256"]
    )
    for path in filter(Path.is_file, rebuilt.rglob("*")):
        if found := re.search(r"-(\w+)\.image\.tar$", path.name):
            write_image(path, found[1], "rebuilt")
        else:
            path.write_bytes(path.read_bytes() + b"\0")
    command = fork.publish_command(clone).replace(" dist ", f" {rebuilt} ")
    assert "publishing" not in published.run(command, clone, **published.log_in())
    assert parts(published) == before
    assert (rebuilt / "images.sha256").read_text() == (clone / "dist/images.sha256").read_text()


def test_each_image_has_both_architectures_under_one_tag(published, clone):
    for target in IMAGES:
        name = f"{IMAGES_AT}/parti-{target}"
        index = json.loads(published.run(f"crane manifest {name}:{VERSION}"))
        assert (
            tuple(each["platform"]["architecture"] for each in index["manifests"]) == ARCHITECTURES
        )
        config = published.run(f"crane config --platform=linux/{ARCHITECTURE} {name}:{VERSION}")
        labels = json.loads(config)["config"]["Labels"]
        assert labels["org.opencontainers.image.source"] == f"https://{REPOSITORY}"
        digest = published.run(f"crane digest {name}:{VERSION}").strip().removeprefix("sha256:")
        assert f"{digest}  {name}\n" in (clone / "dist/images.sha256").read_text()


def test_the_index_and_the_page_have_their_files(published):
    ends = (".tar.gz", "-py3-none-any.whl", "-cp314-cp314-macosx_11_0_arm64.whl")
    packages = {f"parti-{VERSION}{end}" for end in ends}
    assert {path.name for path in (published.folder / "index").iterdir()} == packages
    checked = published.run("sha256sum --check SHA256SUMS", published.home / "page")
    sboms = {f"parti-{image}-{ARCHITECTURE}.cdx.json" for image in ("sidecar", "operator")}
    others = {f"parti-{VERSION}.tgz", "install.yaml", f"base-image-{ARCHITECTURE}.txt"}
    assert set(re.findall(r"(\S+): OK", checked)) == packages | sboms | others
    assert (published.home / "page/.notes").read_text().startswith("Released on ")


def save_examples(page: Path, language: str, folder: Path, *names: str) -> None:
    """Save the examples of a page whose first lines name these files."""
    examples = {code.split()[1]: code for code in blocks(page, language)}
    for name in names:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(examples[name])


def assert_links_lead_to_the_tag(text: str, clone: Path) -> None:
    links = re.findall(r"\]\(([^)\s]+)\)", re.sub(r"(?ms)^```.*?^```$", "", text))
    ours = [link for link in links if REPOSITORY in link or not link.startswith("https:")]
    assert len(ours) > 5
    for link in ours:
        found = re.fullmatch(rf"https://{REPOSITORY}/(?:blob|raw)/v{VERSION}/([^#]+).*", link)
        assert found, link
        assert (clone / found[1]).exists(), link


@pytest.fixture(scope="module")
def installed(published, clone, tmp_path_factory):
    """The `bin` of an environment into which pip has installed parti from the index."""
    folder = tmp_path_factory.mktemp("python")
    download = f"venv/bin/pip download -q --dest wheels -r {clone}/requirements/sidecar.txt"
    outside(f"{sys.executable} -m venv venv; {download}", folder)
    sources = {"PIP_INDEX_URL": f"http://{INDEX}/simple/", "PIP_FIND_LINKS": "wheels"}
    published.run("venv/bin/pip install 'parti[sidecar]'", folder, **sources)
    return folder / "venv/bin"


def on_a_cluster(servers, installed: Path, folder: Path, options: str, command: str) -> str:
    """Start a local cluster with the installed programs, and return what a command prints."""
    script = f"""PATH={installed}:$PATH; trap 'parti dev down --wipe' EXIT
        parti dev up {options}; parti dev run -- {command} > printed"""
    servers.run(script, folder)
    return (folder / "printed").read_text()


def test_pip_installs_what_the_first_example_needs(published, installed, clone, tmp_path):
    assert VERSION in published.run(f"{installed}/parti --version")
    save_examples(
        clone / "docs/start/getting-started.md", "python", tmp_path, "worker.py", "client.py"
    )
    options = "--partitions 16 --worker 'python worker.py'"
    printed = on_a_cluster(published, installed, tmp_path, options, "python client.py")
    assert printed.startswith("hello alice, from partition 0 ")
    [metadata] = installed.parent.glob("lib/*/site-packages/parti-*.dist-info/METADATA")
    assert f"Project-URL: Repository, https://{REPOSITORY}\n" in metadata.read_text()
    assert_links_lead_to_the_tag(metadata.read_text(), clone)


def test_npm_installs_what_the_first_example_needs(published, installed, tmp_path, clone):
    published.run(f"npm init --yes; npm install --registry=http://{NPM} parti", tmp_path)
    package = tmp_path / "node_modules/parti"
    assert json.loads((package / "package.json").read_text())["version"] == VERSION
    save_examples(package / "README.md", "ts", tmp_path, "counter.mts", "server.mts", "ask.mts")
    compile_typescript(tmp_path)
    options = "--entities --worker 'node server.mjs'"
    assert on_a_cluster(published, installed, tmp_path, options, "node ask.mjs") == "2\n2\n"
    assert_links_lead_to_the_tag((package / "README.md").read_text(), clone)


@pytest.fixture(scope="module")
def go(published, clone, tmp_path_factory):
    """Run commands in which Go fetches parti from the remote, and other modules from a folder."""
    for module in ("go-worker", "go-nats"):
        outside("go mod download", clone / "sdk" / module)
    modules, builds = outside("go env GOMODCACHE GOCACHE", clone).split()
    published.run(f"git config --global url.{REMOTE}.insteadOf https://{REPOSITORY}")
    variables = {
        "GOPROXY": f"file://{modules}/cache/download",
        "GOPRIVATE": REPOSITORY,
        "GOSUMDB": "off",
        "GOMODCACHE": str(tmp_path_factory.mktemp("modules")),
        "GOCACHE": builds,
        "GOFLAGS": "-modcacherw -trimpath",
        "CGO_ENABLED": "0",
    }
    return lambda script, folder: published.run(f"go mod init app\n{script}", folder, **variables)


@pytest.mark.parametrize(
    ("package", "files", "options", "command", "expected"),
    [
        ("go/parti", ["main.go"], "--entities", "bin/app ask", "8 <nil>\n"),
        ("go-worker/worker", ["main.go", "send/main.go"], "", "bin/send alice", "hello, alice\n"),
    ],
    ids=["entities", "workers"],
)
def test_go_gets_what_the_first_example_needs(
    published, installed, go, clone, tmp_path, *, package, files, options, command, expected
):
    save_examples(clone / "sdk" / package.split("/")[0] / "README.md", "go", tmp_path, *files)
    go(f"go get {REPOSITORY}/sdk/{package}; go build -o bin/ ./...", tmp_path)
    assert f"{REPOSITORY}/sdk/go v{VERSION}" in (tmp_path / "go.mod").read_text()
    options += " --worker bin/app"
    assert on_a_cluster(published, installed, tmp_path, options, command) == expected


def test_go_gets_and_builds_the_consumer(go, clone, tmp_path):
    (tmp_path / "main.go").write_text(blocks(clone / "docs/build/jetstream.md", "go")[0])
    go(f"go get {REPOSITORY}/sdk/go-nats/consumer; go build", tmp_path)
    versions = re.findall(rf"{REPOSITORY}/sdk/\S+ (\S+)", (tmp_path / "go.mod").read_text())
    assert versions == [f"v{VERSION}"] * 3


def test_helm_installs_the_chart_and_its_images_serve(published, clone, cluster, tmp_path):
    """A kubelet cannot reach the registry, so containerd's client pulls for it, and renames."""
    helm = programs.programs_folder() / "helm"
    published.run(f"{helm} pull --plain-http oci://{IMAGES_AT}/charts/parti", tmp_path)
    for node in cluster.nodes().status().nodes:
        ctr = f"nsenter --target={node.pid} --mount ctr --namespace=k8s.io images"
        for name in (f"parti-{target}:{VERSION}" for target in IMAGES):
            published.run(f"{ctr} pull --plain-http --user={USER}:{PASSWORD} {IMAGES_AT}/{name}")
            published.run(f"{ctr} tag --force {IMAGES_AT}/{name} ghcr.io/{OWNER.lower()}/{name}")
    install = [helm, "install", "parti", tmp_path / f"parti-{VERSION}.tgz", "--wait"]
    install += ["--kubeconfig", cluster.kubeconfig, "--set=watch.namespaces={default}"]
    run([*install, "--namespace=parti-system", "--create-namespace"], deadline_s=400)
    kubectl = cluster.kubectl.within("default")
    kubectl.apply(yaml.safe_load((clone / "manifests/samples/demo.yaml").read_text()))
    kubectl("wait", "particluster/demo", "--for=condition=Ready", "--timeout=300s", deadline_s=330)
    for visit, pod in enumerate(("demo-0", "demo-2"), 1):
        assert (
            kubectl.exec(pod, "python", "-c", VISIT, container="app") == f"visit {visit} of alice\n"
        )
    assert VERSION in kubectl.exec("demo-0", "parti", "--version", container="parti-sidecar")
