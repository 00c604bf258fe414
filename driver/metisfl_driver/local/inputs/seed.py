"""The seed of a run on this machine whose spec sets none."""

from contextlib import suppress
from pathlib import Path

from metisfl.archive import ArchiveError
from metisfl.archive.reading import read_fixed_fields
from metisfl.federation.fixed_fields import FixedValues
from metisfl.spec import Federation
from metisfl_driver.local.folder import stored_fields
from metisfl_driver.local.folder.run_folder import RunFolder

DEFAULT_SEED = 0


def with_seed(federation: Federation, resumed: RunFolder | None = None, archive: Path | None = None) -> Federation:
    """Return the federation with `training.seed` set, so that its run can be repeated.

    A run that continues from the folder `resumed` or from an `archive` keeps the seed that it had, which can be none.
    """
    spec = federation.spec
    if spec.training.seed is not None or not spec.kind.facts.has_rounds:
        return federation
    seed: int | None = DEFAULT_SEED
    if resumed is not None:
        seed = stored_fields.in_files(*resumed.federation_files).get("training.seed")
    elif archive is not None:
        seed = _archived_fields(archive).get("training.seed")
    if seed is None:
        return federation
    training = spec.training.model_copy(update={"seed": seed})
    return federation.model_copy(update={"spec": spec.model_copy(update={"training": training})})


def _archived_fields(archive: Path) -> FixedValues:
    """Return the fixed fields in an archive. They are empty if it cannot be read, which `prepare_run` reports."""
    with suppress(ArchiveError, OSError), archive.open("rb") as file:
        return read_fixed_fields(file)
    return {}
