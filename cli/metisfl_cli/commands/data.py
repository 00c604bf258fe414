"""`metisfl data put`."""

import re
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, connected_cluster

if TYPE_CHECKING:
    from metisfl_driver.cluster.put.transfer import CopiedFiles


@click.group()
def data() -> None:
    """Put a site's data on a volume in a cluster."""


@data.command(short_help="Copy a file or a folder to a volume claim.")
@click.argument("source", metavar="FILE_OR_FOLDER", type=click.Path(path_type=Path, exists=True))
@click.option("--claim", metavar="NAME", required=True, help="Name of the PersistentVolumeClaim.")
@click.option("--create", "new_size", metavar="SIZE", help="If the claim does not exist, create it with this size.")
@click.option("--storage-class", metavar="NAME", help="StorageClass of a new claim.  [default: the cluster's default]")
@click.option("--to", "folder", metavar="FOLDER", default="", help="Folder on the volume.  [default: its root]")
@click.option("--as", "name", metavar="NAME", help="Name of a single file on the volume.  [default: its name here]")
@click.option("--overwrite", is_flag=True, help="Replace files on the volume that have other content.")
@click.option(
    "--node",
    metavar="NAME",
    help="Run the pod on this node, whatever its taints. A new local or zonal volume is then created there.",
)
@click.option("--image", help="Image of the pod.  [default: the operator's controller image]")
@click.option("--pull-secret", metavar="NAME", help="Secret with which the pod pulls its image.")
@click.option(
    "--timeout",
    metavar="SECONDS",
    type=click.FloatRange(min=1),
    default=300.0,
    show_default=True,
    help="How long to wait until the volume and the pod are ready.",
)
@cluster_options
def put(
    source: Path,
    claim: str,
    new_size: str | None,
    storage_class: str | None,
    folder: str,
    name: str | None,
    overwrite: bool,
    node: str | None,
    image: str | None,
    pull_secret: str | None,
    timeout: float,
    namespace: str | None,
    kube_context: str | None,
) -> None:
    """Copy a file, or the content of a folder, to the volume of a PersistentVolumeClaim.

    A temporary pod receives the files through the API server, and verifies their checksums. The files only appear on
    the volume after all have arrived, so a failed or interrupted transfer changes nothing. Files that are already there
    with the same content are not sent again, and no file is deleted. Symbolic links are followed. Learners may use the
    claim meanwhile.

    You need the permissions of the role edit: to get, create and delete persistentvolumeclaims, jobs and federations,
    to patch jobs, to list federations, pods, events and limitranges, and to get and create pods/portforward.

    \b
    Examples:
      metisfl data put data/table.csv --claim hospital-a --create 1Gi
      metisfl data put export-2027.csv --as table.csv --claim hospital-a --overwrite
      metisfl data put scans --to images --claim hospital-b -n lab
    """
    from metisfl.spec.fields import QUANTITY_PATTERN

    if new_size is not None and not re.fullmatch(QUANTITY_PATTERN, new_size):
        raise click.UsageError(f"--create takes a size such as 500Mi or 20Gi, not '{new_size}'")
    if name is not None and source.is_dir():
        raise click.UsageError("--as renames a single file; to put a folder's content into a folder, use --to")
    if name is not None and PurePosixPath(name).parts != (name,):
        raise click.UsageError("--as takes a file's name without a folder; choose the folder with --to")
    if storage_class and not new_size:
        raise click.UsageError("--storage-class only applies to a new claim; add --create SIZE")
    target = PurePosixPath(folder) if source.is_dir() else PurePosixPath(folder, name or source.name)

    with connected_cluster(kube_context, namespace) as cluster:
        from metisfl_cli.copy_progress import copy_progress
        from metisfl_driver.cluster.pod_runtime import PodChoices
        from metisfl_driver.cluster.put import putting
        from metisfl_driver.cluster.put.files import SourceError, list_files
        from metisfl_driver.cluster.volume_pods import Claim

        request = putting.PutRequest(
            claim=claim,
            new_claim=Claim(claim, new_size, storage_class) if new_size else None,
            overwrite=overwrite,
            node=node,
            pod=PodChoices(image, pull_secret, timeout),
        )
        try:
            listing = list_files(source, target)
            with copy_progress() as progress:
                copied = putting.put(cluster, listing, request, progress)
        except SourceError as error:
            raise click.ClickException(str(error)) from error
        except OSError as error:
            raise click.ClickException(f"{error.filename or source} cannot be read: {error.strerror}") from error

        click.echo(f"{claim} in {cluster.location}: {_summary(copied)}")
        click.echo(f"learners find the data at {'data' / target} if you add these lines to their group:")
        click.echo(f'  volumes: [{{name: data, persistentVolumeClaim: {{claimName: "{claim}", readOnly: true}}}}]')
        click.echo("  volumeMounts: [{name: data, mountPath: /workspace/data}]")


def _summary(copied: CopiedFiles) -> str:
    from metisfl.display.formatting import size
    from metisfl.text import plural
    from metisfl_driver.cluster.put.files import total_bytes

    parts = []
    if copied.sent:
        parts.append(f"{plural(len(copied.sent), 'file')} ({size(total_bytes(copied.sent))}) copied and verified")
    if copied.replaced:
        parts.append(f"{copied.replaced} replaced")
    if copied.unchanged:
        parts.append(f"{plural(copied.unchanged, 'file')} already there")
    return ", ".join(parts)
