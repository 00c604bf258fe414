"""A run whose controller's state is on this machine, in a folder or in an archive."""

from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from metisfl.encryption.downloads import decrypting
from metisfl.encryption.keys import ModelKey
from metisfl.host.downloads import save
from metisfl.host.progress import Progress, reported
from metisfl.result import ONLY_UNTRAINED, choose_result
from metisfl.wire.model_choice import ModelChoiceError, WantedModel, choose_model
from metisfl.wire.tensor_files import PIECE_BYTES
from metisfl_driver.runs import RunAccessError
from metisfl_driver.runs.interface import Run

if TYPE_CHECKING:
    from metisfl_controller.state.store import Store


class StoredRun(Run):
    """Reads models from a copy of the state. `progress` is told of large files."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress

    def store(self) -> AbstractContextManager[Store]:
        """Open a copy of the run's committed state, because opening a Store locks and changes its directory."""
        raise NotImplementedError

    def _why_no_model(self) -> str:
        return f"{self} has no model"

    def save_model(self, wanted: WantedModel, target: Path, key: ModelKey | None) -> int:
        with self.store() as store:
            return self.save_from(store, wanted, target, key)

    def save_from(self, store: Store, wanted: WantedModel, target: Path, key: ModelKey | None) -> int:
        """Do what `save_model` does, with a store that is open."""
        stored = {entry.version: entry for entry in store.history.stored()}
        if not stored:
            raise RunAccessError(self._why_no_model())
        outcome = store.snapshot().outcome
        published_version = outcome.published_version if outcome is not None else None
        last = max(stored) if published_version is None else published_version
        best = found.version if (found := store.best()) else None
        result = choose_result(last=last, best=best, has_personal_tensors=store.history.has_personal_tensors())
        version = wanted.number(final=last, best=best, result=result)
        if version is None:
            raise RunAccessError("there is no best version: spec.evaluation.best must name a reported metric")
        if wanted.version == "result" and store.history.is_untrained(version):
            raise RunAccessError(f"{self}: {ONLY_UNTRAINED}")
        if version not in stored:
            raise RunAccessError(f"version {version} is not stored; there are {', '.join(map(str, stored))}")

        try:
            chosen = choose_model(wanted.name, store.models_of(stored[version]))
        except ModelChoiceError as error:
            raise RunAccessError(str(error)) from error
        content = store.published(chosen)
        with (
            content.open("rb") if isinstance(content, Path) else content as file,
            decrypting(target, key, version) as destination,
        ):
            step = f"reading version {version}"
            pieces = iter(partial(file.read, PIECE_BYTES), b"")
            save(reported(pieces, step, chosen.published.bytes, self._progress), destination, chosen.published.sha256)
        return version
