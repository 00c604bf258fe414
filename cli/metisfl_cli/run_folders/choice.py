"""Decides whether the argument of a command is the folder of a run or the name of a Federation in a cluster."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl.host.extras import lacking

if TYPE_CHECKING:
    from metisfl_cli.run_folders.local_run import LocalRun

_OBJECT_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?")

target_argument = click.argument("name", metavar="FOLDER|NAME")


def local_run(name: str, namespace: str | None, kube_context: str | None) -> LocalRun | None:
    """Return the run in the folder `name`, or None if the command is meant for a cluster.

    A Federation takes precedence over a folder of the same name, for which users write `./name`. Raises
    click.ClickException.
    """
    path = Path(name)
    if namespace or kube_context:
        return None
    if not path.is_dir() and "/" not in name:
        return None
    from metisfl_cli.run_folders.local_run import LocalRun
    from metisfl_driver.local.folder.marker import RunIdentity
    from metisfl_driver.local.folder.run_folder import RunFolder

    identity = RunIdentity.of(path)
    could_be_federation = _OBJECT_NAME.fullmatch(name)
    if could_be_federation and (identity is None or _is_in_cluster(name)):
        return None
    if identity is None:
        raise click.ClickException(
            f"'{name}' is neither the name of a Federation nor the folder of a run; `metisfl run` writes to the folder "
            "of its option --output, or else to a new one in metisfl-runs"
        )
    return LocalRun(RunFolder.existing(path.absolute()), identity)


def _is_in_cluster(name: str) -> bool:
    """Return whether the current cluster has a Federation of this name, and tell the user which of the two is used.

    The caller has found a run's folder of the same name. Raises click.ClickException if the cluster cannot tell.
    """
    if lacking("cluster", "kubernetes"):
        return False
    from metisfl_driver.cluster.access import ClusterError, NoKubeconfigError, RefusedError, connect
    from metisfl_driver.cluster.federations import federation

    advice = f"for the run in the folder of this name, write ./{name}"
    try:
        cluster = connect(None, None)
        federation(cluster, name)
    except NoKubeconfigError:
        return False
    except ClusterError as error:
        if isinstance(error.__cause__, RefusedError) and error.__cause__.code == 404:
            click.echo(f"using the folder ./{name}, because the cluster has no Federation of this name", err=True)
            return False
        # The cluster may have this Federation, so do not fall back on the folder: its model could be mistaken for the
        # cluster's.
        raise click.ClickException(f"{error}; {advice}") from error
    click.echo(f"using the Federation in {cluster.location}; {advice}", err=True)
    return True
