"""The committed versions and their files."""

from collections.abc import Callable, Mapping, Sequence, Set
from pathlib import Path
from typing import BinaryIO

from metisfl.spec import FederationSpec
from metisfl.spec.best import BestSpec
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.model_choice import ModelId
from metisfl.wire.model_files import input_names_in
from metisfl.wire.unsent import UnsentTensors
from metisfl_controller.state.frozen_replacement import finish_replacement, replace_frozen
from metisfl_controller.state.models import read_metadata
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.records import RoundRecord, Snapshot, StateError, StoredVersion
from metisfl_controller.state.rule_states import StoredState
from metisfl_controller.state.store import Store
from metisfl_controller.state.warnings import WarningList


class Checkpoints:
    """Commits versions, knows the newest one, and finds and reads their files. Its coroutines raise StateError.

    This is the only part that keeps the store, for those of its members that do not use the database.
    """

    def __init__(
        self,
        store: Store,
        store_thread: StoreThread,
        model_format: ModelFormat,
        membership: Membership,
        warnings: WarningList,
    ) -> None:
        store.encryption = model_format.encryption
        self._store = store
        self._store_thread = store_thread
        self._model_format = model_format
        self._membership = membership
        self._warnings = warnings
        self.latest: StoredVersion | None = None
        """The newest version; None until the initial model is committed. It may still lack its checksums."""
        self._earlier: StoredVersion | None = None

    @property
    def latest_with_checksums(self) -> StoredVersion | None:
        """The newest version, or the one before it while the checksums of the newest are computed."""
        return self._earlier if self.latest and self.latest.lacks_checksums else self.latest

    async def load(self) -> Snapshot:
        """Find the newest version of an earlier controller, and give the model's format its layout and its key."""
        await self._store_thread.run(finish_replacement)
        snapshot = await self._store_thread.run(Store.snapshot)
        self.latest = snapshot.latest
        if snapshot.layout is not None:
            self._model_format.take_layout(snapshot.layout, snapshot.unsent)

        encryption = self._model_format.encryption
        if encryption is not None and self.latest is not None:
            try:
                encryption.restore(self.latest.version, await self._read_latest_metadata())
            except (OSError, ValueError) as error:
                raise StateError(f"cannot continue from version {self.latest.version}: {error}") from error
        return snapshot

    # ---- what new versions contain, and which versions are kept

    @property
    def preparation(self) -> str:
        """How a table becomes the model's inputs, as JSON. Each new version's file stores it."""
        return self._store.preparation

    def take_preparation(self, preparation: str) -> None:
        self._store.preparation = preparation

    @property
    def best_by(self) -> BestSpec | None:
        """The criterion for the best version, whose file is kept although it is old."""
        return self._store.best_by

    def keep_as_specified(self, spec: FederationSpec) -> None:
        """From the next commit on, keep the files of as many versions as the spec says, and that of its best one."""
        self._store.keep_versions = spec.controller.keep_versions
        self._store.best_by = spec.best

    # ---- committing

    async def commit_initial(self, layout: Layout, model: Buffer, unsent: UnsentTensors, origin: str = "") -> None:
        """Commit version 0. `origin` is a `ModelOrigin`."""
        self.latest = await self._store_thread.run(
            lambda store: store.commit_initial(layout, model, unsent, self._model_format.input_names, origin)
        )

    async def commit_round(
        self,
        stored: StoredVersion,
        record: RoundRecord,
        state: StoredState | None,
        keep: Set[int],
        named_models: Sequence[StoredVersion] | None = None,
    ) -> None:
        """Commit a round with its version and any unsaved warnings. The files of the versions in `keep` stay.

        If the version lacks its checksums, later uses of the store wait for them, and `take_checksums` must follow.
        """
        await self._membership.save_code()
        warnings = self._warnings.unsaved()
        await self._store_thread.run(
            lambda store: store.commit_round(stored, record, state, keep, warnings, named_models),
            then=Store.record_checksums if stored.lacks_checksums else None,
        )
        self._membership.add_round(record)
        self._earlier = self.latest_with_checksums
        self.latest = stored

    async def take_checksums(self) -> None:
        """Wait until the checksums of the newest version are stored, and add them to `latest`."""
        latest = self.latest
        if latest is not None and latest.lacks_checksums:
            complete = await self._store_thread.read(lambda history: history.version(latest.version))
            if self.latest is latest:
                self.latest = complete

    def commit_in_background(
        self,
        write_files: Callable[[Store], tuple[StoredVersion, StoredState | None]],
        record: RoundRecord,
        keep: Set[int],
    ) -> None:
        """Count a round as committed at once, although a crash can still lose it. This is only for simulations.

        All later uses of the store wait until the round is stored, and raise its error if that fails.
        """
        warnings = self._warnings.unsaved()

        def commit(store: Store) -> None:
            stored, state = write_files(store)
            store.commit_round(stored, record, state, keep, warnings)
            self.latest = stored

        self.latest = StoredVersion(record.version, sha256="", bytes=0, created_at=record.ended_at, stored=False)
        self._store_thread.run_in_background(commit)
        self._membership.add_round(record)

    async def replace_frozen(self, file: BinaryIO) -> None:
        """Replace the frozen tensors by those in the file: see `frozen_replacement`. Also raises ValueError."""
        await self._store_thread.run(lambda store: replace_frozen(store, file))
        snapshot = await self._store_thread.run(Store.snapshot)
        self._model_format.take_unsent(snapshot.unsent)
        self.latest = snapshot.latest

    # ---- reading

    async def read_latest(self) -> Buffer:
        """Read the newest version from its file."""
        assert self.latest is not None
        stored = self.latest
        layout = self._model_format.download_of(stored.version).model.layout
        await self._store_thread.run(lambda store: store.check_published(stored))
        return await self._store_thread.run(lambda store: store.read(stored, layout, self._model_format.allocate))

    async def read_rule_state(self) -> dict[str, Buffer]:
        """Read the state of the aggregation rule for the newest version."""
        assert self.latest is not None
        stored = self.latest
        return await self._store_thread.run(lambda store: store.read_rule_state(stored, self._model_format.allocate))

    async def read_mapped(self, model: ModelId) -> Buffer | None:
        """Read a model from its file to a mapped file; None if it is not stored. Also raises OSError."""
        if self._model_format.layout is None:
            return None
        layout = self._model_format.download_of(model.version).model.layout

        def read(store: Store) -> Buffer | None:
            version = store.history.version(model.version)
            record = store.models_of(version).get(model.name) if version and version.stored else None
            return None if record is None else store.read(record, layout, self._model_format.allocate_mapped)

        return await self._store_thread.run(read)

    async def restore_input_names(self) -> None:
        """Give the model's format the input names in the newest version's file. Also raises OSError and ValueError."""
        self._model_format.take_input_names(input_names_in(await self._read_latest_metadata()))

    async def _read_latest_metadata(self) -> Mapping[str, str]:
        assert self.latest is not None
        path = self.path(self.latest)
        return await self._store_thread.run(lambda _: read_metadata(path))

    # ---- files, in any thread

    @property
    def frozen_file(self) -> Path:
        """The file with the frozen tensors, if there are any."""
        return self._store.frozen

    def path(self, version: StoredVersion) -> Path:
        """The stored file, which contains the tensors that are sent in every round."""
        return self._store.path(version)

    def published(self, version: StoredVersion) -> Path | BinaryIO:
        """Return a version with all of its tensors: see `Store.published`. This blocks."""
        return self._store.published(version)

    def models_of(self, version: StoredVersion) -> dict[str, StoredVersion]:
        """Return all models of a version by name, with the global model last."""
        return self._store.models_of(version)

    def named_models(self, version: int) -> Mapping[str, StoredVersion]:
        """Return the models that a user's rule has made beside a version's global model."""
        return self._store.named_models.of(version)

    def mapped_rule_state(self, version: int) -> Mapping[str, Buffer]:
        """Return the rule's state for a stored version as views of its file. Raises StateError."""
        return self._store.mapped_rule_state(version)
