"""Servers and tools that tests run for real, and how a new machine gets each of them.

    subprocess.Popen([program("redis-server"), "--port", port])

`make test-deps` installs the missing ones, outside the tests' time limits. If that fails,
a program's tests are skipped and say why; `PARTI_PROGRAMS_REQUIRED=1` makes that a failure.
`python -m tests.programs --missing-packages` prints the packages that only root can install.
"""

import fcntl
import hashlib
import json
import os
import shutil
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from platform import machine
from typing import Final

import pytest

from tests.kube.testbed import conda
from tests.kube.testbed.commands import TestbedError, run, say
from tests.kube.testbed.host import apt_get
from tests.kube.testbed.layout import TOOLS, cache_folder
from tests.support import go_client, grpc_clients, http_programs
from tests.support.layout import ROOT
from tests.support.optional import cannot, require_external

REQUIRED: Final = "PARTI_PROGRAMS_REQUIRED"
BUILD_S: Final = 1_200.0
NEWEST_POSTGRES: Final = "18.6"
BENCH: Final = Path(__file__).with_name("bench") / "go"


@dataclass(frozen=True, slots=True)
class Packaged:
    """A program of the distribution; `elsewhere` is a pattern for one that is not on the PATH."""

    package: str
    elsewhere: str = ""

    def get(self, name: str) -> Path:
        if found := self.find(name):
            return found
        if os.geteuid() or not shutil.which("apt-get"):
            raise TestbedError(f"install the package {self.package}")
        say(f"installing {self.package}")
        apt_get("update")
        apt_get("install", "--yes", "--no-install-recommends", self.package)
        if found := self.find(name):
            return found
        raise TestbedError(f"the package {self.package} does not have it")

    def find(self, name: str) -> Path | None:
        """Return the path of the program, if it is installed."""
        if on_path := shutil.which(name):
            return Path(on_path)
        return max(Path("/").glob(self.elsewhere), default=None) if self.elsewhere else None


PROTOC: Final = Packaged("protobuf-compiler")


@dataclass(frozen=True, slots=True)
class Built:
    """A program that `build` puts into an empty folder, under its name: once for each version."""

    version: str
    build: Callable[[Path], object]

    def get(self, name: str) -> Path:
        home = cache_folder().with_name("programs") / f"{name}-{self.version}"
        home.parent.mkdir(parents=True, exist_ok=True)
        with Path(f"{home}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # the holder's build has a deadline
            if not (home / ".whole").exists():
                say(f"building {name} {self.version}")
                shutil.rmtree(home, ignore_errors=True)
                home.mkdir()
                self.build(home)
                (home / ".whole").touch()
        return home / name


def go_module(module: str, version: str, name: str = "") -> Built:
    """A Go program of a published module. With `name`, it is renamed."""

    def build(home: Path) -> None:
        environment = {**os.environ, "GOBIN": str(home), "CGO_ENABLED": "0"}
        command = ["go", "install", "-trimpath", f"{module}@{version}"]
        run(command, environment=environment, folder=home, deadline_s=BUILD_S)
        if name:
            next(home.iterdir()).rename(home / name)

    return Built(version, build)


def go_files(module: str, version: str, name: str, *paths: str) -> Built:
    """A folder with some files of a published Go module, which is not compiled."""

    def build(home: Path) -> None:
        command = ["go", "mod", "download", "-json", f"{module}@{version}"]
        source = Path(json.loads(run(command, folder=home, deadline_s=BUILD_S))["Dir"])
        (home / name).mkdir()
        for path in paths:
            shutil.copyfile(source / path, home / name / Path(path).name)

    return Built(version, build)


def npm_package(name: str, version: str) -> Built:
    def build(home: Path) -> None:
        command = [Packaged("npm").get("npm"), "install", "--ignore-scripts", "--prefix", home]
        run([*command, f"{name}@{version}"], folder=home, deadline_s=BUILD_S)
        (home / name).symlink_to(f"node_modules/.bin/{name}")

    return Built(version, build)


def npm_binary(name: str, version: str, pattern: str) -> Built:
    """A native program, which its package's installation script would only move into place."""

    def build(home: Path) -> None:
        command = [Packaged("npm").get("npm"), "install", "--ignore-scripts", "--no-audit"]
        run([*command, "--prefix", home, f"{name}@{version}"], folder=home, deadline_s=BUILD_S)
        (home / name).symlink_to(min(home.glob(f"node_modules/{pattern}")))

    return Built(version, build)


def npm_libraries(*packages: str) -> Built:
    """A `node_modules` with these packages, each as NAME@VERSION."""

    def build(home: Path) -> None:
        command = [Packaged("npm").get("npm"), "install", "--ignore-scripts", "--no-audit"]
        run([*command, "--prefix", home, *packages], folder=home, deadline_s=BUILD_S)
        (home / home.name.rpartition("-")[0]).symlink_to("node_modules")

    return Built(hashlib.sha256(" ".join(packages).encode()).hexdigest()[:12], build)


def python_package(package: str, version: str, *more: str, name: str = "") -> Built:
    """A Python program with many dependencies, in a virtual environment of its own."""

    def build(home: Path) -> None:
        run([sys.executable, "-m", "venv", home / "venv"], deadline_s=BUILD_S)
        run([home / "venv/bin/pip", "install", f"{package}=={version}", *more], deadline_s=BUILD_S)
        (home / (name or package)).symlink_to(f"venv/bin/{name or package}")

    return Built(version, build)


def python_requirements(name: str, file: Path) -> Built:
    """The packages of an example's requirements file, as a folder for `PYTHONPATH`."""

    def build(home: Path) -> None:
        run([sys.executable, "-m", "venv", home / "venv"], deadline_s=BUILD_S)
        options = [f"--target={home / name}", f"--requirement={file}"]
        run([home / "venv/bin/pip", "install", *options], deadline_s=BUILD_S)

    digest = hashlib.sha256(file.read_bytes()).hexdigest()[:12]
    return Built(f"{digest}-{sys.implementation.cache_tag}", build)


def python_libraries(name: str, *packages: str) -> Built:
    """A folder for `PYTHONPATH` with these packages, each as NAME==VERSION."""

    def build(home: Path) -> None:
        pip = [sys.executable, "-m", "pip", "install", f"--target={home / name}"]
        run([*pip, *packages], deadline_s=BUILD_S)

    digest = hashlib.sha256(" ".join(packages).encode()).hexdigest()[:12]
    return Built(f"{digest}-{sys.implementation.cache_tag}", build)


def restate_server(version: str) -> Built:
    """Restate's program, without the launcher and the usage reporter of its main npm package.

    It dials outside at every start, so only `tests.bench.entities.beside_restate` may run it.
    """
    package = f"@restatedev/restate-server-linux-{'arm64' if machine() == 'aarch64' else 'x64'}"

    def build(home: Path) -> None:
        command = [Packaged("npm").get("npm"), "install", "--ignore-scripts", "--no-audit"]
        run([*command, "--prefix", home, f"{package}@{version}"], folder=home, deadline_s=BUILD_S)
        (home / "restate-server").symlink_to(f"node_modules/{package}/bin/restate-server")

    return Built(version, build)


def conda_package(package: str, version: str, name: str) -> Built:
    """A program of conda-forge that Debian lacks. micromamba must be installed already."""
    return Built(version, lambda home: conda.install([f"{package}={version}"], [name], home))


def conda_python(version: str, name: str) -> Built:
    """An interpreter of conda-forge, without packages."""

    def build(home: Path) -> None:
        conda.install([f"python={version}"], ["python"], home)
        (home / "python").rename(home / name)

    return Built(version, build)


def npm_folder(source: Path) -> Built:
    """The `node_modules` that the lock file in a folder of this tree pins."""
    files = [source / name for name in ("package.json", "package-lock.json", ".npmrc")]

    def build(home: Path) -> None:
        for path in files:
            shutil.copy(path, home)
        run([Packaged("npm").get("npm"), "ci"], folder=home, deadline_s=BUILD_S)
        (home / f"{source.name}-tools").symlink_to("node_modules")

    return Built(hashlib.sha256(files[1].read_bytes()).hexdigest()[:12], build)


def go_folder(source: Path, package: str = ".", name: str = "") -> Built:
    """A Go program of this tree, or one that its module pins; built again when a file changes."""

    def build(home: Path) -> None:
        environment = {**os.environ, "CGO_ENABLED": "0"}
        options = ["-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", str(home / name)]
        command = ["go", "build", *options, package]
        run(command, environment=environment, folder=source, deadline_s=BUILD_S)

    files = b"".join(path.read_bytes() for path in sorted(source.rglob("*")) if path.is_file())
    return Built(hashlib.sha256(files).hexdigest()[:12], build)


def cargo_folder(source: Path, binary: str, name: str, *protos: Path) -> Built:
    """A Rust program of this tree. A common target folder lets the builds share libraries."""

    def build(home: Path) -> None:
        if protos:
            PROTOC.get("protoc")
        target = home.with_name("cargo-target")
        command = ["cargo", "build", "--locked", "--target-dir", str(target)]
        environment = {**os.environ, "CARGO_INCREMENTAL": "0"}
        run(command, environment=environment, folder=source, deadline_s=BUILD_S)
        shutil.copy(target / "debug" / binary, home / name)

    files = sorted([*source.glob("Cargo.*"), *source.glob("*.rs"), *source.glob("src/*"), *protos])
    return Built(hashlib.sha256(b"".join(map(Path.read_bytes, files))).hexdigest()[:12], build)


def docs_example() -> Built:
    """examples/docs with its packages and its bundle, and the load of its tests."""
    root = Path(__file__).parents[1]
    files = sorted(path for path in (root / "examples/docs").glob("*.*") if path.suffix != ".md")
    files.append(root / "tests/examples/docs/editors.mjs")
    sockets = "ws@8.23.4"  # for the load: Node's WebSocket cannot drop a frozen connection

    def build(home: Path) -> None:
        (folder := home / "example-docs").mkdir()
        for path in files:
            shutil.copy(path, folder)
        npm = Packaged("npm").get("npm")
        run([npm, "ci", "--ignore-scripts", "--no-audit"], folder=folder, deadline_s=BUILD_S)
        run([npm, "run", "build"], folder=folder, deadline_s=BUILD_S)
        options = ["--no-save", "--ignore-scripts", "--no-audit"]
        run([npm, "install", *options, sockets], folder=folder, deadline_s=BUILD_S)

    sources = b"".join(map(Path.read_bytes, files)) + sockets.encode()
    return Built(hashlib.sha256(sources).hexdigest()[:12], build)


def java_example() -> Built:
    """The jar of examples/java, built in a copy with the command that docs/build/java.md gives."""
    files = [ROOT / "examples/java/pom.xml", *sorted(ROOT.glob("examples/java/src/**/*.*"))]
    files += sorted(ROOT.glob("proto/parti/v1/*.proto"))

    def build(home: Path) -> None:
        for path in files:
            (copy := home / path.relative_to(ROOT)).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, copy)
        command = [Packaged("maven").get("mvn"), "-q", "-f", "examples/java/pom.xml", "package"]
        run(command, folder=home, deadline_s=BUILD_S)
        (home / "example-java").symlink_to("examples/java/target/accounts.jar")

    return Built(hashlib.sha256(b"".join(map(Path.read_bytes, files))).hexdigest()[:12], build)


def unpack_promtool(home: Path) -> None:
    """Take promtool from the distribution's package, whose installation would start a server."""
    if not shutil.which("apt-get"):
        raise TestbedError("promtool is taken from a package of Debian or Ubuntu")
    if not os.geteuid():
        apt_get("update")
    is_separate = run(["apt-cache", "search", "--names-only", "^promtool$"]).strip()
    download = ["apt-get", "download", "promtool" if is_separate else "prometheus"]
    run(download, folder=home, deadline_s=BUILD_S)
    run(["dpkg", "--extract", *home.glob("*.deb"), home / "package"], deadline_s=BUILD_S)
    (home / "promtool").symlink_to("package/usr/bin/promtool")


def download_jars(pom: Path, home: Path, name: str) -> None:
    """Download the dependencies of a Maven project as a folder for the class path of `java`."""
    shutil.copy(pom, home / "pom.xml")
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
    maven = str(Packaged("maven").get("mvn"))
    run([maven, "-q", "-B", goal, f"-DoutputDirectory={name}"], folder=home, deadline_s=BUILD_S)


def kafka_jars(home: Path) -> None:
    download_jars(Path(__file__).with_name("feeds") / "kafka-pom.xml", home, "kafka")


def pekko_member() -> Built:
    """A folder with the jars of Apache Pekko and of the member that `tests.bench.pekko` runs."""
    pom, source = (ROOT / "tests/bench/pekko" / name for name in ("pom.xml", "Member.java"))

    def build(home: Path) -> None:
        download_jars(pom, home, "pekko")
        javac, jar = map(Packaged("default-jdk-headless").get, ("javac", "jar"))
        run([javac, "-cp", "pekko/*", "-d", "classes", source], folder=home, deadline_s=BUILD_S)
        run([jar, "cf", "pekko/member.jar", "-C", "classes", "."], folder=home, deadline_s=BUILD_S)

    return Built(hashlib.sha256(pom.read_bytes() + source.read_bytes()).hexdigest()[:12], build)


# What `opentelemetry-bootstrap` chooses for the virtual environment. FastAPI is left out, because
# its pinned version needs a newer API than these packages allow.
INSTRUMENTATIONS: Final = (
    *("aiohttp-client", "aiohttp-server", "aiokafka", "asyncio", "asyncpg", "click", "dbapi"),
    *("exceptions", "flask", "grpc", "httpx", "jinja2", "logging", "redis", "requests"),
    *("sqlite3", "starlette", "threading", "urllib", "urllib3", "wsgi"),
)
SOURCES: Final = ROOT / "tests" / "support" / "programs"
PROGRAMS: Final[dict[str, Packaged | Built]] = {
    "redis-server": Packaged("redis-server"),
    "postgres": Packaged("postgresql", "usr/lib/postgresql/*/bin/postgres"),
    "pgbouncer": Packaged("pgbouncer", "usr/sbin/pgbouncer"),
    "grpc-go": Built(go_client.version(), go_client.build),
    "pyright": npm_package("pyright", "1.1.414"),
    "schemathesis": python_package("schemathesis", "4.32.5"),
    "sanic": python_libraries("sanic", "sanic==25.12.1"),
    "uwsgi": python_package("uwsgi", "2.0.31"),
    "typescript-tools": npm_folder(ROOT / "sdk" / "typescript"),
    "jest-tools": npm_folder(ROOT / "tests" / "sdks" / "jest"),
    "node-libraries": npm_libraries(
        *("express@5.3.0", "@types/express@5.0.6", "fastify@5.12.10", "graphql@17.2.0"),
        *("hono@5.0.9", "@hono/node-server@2.2.0", "@sentry/node@11.31.0", "signal-exit@4.1.0"),
        *(f"@nestjs/{name}@12.9.0" for name in ("common", "core", "platform-express")),
        *("pino@10.4.0", "winston@3.19.0", "bunyan@2.0.5"),
        *("expect@30.5.2", "@vitest/expect@5.1.2", "chai@6.3.0"),
    ),
    "bun": npm_binary("bun", "1.5.0", "@oven/bun-linux-*/bin/bun"),
    "deno": npm_binary("deno", "2.9.10", "@deno/linux-*-glibc/deno"),
    "staticcheck": go_module("honnef.co/go/tools/cmd/staticcheck", "v0.8.2"),
    "curl": Packaged("curl"),
    "date-libraries": python_libraries("date-libraries", "freezegun==1.5.5", "time-machine==3.6.0"),
    "example-docs": docs_example(),
    "example-embeddings": python_requirements(
        "example-embeddings", ROOT / "examples/embeddings/requirements.txt"
    ),
    "nginx": Packaged("nginx-light", "usr/sbin/nginx"),
    "promtool": Built("debian", unpack_promtool),
    "keda-schemas": go_files(
        "github.com/kedacore/keda/v2",
        "v2.20.2",
        "keda-schemas",
        "config/crd/bases/keda.sh_scaledobjects.yaml",
        "schema/generated/scalers-schema.json",
    ),
    "lua5.1": Packaged("lua5.1"),  # the version of Lua in Argo CD
    "spin": Packaged("spin"),
    "valgrind": Packaged("valgrind"),
    "socat": Packaged("socat"),
    "ip": Packaged("iproute2", "usr/sbin/ip"),
    "nft": Packaged("nftables", "usr/sbin/nft"),
    "azurite": npm_package("azurite", "3.35.0"),
    "weed": conda_package("seaweedfs", "4.18", "weed"),
    "actionlint": conda_package("actionlint", "1.7.12", "actionlint"),
    "crane": conda_package("crane", "0.21.6", "crane"),
    "traefik": conda_package("traefik", "3.7.1", "traefik"),
    "created-id-servers": npm_libraries(
        "@modelcontextprotocol/sdk@1.32.3", "@tus/file-store@2.1.2", "@tus/server@2.4.7"
    ),
    "docker-registry": Packaged("docker-registry"),
    "delay_link": go_folder(BENCH / "delay_link"),
    "http-load": go_folder(BENCH, "./http_load", "http-load"),
    **{name: Built(version, build) for name, version, build in http_programs.recipes()},
    "nats-server": go_module("github.com/nats-io/nats-server/v2", "v2.15.3"),
    "old-nats-server": go_module("github.com/nats-io/nats-server/v2", "v2.11.8", "old-nats-server"),
    "java": Packaged("default-jre-headless"),
    "example-java": java_example(),
    "example-rust": cargo_folder(
        ROOT / "examples/rust", "counters", "example-rust", *ROOT.glob("proto/parti/v1/*.proto")
    ),
    "kafka": Built("4.0.0", kafka_jars),
    "h2spec": go_folder(SOURCES / "h2spec_go", "github.com/summerwind/h2spec/cmd/h2spec", "h2spec"),
    "interop_go": go_folder(SOURCES / "interop_go"),
    "grpc-client-go": go_folder(grpc_clients.SOURCES / "go"),
    "grpc-client-js": Built(
        grpc_clients.version("js"),
        lambda home: grpc_clients.build_js(Packaged("npm").get("npm"), home / "grpc-client-js"),
    ),
    "grpc-client-java": Built(
        grpc_clients.version("java"),
        lambda home: grpc_clients.build_java(
            Packaged("maven").get("mvn"), home / "grpc-client-java"
        ),
    ),
    "tonic-peer": cargo_folder(grpc_clients.SOURCES / "rust", "tonic-peer", "tonic-peer"),
    "chromium": Packaged("chromium"),
    "collector": go_folder(SOURCES / "collector"),
    "opentelemetry": python_libraries(
        "opentelemetry",
        "opentelemetry-distro==0.66b1",
        "opentelemetry-exporter-otlp-proto-http==1.45.1",
        "wrapt==2.5.2",
        *(f"opentelemetry-instrumentation-{name}==0.66b1" for name in INSTRUMENTATIONS),
    ),
    "error-tools": python_libraries(
        "error-tools",
        *("django==6.1.4", "psycopg[binary]==3.3.11", "sentry-sdk==3.1.0", "structlog==26.1.0"),
    ),
    "node-error-tools": npm_libraries(
        "@opentelemetry/api@1.10.0",
        "@opentelemetry/exporter-trace-otlp-http@0.303.0",
        *(f"@opentelemetry/{name}@3.2.0" for name in ("context-async-hooks", "core", "sdk-trace")),
        "@sentry/node@11.31.0",
    ),
    "ddtrace": python_libraries("ddtrace", "ddtrace==4.18.1", "wrapt==2.5.2"),
}
# Only benchmarks need these. `make bench` builds each on first use.
BENCH_ONLY: Final = {
    "etcd": go_folder(TOOLS / "etcd", "go.etcd.io/etcd/server/v3", "etcd"),
    "etcd-benchmark": go_folder(
        TOOLS / "etcd", "go.etcd.io/etcd/v3/tools/benchmark", "etcd-benchmark"
    ),
    "raft_go": go_folder(BENCH, "./raft_go"),
    "gateway_go": go_folder(BENCH, "./gateway_go"),
    "calls_go": go_folder(BENCH, "./calls_go"),
    "restate-server": restate_server("1.7.12"),
    "granian": python_package("granian", "2.8.10", "restate-sdk==1.5.5", "uvloop"),
    "pekko": pekko_member(),
    # Ray probes outside addresses, so only `tests.bench.ray` may import or run it.
    "ray": python_package("ray", "2.61.0", "ray[default]", "uvloop"),
}
# Only `make rehearsal` needs these.
REHEARSAL_ONLY: Final = {
    "pypi-server": python_package("pypiserver", "2.4.3", "passlib==1.7.4", name="pypi-server"),
    "verdaccio": npm_package("verdaccio", "6.8.0"),
}


@cache
def program(name: str) -> Path:
    """Return a program's path, installing it if needed. Skips the test if that fails."""
    require_external(name)
    try:
        return (PROGRAMS | BENCH_ONLY | REHEARSAL_ONLY)[name].get(name)
    except (TestbedError, OSError) as error:
        cannot(f"{name} is not available: {error}", demanded_by=REQUIRED)


def missing_packages() -> list[str]:
    """Return the distribution's packages that the programs or their builds still need."""
    needed = {"npm": Packaged("npm"), "mvn": Packaged("maven"), "protoc": PROTOC, **PROGRAMS}
    return [
        source.package
        for name, source in needed.items()
        if isinstance(source, Packaged) and not source.find(name)
    ]


def install(names: Iterable[str]) -> None:
    """Install the missing ones of these programs. Exit if one is demanded and cannot be had."""
    for each in names:
        try:
            program(each)
        except pytest.skip.Exception as reason:
            sys.stderr.write(f"tests will be skipped: {reason}\n")
        except pytest.fail.Exception as reason:
            sys.exit(str(reason))


if __name__ == "__main__":
    if sys.argv[1:] == ["--missing-packages"]:
        sys.stdout.writelines(f"{package}\n" for package in missing_packages())
    else:
        install(PROGRAMS)
