"""The metadata of published model files, and a reader that keeps it."""

import json
import os
from collections.abc import Mapping
from enum import StrEnum
from pathlib import Path
from typing import Any, BinaryIO

from numpy.typing import NDArray

from metisfl.result import choose_result
from metisfl.wire.encrypted import METADATA_KEY, require_clear
from metisfl.wire.input_names import NO_NAMES, InputNames
from metisfl.wire.layout import Layout
from metisfl.wire.limits import GLOBAL_MODEL
from metisfl.wire.model_choice import ModelChoiceError, choose_model
from metisfl.wire.tensor_files import mapped, read_header, widest_first

_VERSION = "metisfl.version"
_INPUT_NAMES = "metisfl.input_names"
_PREPARATION = "metisfl.preparation"
_MOCK = "metisfl.dev/mock"
_ORIGIN = "metisfl.origin"
_BESIDE_NAMED = ""
"""The origin of a global model whose version has named models."""

_NAMED_MODEL = "metisfl.named_model"
"""The name of a named model. `published_metadata` must drop it, or the checksums of stored versions would change."""

_ORDER = "metisfl.order"
"""The metadata key with the names of the tensors in the model's order.

It is only set if the file has another order, because files sort tensors by the size of their dtype.
"""

PREPARATION_FILE = "metisfl-preparation.json"
"""The file with the preparation of tables in the folder of an export, whose model has no place for metadata."""

PERSONAL_FILE = "personal.safetensors"
"""The complete model of one site: the final model with that site's personal tensors."""

PUBLISHED_FOLDER = "published"
"""The folder in a learner's state directory that gets its final models, unless the site has chosen another."""


NAMED_FOLDER = "named-models"
"""The folder of a run with a subfolder for each named model. That has the same model files as the run's own folder."""

GLOBAL_BESIDE_NAMED = (
    "is the global model of a run whose learners had their own models, so it may be untrained; theirs are in the "
    f"run's folder {NAMED_FOLDER}"
)


class ModelOrigin(StrEnum):
    """Where version 0 comes from. Later versions, and files of releases up to 0.7.0, state no origin."""

    UNTRAINED = "untrained"
    GIVEN = "given"


class Model(dict[str, NDArray[Any]]):
    """A trained model: names of tensors to arrays, in the model's order."""

    input_names: InputNames = NO_NAMES
    """The columns, classes and vocabularies that it was trained with."""


def find_model(path: str | os.PathLike[str], model: str | None = None) -> Path:
    """Return the file of the model to predict with. If `path` is the output folder of a run, this is the run's
    result: the best version if the run has kept one and no tensors are personal, and otherwise the last version. If
    `path` is a file, it is returned as it is. Raises FileNotFoundError if there is no model.

    If the run's rule has named models, `model` must be one of their names, or "global". Otherwise, this raises
    ValueError.
    """
    return chosen_model(Path(path), find_version(Path(path)), model, "the argument `model`")


def chosen_model(path: Path, file: Path, model: str | None, option: str = "--model") -> Path:
    """Return the file of the model that a user has chosen. Raises ModelChoiceError.

    `path` is what the user has named: a model's file, or the folder of a run in which `file` has a global model.
    """
    if path.is_dir():
        return choose_model(model, {**named_files(file), GLOBAL_MODEL: file}, option)
    if model is not None:
        raise ModelChoiceError(f"{path} is a single model; leave out {option}, or name the folder of its run")
    return file


def named_files(file: Path) -> dict[str, Path]:
    """Return the named models of the version whose global model is `file`, in the folder of a run."""
    return {named.parent.name: named for named in sorted((file.parent / NAMED_FOLDER).glob(f"*/{file.name}"))}


def find_version(path: Path) -> Path:
    """Return what `find_model` returns for the global model."""
    # In the folders of releases up to 0.10.0, only the file of the best version has the result.
    best = path / "best.safetensors"
    result = choose_result(
        last=path / "model.safetensors",
        best=best if best.is_file() else None,
        has_personal_tensors=_has_personal_tensors(path),
    )
    for file in (result, path):
        if file.is_file():
            return file
    raise FileNotFoundError(f"{path} is neither a model file nor the output folder of a run that has saved a model")


def final_file(folder: Path) -> Path:
    """Return the file of the final version in the folder of a run or a site. It only has a name of its own beside a
    best version, and only after release 0.10.0."""
    final = folder / "final.safetensors"
    return final if final.is_file() else folder / "model.safetensors"


def _has_personal_tensors(folder: Path) -> bool:
    """Return whether the summary in the output folder of a run says that the model has personal tensors."""
    try:
        return bool(json.loads((folder / "summary.json").read_bytes())["document"]["hasPersonalTensors"])
    except OSError, ValueError, KeyError, TypeError:
        return False


def read_model(path: str | os.PathLike[str]) -> Model:
    """Read a model from a safetensors file. Raises OSError if the file cannot be read, and ValueError if it has another
    format, is truncated or is encrypted."""
    with Path(path).open("rb") as file:
        try:
            metadata = read_header(file).metadata or {}
            arrays = mapped(file)
        except (ValueError, TypeError) as error:
            raise ValueError(f"{path} is not a complete safetensors file: {error}") from error
    require_clear(metadata, str(path))
    model = Model({name: arrays[name].copy() for name in _tensor_order(metadata, arrays)})
    model.input_names = input_names_in(metadata)
    return model


def _tensor_order(metadata: Mapping[str, str], arrays: Mapping[str, object]) -> list[str]:
    """The names of a file's tensors in the model's order."""
    stated: list[str] = json.loads(metadata.get(_ORDER, "[]"))
    if set(stated) == arrays.keys():
        return stated
    # Files of earlier releases state no order. Lists of arrays are named by their indices.
    if all(name.isdecimal() for name in arrays):
        return sorted(arrays, key=int)
    return list(arrays)


def check_input_names(weights: Mapping[str, object], own: InputNames) -> None:
    """Raise ValueError if these weights come from `read_model`, and were trained with other input names than `own`."""
    if isinstance(weights, Model) and (differences := weights.input_names.difference(own)):
        raise ValueError(f"these are not the input names that the model was trained with: {'; '.join(differences)}")


def read_preparation(path: str | os.PathLike[str]) -> str:
    """How a table becomes the model's inputs, as JSON; empty if the file does not say. Raises as `read_model`."""
    return preparation_in(_read_metadata(path))


def read_version(path: str | os.PathLike[str]) -> int | None:
    """The number of the version in a file; None if the file does not say. Raises as `read_model`."""
    stated = _read_metadata(path).get(_VERSION)
    return None if stated is None else int(stated)


def is_untrained_model(path: str | os.PathLike[str]) -> bool:
    """Return whether a file says that it has a learner's initial weights. Raises as `read_model`."""
    return origin_in(_read_metadata(path)) == ModelOrigin.UNTRAINED


def is_beside_named_models(file: BinaryIO) -> bool:
    """Whether this is the global model of a version with named models, which files up to 0.9.0 do not say."""
    return _metadata_in(file).get(_ORIGIN) == _BESIDE_NAMED


def read_model_name(path: str | os.PathLike[str]) -> str | None:
    """The name of the named model in a file; None if the file does not say. Raises as `read_model`."""
    return _read_metadata(path).get(_NAMED_MODEL)


def _read_metadata(path: str | os.PathLike[str]) -> Mapping[str, str]:
    with Path(path).open("rb") as file:
        try:
            return read_header(file).metadata or {}
        except (ValueError, TypeError) as error:
            raise ValueError(f"{path} is not a complete safetensors file: {error}") from error


def origin_in(metadata: Mapping[str, str]) -> str:
    """Return the value of a `ModelOrigin`, or an empty text."""
    return metadata.get(_ORIGIN, "")


def preparation_in(metadata: Mapping[str, str]) -> str:
    return metadata.get(_PREPARATION, "")


def is_trained_version(metadata: Mapping[str, str]) -> bool:
    """Return whether a file's metadata shows that a federation may have trained it.

    A given version 0 counts, because it can be the result of an earlier federation.
    """
    if origin := origin_in(metadata):
        return origin == ModelOrigin.GIVEN
    return any(key.startswith("metisfl.") for key in metadata) and metadata.get(_VERSION) != "0"


def is_of_mock_run(file: BinaryIO) -> bool:
    """Whether the model, and its preparation of tables, come from invented rows."""
    return _MOCK in _metadata_in(file)


def _metadata_in(file: BinaryIO) -> Mapping[str, str]:
    """Return a file's metadata. It is empty for a file that is no model, which is reported when it is read.
    The file is read from its beginning, and left there."""
    try:
        file.seek(0)
        return read_header(file).metadata or {}
    except OSError, ValueError, TypeError:
        return {}
    finally:
        file.seek(0)


def version_metadata(
    version: int,
    layout: Layout,
    input_names: InputNames,
    preparation: str = "",
    *,
    mock: bool = False,
    origin: str = "",
    name: str = GLOBAL_MODEL,
    beside_named_models: bool = False,
) -> dict[str, str]:
    """The metadata for the file of a version. `preparation`: JSON of `metisfl.tables.preparation`."""
    metadata = {_VERSION: str(version), "metisfl.layout": layout.digest}
    if tuple(widest_first(layout.tensors)) != layout.tensors:
        metadata[_ORDER] = json.dumps([tensor.name for tensor in layout.tensors])
    if input_names:
        metadata[_INPUT_NAMES] = input_names.to_json()
    if preparation:
        metadata[_PREPARATION] = preparation
    if origin:
        metadata[_ORIGIN] = origin
    if name != GLOBAL_MODEL:
        metadata[_NAMED_MODEL] = name
    if beside_named_models:
        metadata[_ORIGIN] = _BESIDE_NAMED
    if mock:
        metadata[_MOCK] = "trained on invented rows"
    return metadata


def published_metadata(of_version: Mapping[str, str]) -> dict[str, str]:
    """The metadata for a file that has a version's tensors and the unsent ones. Its checksum is stored, so the result
    for a given version must never change."""
    kept = (_INPUT_NAMES, _PREPARATION, _MOCK, _ORIGIN, METADATA_KEY)
    # PyTorch programs write this format, and Transformers refuses files without it.
    return {"format": "pt", **{key: value for key, value in of_version.items() if key in kept}}


def input_names_in(metadata: Mapping[str, str]) -> InputNames:
    """The input names in a file's metadata. Raises LayoutError if they are invalid."""
    return InputNames.from_json(metadata[_INPUT_NAMES]) if _INPUT_NAMES in metadata else NO_NAMES
