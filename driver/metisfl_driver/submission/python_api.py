"""`metisfl.submit`: the command `metisfl submit` as a function, for scripts and notebooks."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from metisfl.host.extras import CLUSTER, lacking
from metisfl_driver.local.python_api import RunError, as_changes

if TYPE_CHECKING:
    from metisfl_driver.submission.handle import SubmittedFederation


def submit(
    project: str | os.PathLike[str] = ".",
    *,
    overrides: Mapping[str, object] | None = None,
    include: Sequence[str] = (),
    namespace: str | None = None,
    context: str | None = None,
    index_url: str | None = None,
    from_image: str | None = None,
    queue: str | None = None,
    progress: bool = True,
) -> SubmittedFederation:
    """Start a federation in a cluster, or update it if it already exists, and return without waiting.

    `project` is a Federation file, or a folder with federation.yaml. `overrides` changes fields of `spec`, as in
    `{"termination.maxRounds": 3}`. If `progress` is true, the function lists the files that it sends to the cluster,
    and what it changes in an existing Federation. The remaining arguments correspond to the options of
    `metisfl submit`.

    The packages in the project's requirements.txt are pinned to the versions that are installed on this machine. Where
    the requirements allow it, pods keep the PyTorch of their container image, and the image's versions of dependencies.
    A dependency is not pinned if it is needed only on the pods' platform, and not on this machine.

    Raises RunError if the project cannot be submitted.
    """
    if problem := lacking("cluster", *CLUSTER):
        raise RunError(f"metisfl.submit() {problem}")
    from metisfl_driver.cluster.access import connect
    from metisfl_driver.submission.handle import SubmittedFederation, as_run_error
    from metisfl_driver.submission.sending import SubmitArguments, send

    patterns = [include] if isinstance(include, str) else include
    request = SubmitArguments(
        path=Path(project),
        overrides=as_changes(overrides or {}),
        include=patterns,
        index_url=index_url,
        from_image=from_image,
        queue=queue,
    )
    with as_run_error():
        loaded_project = request.project()
        cluster = connect(context, namespace or loaded_project.federation.metadata.namespace)
        submission = request.submission(loaded_project, cluster.namespace, cluster)
        if progress:
            print("\n".join(submission.listing()))
        applied, changes = send(cluster, submission)
    if progress and changes:
        print("\n".join(changes))
    meta = applied["metadata"]
    earlier_end = applied.get("status", {}).get("completionTime")
    return SubmittedFederation(cluster, meta["name"], meta["uid"], earlier_end)
