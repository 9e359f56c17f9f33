"""A cluster with parti's images for manual work: `make kube-up`, `make kube-down`.

It stays until `kube-down`; the tests use it when `PARTI_KUBECONFIG` names its kubeconfig.
"""

import sys

import click

from tests.kube import parti_images
from tests.kube.testbed import layout, programs
from tests.kube.testbed.commands import TestbedError
from tests.kube.testbed.testbed import Testbed


@click.group()
@click.pass_context
def main(context: click.Context) -> None:
    """Run a three-node Kubernetes on this machine for manual work."""
    context.obj = Testbed(layout.cache_folder() / "cluster", kept=True)


@main.command()
@click.pass_obj
def up(testbed: Testbed) -> None:
    """Start the cluster, with parti's images on every node."""
    testbed.up()
    images = parti_images.build_and_load(testbed)
    click.echo(f"images: {images.sidecar} {images.operator} {images.demo}")
    click.echo(f"export KUBECONFIG={testbed.kubeconfig}")
    click.echo(f"export PATH={programs.programs_folder()}:$PATH")


@main.command()
@click.pass_obj
def down(testbed: Testbed) -> None:
    """Remove the cluster."""
    testbed.down()


if __name__ == "__main__":
    try:
        main(prog_name="python -m tests.kube.by_hand")
    except TestbedError as failure:
        sys.exit(f"testbed: {failure}")
