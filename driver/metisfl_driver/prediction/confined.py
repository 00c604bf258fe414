"""Runs a model's code in the sandbox in which a site has trained it.

A child process, which is this module, loads the model and sends its batches as lines of JSON. It can read the model
and the data, but has no network, and writes only a temporary folder. Files and scores are made outside of it.
"""

from __future__ import annotations

import json
import os
import pickle
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, Any

import numpy as np

from metisfl.display.formatting import printable
from metisfl.sites.outcome import CONFINEMENT_FILE
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.models import Batch, Model, load_model
from metisfl_driver.prediction.stored import StoredResult

_PYTHON = (sys.executable, "-P", "-m")


def confinement_of(model: Path | None) -> Path | None:
    """Return the file with the confinement of a model's code, if it has one."""
    file = model and model.with_name(CONFINEMENT_FILE)
    return file if file and file.exists() else None


@dataclass(frozen=True)
class Request:
    """The arguments of `load_model`, and of the model's `batches`."""

    result: StoredResult
    parameters: Mapping[str, str]
    analysis: str | None
    is_current: bool
    data: Any
    labelled: bool

    @property
    def paths(self) -> list[Path]:
        given = self.data if isinstance(self.data, list | tuple) else [self.data]
        return [Path(path) for path in given if isinstance(path, str | os.PathLike)]

    def load(self, notify: Notify) -> AbstractContextManager[Model]:
        """Load the model in this process."""
        return load_model(
            self.result, self.parameters, self.analysis, notify, is_current=self.is_current, data=self.paths
        )


@dataclass(frozen=True)
class ConfinedModel:
    """Stands for the model in the child, whose request has already named the data."""

    messages: Iterator[Any]
    classes: Sequence[str]
    labels: Sequence[Any]
    held_out: Mapping[str, float]
    noun: str
    target: str | None

    def batches(self, data: Any, *, labelled: bool) -> Iterator[Batch]:
        for batch in self.messages:
            outputs = np.array(batch["outputs"], "float32" if batch["isFloat32"] else "float64")
            yield Batch(batch["identifiers"], outputs, np.array(batch["targets"]) if labelled else None)


@contextmanager
def confined_model(request: Request, confinement: Path, notify: Notify) -> Iterator[ConfinedModel]:
    """Yield a model that runs in a confined child. Raises PredictionError."""
    result = request.result
    readable = [result.model, *filter(Path.exists, request.paths)]
    with TemporaryDirectory(prefix="metisfl-", ignore_cleanup_errors=True) as scratch:
        if request.is_current:
            readable.append(result.project)
        elif result.settings.code.files:
            request = replace(request, result=replace(result, project=Path(scratch)))
        file = Path(scratch, "request")
        file.write_bytes(pickle.dumps(request))
        command = [*_PYTHON, __name__, file]
        launch = {"confinement": confinement, "readable": readable, "scratch": scratch, "command": command}

        pipe = subprocess.PIPE
        with subprocess.Popen([*_PYTHON, "metisfl_site.confinement"], stdin=pipe, stdout=pipe) as child:
            assert child.stdin is not None
            assert child.stdout is not None
            try:
                with child.stdin:
                    child.stdin.write(json.dumps(launch, default=str).encode())
                messages = _messages(child.stdout, notify)
                yield ConfinedModel(messages, **next(messages))
            finally:
                child.terminate()


def _messages(lines: IO[bytes], notify: Notify) -> Iterator[Any]:
    """Yield the model's description, and then its batches. Raises PredictionError unless the child ends properly."""
    for line in lines:
        try:
            kind, content = json.loads(line)
        except (ValueError, TypeError):
            break
        if kind == "end":
            return
        if kind == "error":
            raise PredictionError("\n".join(map(printable, str(content).splitlines())))
        if kind == "note":
            notify(str(content))
        else:
            yield content
    raise PredictionError("the confined process has ended before its work was done; see its messages above")


def _serve(request: Request, channel: IO[str]) -> None:
    def send(kind: str, content: object = None) -> None:
        print(json.dumps([kind, content], default=lambda array: array.tolist()), file=channel, flush=True)

    try:
        with request.load(partial(send, "note")) as model:
            send("model", {name: getattr(model, name) for name in ("classes", "labels", "held_out", "noun", "target")})
            for batch in model.batches(request.data, labelled=request.labelled):
                send("batch", vars(batch) | {"isFloat32": batch.outputs.dtype == np.float32})
        send("end")
    except PredictionError as error:
        send("error", str(error))


if __name__ == "__main__":
    with os.fdopen(os.dup(1), "w") as to_parent:
        os.dup2(2, 1)  # What the model's code prints is no message.
        _serve(pickle.loads(Path(sys.argv[1]).read_bytes()), to_parent)
