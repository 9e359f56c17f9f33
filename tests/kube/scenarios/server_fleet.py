"""Install the operator of the last release."""

from contextlib import ExitStack, contextmanager

from tests.kube import parti_images
from tests.kube.scenarios.fleet import Fleet
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.installation import Installation
from tests.kube.scratch import contents, scratch_namespace
from tests.released.programs import LAST_RELEASE, released_tree


@contextmanager
def released_fleet(cluster, api, images, table, tmp_path_factory, *options, watches_all=True):
    """Yield the released operator and two empty namespaces, in place of any other installation."""
    testbed = cluster.nodes()  # skips unless on a testbed: never empty a user's cluster
    operator = Installation(cluster.kubectl, api, images)
    was_there = operator.is_there()
    operator.uninstall()
    with ExitStack() as stack:
        source = stack.enter_context(released_tree(LAST_RELEASE))
        former = parti_images.load_released(testbed, source)
        worlds = []
        for name in ("gateway", "entities"):
            kubectl = stack.enter_context(scratch_namespace(cluster.kubectl))
            notes = tmp_path_factory.mktemp(name)
            worlds.append(Harness(cluster, kubectl, api, images, table, notes))
        found = Fleet(cluster.kubeconfig, operator, former, *worlds)
        listed = ",".join(each.kubectl.namespace for each in worlds)
        watch = "all=true" if watches_all else f"namespaces={{{listed}}}"
        values = (f"--set=watch.{watch}", "--set=injection.enabled=true", *options)
        found.helm("install", "parti", source / "charts" / "parti", "--create-namespace", *values)
        try:
            yield found, *worlds
        finally:
            for harness in worlds:
                print(harness.said(), contents(harness.kubectl), sep="\n")  # noqa: T201
            operator.uninstall()
    if was_there:
        operator.install()
