"""The tree is kept tidy: the rules of `tidy_rules`, over every file that is checked in."""

import re
import subprocess
from collections.abc import Callable
from pathlib import Path, PurePosixPath

import pytest

from parti_common.kube.clusters import OLDEST_RELEASE
from tests.repo import tidy_rules as rules

ROOT = Path(__file__).parents[2]
_GENERATED = (
    "docs/images/",
    "proto/parti_proto/",
    "sdk/go-worker/partiv1/",
    "tests/released/stored/",
)
_LICENCE = "LICENSE"

Rule = Callable[[str], list[str]]


def _tracked() -> list[str]:
    try:
        listed = subprocess.run(
            ["git", "ls-files", "-z"], cwd=ROOT, check=True, capture_output=True, text=True
        ).stdout
    except OSError, subprocess.CalledProcessError:
        pytest.skip("not a git checkout: there is no list of the project's files")
    # What is deleted and not committed yet is still listed.
    return [name for name in listed.split("\0") if name and (ROOT / name).is_file()]


def _texts(*suffixes: str) -> dict[str, str]:
    """Return the texts of tracked files that are not generated, optionally by suffix."""
    return {
        name: (ROOT / name).read_text(encoding="utf-8")
        for name in _tracked()
        if not name.startswith(_GENERATED) and name != _LICENCE
        if not suffixes or PurePosixPath(name).suffix in suffixes
    }


def _broken(rule: Rule, texts: dict[str, str]) -> list[str]:
    assert texts, "nothing was looked at"
    return [line for name, text in texts.items() for line in rules.told(name, rule(text))]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rule", "suffixes"),
    [
        (rules.long_python, (".py",)),
        (rules.long_file, (".proto", ".go", ".ts")),
        (rules.unfinished, ()),
        (rules.machine_paths, ()),
        (rules.foreign_hosts, ()),
    ],
)
def test_rule_holds_everywhere(rule: Rule, suffixes: tuple[str, ...]) -> None:
    assert _broken(rule, _texts(*suffixes)) == []


@pytest.mark.slow
def test_every_module_has_a_docstring() -> None:
    code = {name: text for name, text in _texts(".py").items() if not name.startswith("tests/")}
    assert _broken(rules.missing_docstring, code) == []


@pytest.mark.slow
def test_only_the_listed_modules_read_annotations_as_release_0_8() -> None:
    code = {name: text for name, text in _texts(".py").items() if not name.startswith("tests/")}
    readers = {name for name, text in code.items() if rules.reading_of_0_8(text)}
    assert readers == rules.READERS_OF_0_8


@pytest.mark.slow
def test_only_the_readers_of_stored_data_name_a_release_before_the_last() -> None:
    suffixes = (".py", ".go", ".ts", ".js", ".mjs", ".java", ".rs", ".sql", ".proto", ".yaml")
    exempt = ("tests/", "sdk/typescript/test/", *rules.READERS_OF_STORED_DATA)
    code = {name: text for name, text in _texts(*suffixes).items() if not name.startswith(exempt)}
    assert _broken(lambda text: rules.releases_before(OLDEST_RELEASE[1], text), code) == []


def test_a_release_is_found_across_the_lines_of_a_comment() -> None:
    comment = "// A worker of\n// 0.14 waits for 0.1 s, and one of 0.15 does not."
    assert [len(rules.releases_before(minor, comment)) for minor in (14, 15, 16)] == [0, 1, 2]


@pytest.mark.slow
def test_code_in_an_applications_loop_starts_no_task_eagerly() -> None:
    exempt = (
        "common/parti_common/tasks.py",
        "sdk/python/parti/_sync/loop_thread.py",  # has a loop of its own
        "sdk/python/parti/entities/_runtime/python/tasks.py",  # is a task factory
    )
    code = {
        name: text
        for name, text in _texts(".py").items()
        if name.startswith(("sdk/python/", "common/")) and name not in exempt
    }
    assert _broken(rules.eager_tasks, code) == [], "use parti_common.tasks"


def test_the_operator_folder_is_no_package() -> None:
    # It would hide the standard library's module of the same name.
    assert not (ROOT / "operator" / "__init__.py").exists()


def test_every_package_is_typed() -> None:
    folders = rules.packages((ROOT / "pyproject.toml").read_text())
    assert folders
    assert [name for name in folders if not (ROOT / name / "py.typed").is_file()] == []


@pytest.mark.slow
def test_links_of_every_page_lead_somewhere() -> None:
    broken = []
    for name, text in _texts(".md").items():
        folder = (ROOT / name).parent

        def read(path: str, folder: Path = folder) -> str | None:
            target = folder / path
            if target.is_dir():
                return ""
            return target.read_text(encoding="utf-8") if target.is_file() else None

        broken += rules.told(name, rules.broken_links(text, read))
    assert broken == []


def test_every_page_of_docs_can_be_reached_from_the_table_of_contents() -> None:
    contents = (ROOT / "docs/README.md").read_text()
    pages = [name for name in _tracked() if name.startswith("docs/") and name.endswith(".md")]
    missing = [name for name in pages if f"({name.removeprefix('docs/')})" not in contents]
    assert missing == ["docs/README.md"]


def test_the_map_of_the_tests_has_every_folder() -> None:
    paths = [name.split("/") for name in _tracked() if name.startswith("tests/")]
    folders = {path[1] for path in paths if len(path) > 2}
    packages = {name.split("/")[-2] for name in _tracked() if name.endswith("/py.typed")}
    listed = re.findall(r"^\| `(\w+)/` \|", (ROOT / "tests/README.md").read_text(), re.MULTILINE)
    assert set(listed) == folders - packages


def test_only_one_module_reads_seeds_and_its_users_carry_the_marker() -> None:
    texts = {name: text for name, text in _texts(".py").items() if name.startswith("tests/")}
    reading = re.compile(r"environ\S*[(\[]\"\w*_SEED|_SEEDS?\" in os\.environ")
    assert [name for name in texts if reading.search(texts[name])] == ["tests/support/seeds.py"]
    users = [name for name in texts if re.search(r"(?m)^from tests.support.seeds ", texts[name])]
    assert [name for name in users if "mark.seeded" not in texts[name]] == []


def test_every_dependency_has_its_reason_and_every_reason_its_dependency() -> None:
    names = rules.dependencies((ROOT / "pyproject.toml").read_text())
    architecture = (ROOT / "docs/internals/maintaining.md").read_text()
    assert rules.without_reason(names, architecture) == []
    assert rules.reason_without_use(names, architecture) == []


def test_requirements_pin_everything() -> None:
    for file in (ROOT / "requirements").iterdir():
        assert rules.unpinned(file.read_text()) == [], file.name
    requirements = (ROOT / "requirements" / "dev.txt").read_text()
    names = rules.dependencies((ROOT / "pyproject.toml").read_text())
    assert names - rules.pinned(requirements) == set()


def test_documented_make_targets_exist() -> None:
    makefile = (ROOT / "Makefile").read_text()
    broken = {
        name: found
        for name, text in _texts(".md").items()
        if (found := rules.unknown_targets(text, makefile))
    }
    assert broken == {}


def _function(statements: int) -> str:
    body = "\n".join("    # why\n    x = (\n        1\n    )" for _ in range(statements))
    return f"@decorated\ndef sample() -> None:\n{body}\n"


_HASH = " --hash=sha256:" + "0a" * 32
_HOST = "packages.example" + ".org"

_BAD = {
    "long function": (rules.long_python, _function(56), "2: sample has 56 statements"),
    "long method": (
        rules.long_python,
        "class A:\n    async def f(self):\n" + "        if x: x = 1; y = 2\n" * 19,
        "2: f has 57 statements",
    ),
    "long module": (rules.long_python, "x = 1\n" * 451, "451 statements"),
    "long file": (rules.long_file, "x = 1\n" * 701, "701 lines"),
    "no docstring": (rules.missing_docstring, "import os\n", "no module docstring"),
    "work put off": (rules.unfinished, "a\n# TO" + "DO: later\n", "2: TO" + "DO"),
    "older reading": (rules.reading_of_0_8, "a\nif AS_0_8.get(): ...\n", "2: AS_0_8"),
    "task of a loop": (rules.eager_tasks, "run(self.loop.create_task, a())", "1: create_task"),
    "task by its class": (rules.eager_tasks, "a: asyncio.Task\nasyncio.Task(a())", "2: Task"),
    "imported gather": (rules.eager_tasks, "from asyncio import gather", "1: gather"),
    "machine path": (rules.machine_paths, 'open("/ro' + 'ot/x.db")', "1: /ro" + "ot/x.db"),
    "foreign host": (rules.foreign_hosts, f"see https://{_HOST}/simple", f"1: {_HOST}"),
    "host after a user": (rules.foreign_hosts, "https:/" + f"/localhost@{_HOST}", f"1: {_HOST}"),
    "index option": (rules.foreign_hosts, "--index" + "-url x", "1: index" + "-url"),
    "unpinned": (rules.unpinned, "click>=8\n", "click>=8"),
    "unpinned by name": (rules.unpinned, f"a==1{_HASH}\nclick\n", "click"),
    "without a hash": (rules.unpinned, "a==1\n", "a==1"),
    "address in requirements": (
        rules.unpinned,
        f"click @ https://{_HOST}/click.whl\n",
        f"click @ https://{_HOST}/click.whl",
    ),
}


@pytest.mark.parametrize(("rule", "text", "complaint"), _BAD.values(), ids=_BAD.keys())
def test_rule_notices_a_bad_sample(rule: Rule, text: str, complaint: str) -> None:
    assert rule(text) == [complaint]


_GOOD = {
    "long enough": (rules.long_python, _function(55)),
    "module at the limit": (rules.long_python, "x = 1\n\n" * 450),
    "file at the limit": (rules.long_file, "x = 1\n" * 700),
    "docstring": (rules.missing_docstring, '"""What for."""\n'),
    "empty module": (rules.missing_docstring, ""),
    "relative path": (rules.machine_paths, "../shared/tmp/x and docs/work/y and a/home/b"),
    "own machine": (rules.foreign_hosts, "http://127.0.0.1:5103/metrics and http://{host}/x"),
    "pins": (rules.unpinned, f"click==8.1{_HASH}{_HASH}\ntypes-PyYAML==6.0.12.2026{_HASH}\n\n"),
}


@pytest.mark.parametrize(("rule", "text"), _GOOD.values(), ids=_GOOD.keys())
def test_rule_lets_a_good_sample_pass(rule: Rule, text: str) -> None:
    assert rule(text) == []


def test_complaints_name_their_file() -> None:
    assert _broken(rules.long_file, {"a.py": "", "b.py": "x = 1\n" * 701}) == ["b.py: 701 lines"]


def test_a_broken_link_is_noticed() -> None:
    pages = {"b.md": "# Second page\n\n## Its `part`\n"}
    text = "# First\n[a](b.md) [b](b.md#its-part) [c](#first) [d](https://localhost/x)\n"
    assert rules.broken_links(text, pages.get) == []
    text = "[a](c.md) [b](b.md#other) [c](#gone)\n```\n[not a link](nowhere.md)\n```\n"
    assert rules.broken_links(text, pages.get) == [
        "c.md: no such file",
        "b.md#other: no such heading",
        "#gone: no such heading",
    ]


def test_an_unknown_target_is_noticed() -> None:
    makefile = "demo: x ## Show\n\t@echo\n"
    text = "Do make sense.\n```\nmake demo\nmake cake\n```\nThen `make tea`.\n"
    assert rules.unknown_targets(text, makefile) == ["cake", "tea"]


def test_a_dependency_without_a_reason_is_noticed() -> None:
    architecture = (
        "# A\n| room | what |\n|---|---|\n| grpcio | no reason, another table |\n"
        "\n## Dependencies and why\n\n| package | why |\n|---|---|\n"
        "| PyYAML, click | they fit |\n| old_one | was nice |\n"
        "| SQLite (standard library) | log |\n"
    )
    names = {"pyyaml", "click", "grpcio"}
    assert rules.without_reason(names, architecture) == ["grpcio"]
    assert rules.reason_without_use(names, architecture) == ["old-one"]


def test_dependencies_are_found_in_every_place() -> None:
    pyproject = (
        '[build-system]\nrequires = ["hatchling>=1"]\n[project]\ndependencies = ["PyYAML>=6.0"]\n'
        '[project.optional-dependencies]\ndev = ["types_a", "b[x]>=1; python_version<\'4\'"]\n'
    )
    assert rules.dependencies(pyproject) == {"hatchling", "pyyaml", "types-a", "b"}
    assert rules.pinned("PyYAML==6.0\ntypes_a==1\n") == {"pyyaml", "types-a"}
