"""Parameters that name files next to the Federation file, for learners that run in another folder."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TypeVar

from metisfl.spec import Federation, LearnerGroup
from metisfl.spec.learner import LearnerSpec

_WithParameters = TypeVar("_WithParameters", LearnerSpec, LearnerGroup)

# A plain word may be ordinary text that happens to be the name of a file.
_PATH_LIKE = re.compile(r"[./\\ ]")
_LONGEST = 1024


def with_data_paths(federation: Federation, folder: Path) -> Federation:
    """Replace parameters that name an existing path in `folder` by absolute paths, unless the working folder has the
    same path.

    `folder`: the absolute folder of the Federation file. Only values with a dot, a slash or a space are considered.
    """
    spec = federation.spec
    groups = [_located(group, folder) for group in spec.learner_groups]
    located = spec.model_copy(update={"learner": _located(spec.learner, folder), "learner_groups": groups})
    return federation.model_copy(update={"spec": located})


def _located(part: _WithParameters, folder: Path) -> _WithParameters:
    if not part.parameters:
        return part
    parameters = {key: _absolute(value, folder) for key, value in part.parameters.items()}
    return part.model_copy(update={"parameters": parameters})


def _absolute(value: str, folder: Path) -> str:
    # Unlike Path.exists, these functions accept any text. Most values are not paths.
    beside = os.path.join(folder, value)  # noqa: PTH118
    if not _PATH_LIKE.search(value) or os.path.exists(value) or not os.path.exists(beside):  # noqa: PTH110
        return value
    return beside if len(beside) <= _LONGEST else value
