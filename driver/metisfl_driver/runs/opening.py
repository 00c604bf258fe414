"""Decides whether an argument is the path of a run or the name of a Federation, and opens that run.

1. With a namespace or a context, it is a name.
2. If no Federation can have such a name, as with a slash or a dot, it is a path.
3. If no run lies at that path, it is a name. The folder of a project is not a run.
4. Otherwise it can be both. It means the Federation if the cluster has one, and the path if it has none. It is refused
   if the cluster does not tell.

Each kind of run is imported when it is needed, so that commands start quickly.
"""

import re
import tarfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from metisfl.host.extras import lacking
from metisfl.host.progress import Progress, unreported
from metisfl.spec.fields import NAME_PATTERN
from metisfl_driver.runs import RunAccessError
from metisfl_driver.runs.interface import Run


@contextmanager
def open_run(
    argument: str,
    namespace: str | None = None,
    context: str | None = None,
    *,
    notify: Callable[[str], None],
    prefer_path: bool = False,
    progress: Progress = unreported,
) -> Iterator[Run]:
    """Yield the run that `argument` names. Raises RunAccessError and ClusterError.

    `notify` is told which reading is used if there are two. With `prefer_path`, that is the path, and the cluster is
    not asked. Scripts rely on this for `metisfl results`, `statistics` and `offer`. `progress` is told of large
    files that are read or written.
    """
    path = Path(argument)
    if namespace or context:
        is_path = False
    elif not re.fullmatch(NAME_PATTERN, argument):
        is_path = True
    else:
        is_path = _holds_run(path) and (prefer_path or not _is_in_cluster(argument, notify))
    run = _run_at(argument, progress) if is_path else _run_in_cluster(argument, namespace, context, progress)
    with closing(run):
        yield run


def _holds_run(path: Path) -> bool:
    """Return whether a path is an archive, the folder of a run, or a folder with its results."""
    if not path.exists():
        return False
    from metisfl_driver.local.folder.marker import RunIdentity
    from metisfl_driver.local.folder.run_folder import RunFolder

    folder = RunFolder(path)
    try:
        if path.is_file():
            return tarfile.is_tarfile(path)
        return RunIdentity.of(path) is not None or folder.summary.exists() or folder.results.exists()
    except OSError:
        return False


def _run_at(argument: str, progress: Progress) -> Run:
    from metisfl_driver.runs.files import ArchiveRun, ResultsFile
    from metisfl_driver.runs.folder import FolderRun

    path = Path(argument)
    if path.exists() and not path.is_dir():
        return ResultsFile(path) if path.suffix.lower() == ".json" else ArchiveRun(path, progress)
    if not _holds_run(path):
        raise RunAccessError(
            f"'{argument}' is neither the name of a Federation nor the folder or archive of a run; `metisfl run` "
            "writes to the folder of its option --output, or else to a new one in metisfl-runs"
        )
    return FolderRun(path, progress)


def _run_in_cluster(name: str, namespace: str | None, context: str | None, progress: Progress) -> Run:
    is_folder = not (namespace or context) and Path(name).is_dir()
    other_reading = f"the folder ./{name} holds no run, so '{name}' is taken for a Federation: " if is_folder else ""
    if problem := lacking("cluster", "kubernetes"):
        raise RunAccessError(f"{other_reading}this command {problem}")
    from metisfl_driver.cluster.access import NoKubeconfigError, connect
    from metisfl_driver.runs.cluster import ClusterRun

    try:
        return ClusterRun(connect(context, namespace), name, progress)
    except NoKubeconfigError as error:
        raise RunAccessError(f"{other_reading}{error}") from error


def _is_in_cluster(name: str, notify: Callable[[str], None]) -> bool:
    """Return whether the current cluster has a Federation with the name of a run on this machine."""
    if lacking("cluster", "kubernetes"):
        return False
    from metisfl_driver.cluster.access import ClusterError, NoKubeconfigError, RefusedError, connect
    from metisfl_driver.cluster.federations import federation

    kind = "folder" if Path(name).is_dir() else "archive"
    advice = f"for the run in the {kind} of this name, write ./{name}"
    try:
        cluster = connect(None, None)
        federation(cluster, name)
    except NoKubeconfigError:
        return False
    except ClusterError as error:
        if isinstance(error.__cause__, RefusedError) and error.__cause__.code == 404:
            notify(f"using the {kind} ./{name}, because the cluster has no Federation of this name")
            return False
        # The cluster may have this Federation, so do not fall back on the path: its model could be mistaken for the
        # cluster's.
        readings = f"'{name}' names a run on this machine, and perhaps a Federation"
        raise RunAccessError(f"{readings}: {error}; {advice}") from error
    notify(f"using the Federation in {cluster.location}; {advice}")
    return True
