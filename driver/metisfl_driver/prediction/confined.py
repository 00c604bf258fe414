"""Runs a model's code in the sandbox in which a site has trained it.

The child process can read the model and the data, but has no network, and writes only a temporary folder. Files and
scores are made outside of it.
"""

import json
import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from metisfl.sites.outcome import CONFINEMENT_FILE
from metisfl_driver.prediction.messages import Load
from metisfl_driver.prediction.models import ModelRequest


def confinement_of(model: Path | None) -> Path | None:
    """Return the file with the confinement of a model's code, if it has one."""
    file = model and model.with_name(CONFINEMENT_FILE)
    return file.absolute() if file and file.exists() else None


def confined_request(request: ModelRequest) -> ModelRequest:
    """Return a request that does not use the project, unless the user has asked for today's code."""
    if request.is_current or not request.result.settings.code.files:
        return request
    return replace(request, result=replace(request.result, project=Path(os.devnull)))


def sandbox_request(load: Load, confinement: Path, data: Sequence[Path], arguments: Sequence[str]) -> str:
    """Return the line with which `metisfl_site.confinement` runs Python so that it can read the model and `data`."""
    result = load.request.result
    assert result.model is not None
    readable = [load.folder / result.model, *filter(Path.exists, data)]
    if load.request.is_current:
        readable.append(load.folder / result.project)
    return json.dumps({"confinement": confinement, "readable": readable, "arguments": arguments}, default=str)
