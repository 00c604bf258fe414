"""`metisfl bundle`."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, opened_run, target_argument

if TYPE_CHECKING:
    from metisfl_driver.bundle import Bundle
    from metisfl_driver.cluster.access import Cluster
    from metisfl_driver.runs.folder import FolderRun


@click.command(short_help="Write the bundle with which a site joins.")
@target_argument
@cluster_options
@click.option("--group", metavar="GROUP", help="External learner group of the site.  [default: the only one]")
@click.option("--endpoint", metavar="HOST:PORT", help="Address that the site connects to.  [default: status.endpoint]")
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    default=Path("bundle.yaml"),
    show_default=True,
    help="File to write, or - for standard output.",
)
def bundle(
    name: str, namespace: str | None, kube_context: str | None, group: str | None, endpoint: str | None, output: Path
) -> None:
    """Write the bundle with which a site joins Federation NAME from outside of the cluster, or the run in FOLDER.

    The bundle contains the controller's address, the federation's root certificate, and a certificate and key with
    which learners of one group enrol, at most maxLearners of them. Send it over a confidential channel.

    You need permission to get Federations and Secrets.

    \b
    Examples:
      metisfl bundle digits --group hospital-b -o bundle.yaml
      metisfl bundle digits --group hospital-b --endpoint fl.example.org:443
    """
    from metisfl_driver.bundle import bundle_yaml, write_bundle
    from metisfl_driver.runs.folder import FolderRun

    with opened_run(name, namespace, kube_context) as run:
        encrypted = run.encrypts_models
        if isinstance(run, FolderRun):
            site_bundle = _bundle_of_run(run, group, endpoint)
        else:
            site_bundle = _bundle_of_federation(run.cluster, name, group, endpoint)

    if str(output) == "-":
        click.echo(bundle_yaml(site_bundle), nl=False)
        return
    try:
        write_bundle(output, site_bundle)
    except OSError as error:
        raise click.ClickException(f"{output} cannot be written: {error.strerror or error}") from error
    click.echo(_summary(site_bundle, output, encrypted))


def _bundle_of_federation(cluster: Cluster, name: str, group: str | None, endpoint: str | None) -> Bundle:
    """Create the bundle for a Federation in a cluster. Invalid values raise click.UsageError."""
    from pydantic import ValidationError

    from metisfl_driver.cluster.bundles import bundle_of

    try:
        return bundle_of(cluster, name, group, endpoint)
    except ValidationError as error:
        problems = []
        for problem in error.errors():
            field = ".".join(map(str, problem["loc"]))
            problems.append(f"{field}: {problem['msg']}")
        raise click.UsageError(f"the bundle cannot be created: {'; '.join(problems)}") from error


def _bundle_of_run(run: FolderRun, group: str | None, endpoint: str | None) -> Bundle:
    """Read the bundle that a local run has written for `group`, or for its only external group."""
    from metisfl_driver.bundle import BundleError, read_bundle

    if endpoint:
        raise click.UsageError("the address of a local run is set with `metisfl run --endpoint`")
    external_groups = [
        learner_group.name for learner_group in run.federation.spec.learner_groups if learner_group.external
    ]
    matching_groups = [name for name in external_groups if group in (None, name)]
    if len(matching_groups) != 1:
        raise click.UsageError(
            f"choose an external group with --group; the run has: {', '.join(external_groups) or 'none'}"
        )
    try:
        return read_bundle(run.folder.bundle(matching_groups[0]))
    except (BundleError, OSError) as error:
        raise click.ClickException(f"the run has no usable bundle of {matching_groups[0]}: {error}") from error


def _summary(made: Bundle, output: Path, encrypted: bool) -> str:
    """Return the text that describes a written bundle, and tells the site how to join with it."""
    spec = made.spec
    lines = [
        f"{output}: {spec.group} of {spec.federation}, at most {spec.max_learners} learners, "
        f"connecting to {spec.endpoint}"
    ]
    if spec.tls is None:
        lines.append("TLS is disabled: traffic is not encrypted, and anyone who can reach the controller can join")
    else:
        from metisfl.tls.pem import read_certificates

        expiry = read_certificates(spec.tls.certificate.encode())[0].not_valid_after_utc
        lines.append(f"new learners can enrol with it until {expiry:%Y-%m-%d %H:%M} UTC")

    command = f"metisfl join {output.name}"
    if encrypted:
        lines.append("models are encrypted; the site gets the model key from another site, as bundles never contain it")
        command += " --key FILE"
    lines.append(f"the site runs: {command}")
    return "\n".join(lines)
