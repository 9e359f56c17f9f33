"""The build refuses source whose compiled code would behave differently."""

import pytest

from tools import compile_modules

SOURCE = """
def first_inverse(numbers: list[int]) -> float:
    {}
"""
EAGER = "inverses = (1 / each for each in numbers)\n    return next(inverses)"
LAZY = "return next(1 / each for each in numbers)"


def write(folder, body):
    (folder / "tiny").mkdir()
    (folder / "tiny" / "__init__.py").touch()
    (folder / "tiny" / "inverses.py").write_text(SOURCE.format(body))


@pytest.mark.slow
def test_a_generator_expression_that_would_become_a_list_fails_every_build(tmp_path):
    write(tmp_path, EAGER)
    for _ in range(2):  # no cache hides the warning
        with pytest.raises(SystemExit, match=r"tiny/inverses\.py:3: .* generator comprehension"):
            compile_modules.build(tmp_path, {"tiny": ["tiny.inverses"]}, ["-O0"])
    assert not [*tmp_path.glob("**/*.so")]


@pytest.mark.slow
def test_a_generator_expression_that_stays_lazy_is_compiled(tmp_path, monkeypatch):
    write(tmp_path, LAZY)
    monkeypatch.chdir(tmp_path)
    assert compile_modules.generate_c("work", "tiny", ["tiny.inverses"])
