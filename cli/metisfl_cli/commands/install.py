"""`metisfl install`."""

import click

from metisfl import __version__


@click.command(short_help="Print the manifests that install the operator.")
@click.option(
    "-n", "--namespace", default="metisfl-system", show_default=True, help="Namespace to install the operator in."
)
@click.option(
    "--registry",
    metavar="PREFIX",
    help="Where the three images of this release are. By default, those that `make images` loads into a local cluster.",
)
@click.option("--operator-image", metavar="IMAGE", help="Operator image.")
@click.option("--controller-image", metavar="IMAGE", help="Controller image for Federations that do not set one.")
@click.option("--learner-image", metavar="IMAGE", help="Learner image for learner groups that do not set one.")
@click.option(
    "--without-crd", is_flag=True, help="Omit the CustomResourceDefinition, like crds.enabled=false in the Helm chart."
)
def install(
    namespace: str,
    registry: str | None,
    operator_image: str | None,
    controller_image: str | None,
    learner_image: str | None,
    without_crd: bool,
) -> None:
    """Print the Kubernetes manifests that install the operator, for use without Helm.

    This command does not change the cluster. The manifests are those of the Helm chart with its default values. To use
    other values, install the chart.

    \b
    Example:
      metisfl install --registry registry.example/team | kubectl apply --server-side -f -
    """
    from metisfl_driver.cluster.install import installation

    given = {"operator": operator_image, "controller": controller_image, "learner": learner_image}
    images = {role: f"{registry.rstrip('/')}/metisfl-{role}:{__version__}" for role in given} if registry else {}
    images |= {role: image for role, image in given.items() if image}
    click.echo(installation(namespace, images, with_crd=not without_crd), nl=False)
