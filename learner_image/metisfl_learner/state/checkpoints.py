"""State that a learner keeps between rounds, such as personal tensors or an optimiser's moments.

A round is repeated if its result was lost, for example when a run is killed and resumed. The second training must start
from the same state as the first. So each training saves a new checkpoint, and the one from before its round is kept.

If the federation is restored from an archive, a learner that still has its state directory continues with a copy of the
state that it saved there. SCAFFOLD's control variates, however, are reset to zero.

If the federation is rolled back to a round before the learner's oldest checkpoint, the learner has no saved state for
that round. It then restores only `context.state`, its personal tensors (those that stay at the site) and its local
baseline (a model for comparison, trained on the site's data alone) from its oldest checkpoint. It resets all other
state, and warns with `LearnerStateAhead`.
"""

import hashlib
import os
import re
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import DTypeLike

from metisfl_learner.context.timeline import Moment
from metisfl_learner.learner import LearnerContext
from metisfl_learner.state.array_stores import ArrayStore, FileStore, Flat, MemoryStore


class _Label(NamedTuple):
    """The training that saved a checkpoint. Round 0 stands for the time before any training."""

    round: int = 0
    seed: int = 0
    version: int = 0
    """The first model version that can contain the training's result."""
    predecessors: int = 0
    """Number of checkpoints that it builds on, including deleted ones."""

    @property
    def training(self) -> tuple[int, int]:
        return self.round, self.seed


class Checkpoints(ArrayStore):
    """Stores one array for each training, so that a repeated round starts from the same value as before.

    The checkpoints are in the learner's state directory, or in memory without one. `load` returns the value for the
    task in progress, so callers must load it in every task.
    """

    def __init__(
        self,
        context: LearnerContext,
        what: str,
        dtype: DTypeLike = np.uint8,
        kind: str = "",
        *,
        essential: bool = False,
        inherited: bool = True,
    ) -> None:
        """Open the checkpoints that are named `what` in files and messages.

        `kind` describes the content, and each kind has its own files. `essential` state cannot be computed again, so
        it needs a volume, and its oldest checkpoint is used if the federation returns to a round before it. Other state
        then starts anew. With `inherited`, a restored federation starts with the checkpoints of the one that it
        continues.
        """
        self._context = context
        self._what = what
        self._essential = essential
        self._saved_at: Moment | None = None
        self._create: Callable[[_Label], MemoryStore | FileStore] = _in_memory
        self._stores: dict[_Label, MemoryStore | FileStore] = {}
        # A restored federation is not expected to have what it does not inherit.
        self._has_earlier_state = not inherited and bool(context.timeline.earlier_uids)
        if context.state_dir is not None:
            files = _Files(context, context.state_dir, what, dtype, kind)
            self._create = files.create
            stores = files.own()
            if not stores and inherited:
                stores = files.inherit()
            self._stores.update(stores)
            self._has_earlier_state |= any(map(files.is_trained, self._stores))

    @property
    def is_empty(self) -> bool:
        return not self._stores

    def load(self, elements: int | None) -> Flat | None:
        label = self._current(self._context.timeline.now)
        if label is None:
            self._context.logger.debug("no %s of earlier tasks was found", self._what)
            return None
        return self._stores[label].load(elements)

    def save(self, *parts: Flat) -> None:
        if any(part.size for part in parts):
            self.require()
        self._save(self._context.timeline.now, *parts)

    def amend(self, *parts: Flat) -> None:
        """Overwrite the checkpoint in use, so that a change made before a training lasts whatever becomes of it."""
        now = self._context.timeline.now
        if now is None or now.training is None:
            self.save(*parts)
        else:
            self.require()
            self._write(self._current(now) or _Label(), parts)

    def stage(self, array: Flat) -> Callable[[], None]:
        self.require()
        return partial(self._save, self._context.timeline.now, array)

    def require(self) -> None:
        """Declare that the learner needs this state, and warn if it is lost or at risk. Saving implies that, but
        loading does not: plain SGD, for example, looks for state and never has any."""
        context = self._context
        context.state_warnings.keeps(self._what, context.warn, found=self._has_earlier_state, essential=self._essential)

    def _current(self, now: Moment | None) -> _Label | None:
        """Return the label of the checkpoint that the execution `now` starts from or has saved, or None if none."""
        if now is None or not self._stores:
            return max(self._stores, default=None)
        earlier = [label for label in self._stores if self._precedes(label, now)]
        if earlier:
            return max(earlier)

        # No checkpoint precedes this task, as when the federation has returned to an earlier round.
        oldest = min(self._stores)
        if not oldest.predecessors or now.version == 0:
            return None
        if now.training is None:
            return oldest
        current_round, _ = now.training
        if current_round == 1:
            return None  # In a group, round 1 does not start from version 0.

        outcome = "is used although it contains later rounds" if self._essential else "starts anew"
        self._context.warn(
            "LearnerStateAhead",
            f"the federation has returned to round {current_round}, and the oldest {self._what} at this learner is "
            f"from round {oldest.round}: it {outcome}. For an exact continuation, also restore the learner's state "
            "directory",
        )
        return oldest if self._essential else None

    def _precedes(self, label: _Label, now: Moment) -> bool:
        """Return whether the checkpoint `label` comes from before the execution `now`, or was saved by it."""
        if now.training is None:
            return label.version <= now.version
        return label.training < now.training or (label.training == now.training and self._saved_at is now)

    def _save(self, now: Moment | None, *parts: Flat) -> None:
        """Save a training's state as a new checkpoint. Any other save overwrites the checkpoint that is in use."""
        current = self._current(now)
        evaluates_after_early_training = now is not None and now.overlaps and now.training is None
        if evaluates_after_early_training:
            message = f"the next training has already run, so it lacks what evaluate() has changed in the {self._what}"
            self._context.warn("EvaluationStateLost", f"{message}; change it in training, or turn overlap off")

        if now is None or now.training is None or self._saved_at is now:
            self._write(current or _Label(), parts)
            return

        predecessors = 0 if current is None else current.predecessors + 1
        label = _Label(*now.training, now.version + 1, predecessors)
        if self._write(label, parts):
            self._saved_at = now
            # After an early training, the round before it is not committed yet.
            self._prune(label, rounds=2 if now.overlaps else 1)
            if now.overlaps:
                self._context.timeline.unless_confirmed(partial(self._delete, label))

    def _delete(self, label: _Label) -> None:
        """Delete a checkpoint if it still exists. Both attempts at a task may have saved it."""
        if label in self._stores:
            self._stores.pop(label).delete()

    def _write(self, label: _Label, parts: tuple[Flat, ...]) -> bool:
        """Write the checkpoint `label`, and return whether it exists afterwards."""
        store = self._stores.get(label) or self._create(label)
        store.save(*parts)
        if store.exists:
            self._stores[label] = store
        return store.exists

    def _prune(self, newest: _Label, rounds: int) -> None:
        """Delete the checkpoints that are no longer needed.

        The newest stays, as do the one before it and the last `rounds` from earlier rounds, so that these can be
        repeated.
        """
        earlier = sorted(label for label in self._stores if label.training < newest.training)
        of_earlier_rounds = [label for label in earlier if label.round < newest.round]
        needed = {newest, *earlier[-1:], *of_earlier_rounds[-rounds:]}
        for label in self._stores.keys() - needed:
            self._stores.pop(label).delete()


def _in_memory(label: _Label) -> MemoryStore:
    return MemoryStore()


class _Files:
    """The files of one array's checkpoints: WHAT-<federation and kind>-<learner>.<label>.npy."""

    _NAME = re.compile(r".*-(\w+)\.(\d+)-(\d+)-(\d+)-(\d+)\.npy")

    def __init__(self, context: LearnerContext, directory: Path, what: str, dtype: DTypeLike, kind: str) -> None:
        self._context = context
        self._directory = directory
        self._what = what
        self._kind = [kind] if kind else []
        self._open = partial(FileStore, what=what, dtype=dtype, warn=context.warn)
        with suppress(OSError):
            for name in self._names(".tmp"):
                if name.startswith(f"{self._stem}."):
                    (directory / name).unlink()

    @cached_property
    def _learner(self) -> str:
        return digest_of(self._context.learner_id)[:8]

    @cached_property
    def _stem(self) -> str:
        return f"{self._prefix(self._context.federation_uid)}-{self._learner}"

    def _names(self, suffix: str) -> list[str]:
        """Return the names of this array's files that have a suffix. `Path.glob` would slow down a simulated task."""
        try:
            names = os.listdir(self._directory)  # noqa: PTH208
        except FileNotFoundError, NotADirectoryError, PermissionError:
            return []
        return [name for name in names if name.startswith(f"{self._what}-") and name.endswith(suffix)]

    def create(self, label: _Label) -> FileStore:
        return self._open(self._directory / f"{self._stem}.{'-'.join(map(str, label))}.npy")

    def own(self) -> dict[_Label, FileStore]:
        """Return the stores of this learner's checkpoints in this federation, by their labels."""
        by_learner = self._by_learner(self._context.federation_uid)
        return by_learner.get(self._learner, {}) if by_learner else {}

    def is_trained(self, label: _Label) -> bool:
        """Return whether a checkpoint comes from a training, and not from a constructor's initial values.

        The single file of an earlier release counts as trained: it has round 0 like initial values, but another file
        name.
        """
        return label.round > 0 or not self.create(label).exists

    def inherit(self) -> dict[_Label, FileStore]:
        """Copy the checkpoints of the federation that this one continues, and return the stores of the copies.

        The originals stay, because that federation may be resumed, too.
        """
        for uid in self._context.timeline.earlier_uids:
            if by_learner := self._by_learner(uid):
                # A site enrols again after a restore, and may get another ordinal. So if the directory has the files of
                # only one learner, they are taken to be this one's.
                learner = min(by_learner) if len(by_learner) == 1 else self._learner
                for label, store in by_learner.get(learner, {}).items():
                    if (array := store.load(None)) is not None:
                        self.create(label).save(array)
                return self.own()
        return {}

    def _by_learner(self, uid: str) -> dict[str, dict[_Label, FileStore]]:
        """Return the checkpoints of the federation `uid` in the directory, by the digest of their learner's ID."""
        stores: dict[str, dict[_Label, FileStore]] = {}
        for name in self._names(".npy"):
            path = self._directory / name
            # Earlier releases kept one file without a label.
            unlabelled = f"{self._what}-{digest_of(uid, self._context.learner_id, *self._kind)}.npy"
            if path.name == unlabelled:
                stores.setdefault(self._learner, {})[_Label()] = self._open(path)
            elif path.name.startswith(self._prefix(uid)) and (match := self._NAME.fullmatch(path.name)):
                learner, *numbers = match.groups()
                label = _Label(*map(int, numbers))
                stores.setdefault(learner, {})[label] = self._open(path)
        return stores

    def _prefix(self, uid: str) -> str:
        return f"{self._what}-{digest_of(uid, *self._kind)}"


def digest_of(*names: str) -> str:
    """Return a digest of the names. The controller chooses them, so they must not appear in paths."""
    return hashlib.sha256("/".join(names).encode()).hexdigest()[:32]
