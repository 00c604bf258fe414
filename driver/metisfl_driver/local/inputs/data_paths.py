"""Parameters that name files next to the Federation file, for learners that run in another folder."""

import os
import re
from pathlib import Path

from metisfl.spec import Federation, LearnerGroup
from metisfl.spec.learner import LearnerSpec

# A plain word may be ordinary text that happens to be the name of a file.
_PATH_LIKE = re.compile(r"[./\\ ]")
_MAX_PATH_LENGTH = 1024


def with_data_paths(federation: Federation, folder: Path) -> Federation:
    """Return the federation with absolute paths in the parameters that name a file or folder in `folder`.

    `folder` is the absolute folder of the Federation file. Only values with a dot, a slash or a space are considered,
    and a value is kept if it also names a path in the working folder.
    """
    spec = federation.spec
    groups = [_with_absolute_paths(group, folder) for group in spec.learner_groups]
    new_spec = spec.model_copy(update={"learner": _with_absolute_paths(spec.learner, folder), "learner_groups": groups})
    return federation.model_copy(update={"spec": new_spec})


def _with_absolute_paths[WithParameters: (LearnerSpec, LearnerGroup)](
    part: WithParameters, folder: Path
) -> WithParameters:
    if not part.parameters:
        return part
    parameters = {key: _absolute_if_in_folder(value, folder) for key, value in part.parameters.items()}
    return part.model_copy(update={"parameters": parameters})


def _absolute_if_in_folder(value: str, folder: Path) -> str:
    """Return `value` as an absolute path if it names a path in `folder` but none in the working folder.

    Other values are returned unchanged.
    """
    if not _PATH_LIKE.search(value):
        return value
    # Unlike Path.exists, these functions accept any text. Most values are not paths.
    absolute = os.path.join(folder, value)  # noqa: PTH118
    if os.path.exists(value) or not os.path.exists(absolute):  # noqa: PTH110
        return value
    return absolute if len(absolute) <= _MAX_PATH_LENGTH else value
