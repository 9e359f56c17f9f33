"""The manual's Python examples pass mypy and pyright, apart from the names that they leave open."""

import json
import os
import re
import subprocess
import sys

import pytest

from tests.manual.pages import PAGES, ROOT, blocks, name_of, prose, written
from tests.programs import program

pytestmark = pytest.mark.timeout(600)

# Fragments use names such as `database`, and two examples may define the same name.
MYPY_IGNORES = ("name-defined", "import-not-found", "import-untyped", "no-redef", "top-level-await")
PYRIGHT_IGNORES = ("reportUndefinedVariable", "reportMissingImports", "reportRedeclaration")
ENTITY_PAGES = ("README.md", "docs/build/entities/index.md", "docs/build/entities/web.md")


def programs() -> dict[str, str]:
    """Return each page's examples as one program, with the names of parti that its prose has."""
    found = {}
    for page in PAGES:
        if not (examples := blocks(page, "python")):
            continue
        files = [re.match(r"# \w+\.py|", x)[0] or number for number, x in enumerate(examples)]
        code = "\n".join(dict(zip(files, examples, strict=True)).values())  # each last version
        # An import of an earlier example's file would hide what that example has defined.
        code = re.sub(r"(?m)^from (shop|chat|cart|auction|web|checkout) import .*", "", code)
        code = re.sub(r"^import visits\n|\bvisits\.(?=on_|handle)", "", code, flags=re.MULTILINE)
        names = sorted(set(re.findall(r"`(parti(?:\.[a-z]+)?\.[A-Z]\w+)", prose(written(page)))))
        named = "".join(f"print({name})\n" for name in names if name.startswith("parti.entities."))
        name = re.sub(r"\W", "_", name_of(page))
        found[f"{name}.py"], found[f"{name}_prose.py"] = code, f"import parti\n{named}"
    return found


@pytest.mark.slow
@pytest.mark.parametrize("checker", ["mypy", "pyright"])
def test_the_examples_pass(checker, tmp_path):
    sources = programs()
    assert any("parti.entities.Cancelled" in code for code in sources.values())
    for name, code in sources.items():
        (tmp_path / name).write_text(code)
    command = [sys.executable, "-m", "mypy", "--config-file=", "--check-untyped-defs"]
    command += ["--follow-imports=silent", f"--cache-dir={os.devnull}"]
    command += [f"--disable-error-code={code}" for code in MYPY_IGNORES]
    if checker == "pyright":
        settings = tmp_path / "pyrightconfig.json"
        settings.write_text(json.dumps(dict.fromkeys(PYRIGHT_IGNORES, False)))
        command = [program("pyright"), "--pythonpath", sys.executable, "--project", settings]
    command += [tmp_path / name for name in sources]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.external
def test_the_entity_examples_pass_pyright_as_the_files_that_a_reader_saves(tmp_path):
    """No rule is switched off here. A copy of the web guide has a mistake that must be found."""
    for number, page in enumerate((*ENTITY_PAGES, ENTITY_PAGES[-1])):
        (folder := tmp_path / f"page{number}").mkdir()
        for code in blocks(ROOT / page, "python"):
            wrong = re.sub(r"AsyncGenerator\[(\w+), None]", r"AsyncIterator[\1]", code)
            wrong = wrong.replace("import AsyncGenerator", "import AsyncIterator")
            file = folder / re.match(r"# (\w+\.py)", code)[1]
            file.write_text(wrong if number == len(ENTITY_PAGES) else code)
    folders = [{"root": folder.name} for folder in tmp_path.iterdir()]
    (tmp_path / "pyrightconfig.json").write_text(json.dumps({"executionEnvironments": folders}))
    command = [program("pyright"), "--outputjson", "--pythonpath", sys.executable]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    found = json.loads(done.stdout)["generalDiagnostics"]
    planted = [one for one in found if f"page{len(ENTITY_PAGES)}" in one["file"]]
    assert [one for one in found if one not in planted] == []
    assert any("aclose" in one["message"] for one in planted)
