"""`metisfl export` and `metisfl restore`."""

import math
from pathlib import Path

import click

from metisfl_cli.options import (
    cluster_options,
    connected_cluster,
    opened_run,
    show_faults,
    target_argument,
    trust_option,
)


@click.command(short_help="Save a federation to an archive.")
@target_argument
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="File to write.  [default: NAME.tar]",
)
@cluster_options
def export(name: str, output: Path | None, namespace: str | None, kube_context: str | None) -> None:
    """Save the run in FOLDER, or Federation NAME, to an archive, from which a federation can continue later.

    The archive contains the stored models, the history, the learners' code and parameters, and which learner uses which
    partition of the data. It contains no keys and no learner's updates; see docs/privacy/security.md for details. The
    federation can continue training meanwhile: the archive contains what was committed when the export began.

    You need the same permissions as for `metisfl model get`.

    \b
    Examples:
      metisfl export digits
      metisfl export digits -n hospital -o backups/digits.tar
    """
    from metisfl.display.formatting import size
    from metisfl_cli.copy_progress import copy_progress

    with copy_progress() as progress, opened_run(name, namespace, kube_context, progress=progress) as run:
        name = run.name
        target = output or Path(f"{name}.tar")
        encrypted = run.encrypts_models
        faults = run.faults()
        try:
            manifest, sha256 = run.save_archive(target)
        except OSError as error:
            raise click.ClickException(f"{target} cannot be written: {error.strerror or error}") from error

    click.echo(f"{target}: {manifest.content} of {name}, {size(target.stat().st_size)}, sha256 {sha256}")
    show_faults(faults)
    if encrypted:
        click.echo("its models are encrypted, and it does not contain the model key: keep that, too", err=True)


@click.command(short_help="Create a volume from an archive.")
@click.argument("archive", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--claim", metavar="NAME", help="Name of the PersistentVolumeClaim.  [default: FEDERATION-restored]")
@click.option(
    "--size", metavar="QUANTITY", help="Size of the volume.  [default: three times the size of the archive, in Gi]"
)
@click.option("--storage-class", metavar="NAME", help="StorageClass of the volume.  [default: the cluster's default]")
@click.option("--image", help="Controller image, used to write the files.  [default: the operator's]")
@click.option("--pull-secret", metavar="NAME", help="Secret with which the pod pulls its image.")
@click.option(
    "--timeout",
    metavar="SECONDS",
    type=click.FloatRange(min=1),
    default=300.0,
    show_default=True,
    help="How long to wait until the volume and the pod that writes to it are ready.",
)
@trust_option
@cluster_options
def restore(
    archive: Path,
    claim: str | None,
    size: str | None,
    storage_class: str | None,
    image: str | None,
    pull_secret: str | None,
    timeout: float,
    trust: bool,
    namespace: str | None,
    kube_context: str | None,
) -> None:
    """Create a PersistentVolumeClaim from ARCHIVE, a file saved by `metisfl export`.

    A new Federation continues from it if you set spec.controller.storage.existingClaim. To continue on this machine
    instead, use `metisfl run FILE --from ARCHIVE`. If the archive's Federation exists and has lost its volume, the
    command creates the claim of that Federation, which then continues.

    The archive is verified before it is sent, and a temporary pod verifies what it has written. If anything fails, no
    claim is left behind.

    You need the same permissions as for `metisfl data put`, which the role edit has.

    \b
    Examples:
      metisfl restore digits.tar
      metisfl restore digits.tar -n hospital --claim digits-2 --size 20Gi
    """
    from metisfl.archive import ArchiveError, check_no_pickles, verify
    from metisfl.host.progress import ReportingReader
    from metisfl.spec.fields import quantity_bytes
    from metisfl_cli.copy_progress import copy_progress

    try:
        status = archive.stat()
        with copy_progress() as progress, archive.open("rb") as file:
            manifest, _ = verify(archive, progress)
            if not trust:
                check_no_pickles(ReportingReader(file, "checking the rule's state", progress))
    except ArchiveError as error:
        raise click.ClickException(f"{archive} cannot be restored: {error}") from error
    except OSError as error:
        raise click.ClickException(f"{archive} cannot be read: {error.strerror or error}") from error

    with connected_cluster(kube_context, namespace) as cluster:
        from metisfl_driver.cluster.federations import retry
        from metisfl_driver.cluster.pod_runtime import PodChoices
        from metisfl_driver.cluster.put.files import SourceError, stamp_of
        from metisfl_driver.cluster.restoring import Archive, lost_claim, restore
        from metisfl_driver.cluster.volume_pods import Claim

        needed_gibibytes = math.ceil(3 * status.st_size / 2**30)
        default_size = f"{needed_gibibytes}Gi"
        lost = lost_claim(cluster, manifest.federation)
        if lost is not None and claim in (None, lost.name):
            size_for_lost = max(default_size, lost.size, key=quantity_bytes)
            new_claim = Claim(lost.name, size or size_for_lost, storage_class or lost.storage_class)
        else:
            new_claim = Claim(claim or f"{manifest.federation}-restored", size or default_size, storage_class)

        verified = Archive(archive, stamp_of(status), manifest)
        try:
            with copy_progress() as progress:
                restore(cluster, verified, new_claim, PodChoices(image, pull_secret, timeout), progress)
        except SourceError as error:
            raise click.ClickException(str(error)) from error
        except OSError as error:
            raise click.ClickException(f"{archive} cannot be read: {error.strerror or error}") from error

        click.echo(f"{new_claim.name} in {cluster.location}: {manifest.content} of {manifest.federation}")
        if lost is not None and new_claim.name == lost.name:
            retry(cluster, manifest.federation)
            click.echo(f"{manifest.federation}: continues from it")
        else:
            click.echo(f"to continue from it, set spec.controller.storage.existingClaim: {new_claim.name}")
