"""The first cluster of docs/run/kubernetes.md, pasted into a shell."""

from pathlib import Path

import pytest

from tests.kube.scenarios.console import commands, difference, section
from tests.kube.scenarios.harness import lacks
from tests.kube.scenarios.manual_steps import COMMAND_DEADLINE_S, bare, paste
from tests.kube.testbed import layout, programs
from tests.kube.testbed.commands import wait_for
from tests.kube.testbed.kubectl import Kubectl
from tests.manual.parsers import assert_that_all_parse

# pytest finds these by their names.
__all__ = ["bare"]

_READABLE = ("charts", "manifests")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The reader's working directory, with the parts of a checkout that the commands need."""
    for name in _READABLE:
        (tmp_path / name).symlink_to(layout.REPOSITORY / name)
    return tmp_path


@pytest.mark.timeout(600)
def test_every_command_works_as_written_and_prints_what_the_page_says(
    bare: Kubectl, folder: Path
) -> None:
    text = section((layout.REPOSITORY / "docs/run/kubernetes.md").read_text(), "Your first cluster")
    pasted = list(commands(text))
    assert any(one.command.startswith("helm install") for one in pasted)
    for one in pasted:
        assert not difference(one, paste(one, bare, folder))
        if "--for=condition=Ready" in one.command:  # partitions settle while a reader types
            wait_for(lambda: is_at_rest(bare), COMMAND_DEADLINE_S, "the partitions to rest")


@pytest.mark.usefixtures("cluster")
def test_the_commands_of_all_pages_parse() -> None:
    assert_that_all_parse(programs.programs_folder())


def is_at_rest(kubectl: Kubectl) -> bool:
    [resource] = kubectl.items("particlusters")
    selector = f"--selector=parti.dev/cluster={resource['metadata']['name']}"
    return not lacks(resource, kubectl.items("pods", selector))
