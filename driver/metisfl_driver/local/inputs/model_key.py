"""The model key of a local run whose models are encrypted."""

from pathlib import Path

from metisfl.encryption.keys import ModelKey, ModelKeyError
from metisfl.host.extras import CKKS, lacking
from metisfl.schemes import Scheme
from metisfl.spec import FederationSpec
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError


def key_file_of(spec: FederationSpec, folder: RunFolder, given: Path | None, *, continues: bool) -> Path | None:
    """Return the file with a run's model key, or None if its models are not encrypted.

    Without a `given` file, this is the run's own, which may not exist until `create_key` writes it. `continues` says
    that the run is resumed or starts from an archive, so that the key must be the earlier one.

    Raises RunFolderError if the key is missing, wrong or not needed, and OSError.
    """
    if not spec.scheme.facts.encrypted:
        if given is not None:
            raise RunFolderError(
                "a model key was given, but the federation does not encrypt its models: set "
                "privacy.secureAggregation.type to Ckks, or topology.type to Swarm"
            )
        return None
    if spec.scheme is Scheme.CKKS and (problem := lacking("ckks", *CKKS)):
        raise RunFolderError(f"privacy.secureAggregation.type Ckks {problem}")

    file = folder.model_key if given is None else given
    if given is not None or file.exists():
        try:
            fingerprint = ModelKey.read(file).fingerprint
        except ModelKeyError as error:
            raise RunFolderError(str(error)) from None
        if continues and (needed_fingerprint := _stored_key_fingerprint(folder)) not in (None, fingerprint):
            raise RunFolderError(
                f"the run in {folder.root} needs the model key {needed_fingerprint}, and {file} is {fingerprint}; "
                "name the right one with --key"
            )
    elif continues:
        raise RunFolderError(f"the models are encrypted, and there is no {file}; name their model key with --key")
    return file.absolute()


def _stored_key_fingerprint(folder: RunFolder) -> str | None:
    """The fingerprint of the key that the folder's versions need; None if there is no encrypted version."""
    from metisfl.encryption.files import needed_key  # It imports NumPy, which would delay the start of each run.

    for version in folder.versions.glob("v*.safetensors"):
        if fingerprint := needed_key(version):
            return fingerprint
    return None


def create_key(file: Path) -> None:
    """Write a new key, unless the file exists. Raises RunFolderError."""
    try:
        if not file.exists():
            ModelKey.new().write(file)
    except OSError as error:
        raise RunFolderError(
            f"the model key cannot be written to {file}: {error.strerror}; make one elsewhere with `metisfl key new`, "
            "and name it with --key"
        ) from error
