"""The learner's side of `rounds(keep=…)`: which saved state of the script a task starts from.

The script saves each state in a new folder. Only their names are checkpoints of the learner, so a round that is
cancelled, lost or repeated starts from the same state again, as it does for a class.

An optimiser's large moments stay in the script's memory instead. `OptimizerStore` decides when the script writes them.
"""

import hashlib
import secrets
import shutil
import zipfile
from collections.abc import Callable
from pathlib import Path

import numpy as np

from metisfl_learner.learner import LearnerContext
from metisfl_learner.script.exchange import IN_MEMORY, Message
from metisfl_learner.state.optimizer_store import OptimizerStore

FOLDER = "script-states"


class KeptStates:
    """The script's saved states. Each is a folder in `root`, which is None without a state directory."""

    def __init__(self, context: LearnerContext, write_moments: Callable[[Path], object]) -> None:
        """Open the states. `write_moments` has the script write its large moments into a folder."""
        self._context = context
        # The store's large state is only the place of the moments: IN_MEMORY, or their folder.
        self._store = OptimizerStore[str](
            context, "script-state", lambda _, folder: write_moments(folder.absolute()), _complete_folder
        )
        self.root = context.state_dir and context.state_dir.absolute() / FOLDER
        self.initial = f"0-{hashlib.sha256(context.federation_uid.encode()).hexdigest()[:16]}"
        """The name of the state before the first round, which the script saves when it begins."""

    def require(self) -> None:
        """Warn now if the state is lost or at risk, because the next task may be the final evaluation."""
        self._store.require()

    def for_reading(self) -> Message:
        """Return the fields of a request that does not train, which say what the script restores."""
        return {"restore": self.current(), "moments": IN_MEMORY if self._store.holds_state else ""}

    def for_training(self) -> Message:
        """Return those of a training request. The training then ends with `commit`, `cancel`, or by failing."""
        moments = self._store.take().large or ""
        return {"restore": self.current(), "moments": moments, "largest": self._store.largest_checkpoint}

    def cancel(self) -> None:
        """Note that the script has finished a training whose result is not needed."""
        self._store.hold_cancelled(IN_MEMORY)

    def write_moments(self) -> None:
        """Have the script write the moments that are only in its memory, because it is about to end."""
        self._store.write()
        self.forget_moments()

    def forget_moments(self) -> None:
        """Note that the script has ended, and the moments in its memory with it."""
        self._store.drop()

    def current(self) -> str:
        """Return the name of the state that the task in progress starts from."""
        history = self._history()
        if history and not self.exists(history[0]):
            self._context.warn("LearnerStateLost", "the script's kept state is gone, so its optimiser begins anew")
            return self.initial
        return history[0] if history else self.initial

    def exists(self, name: str) -> bool:
        return self.root is not None and (self.root / name).is_dir()

    def new_name(self, round_: int) -> str:
        return f"{round_}-{secrets.token_hex(8)}"

    def commit(self, name: str, held_bytes: int) -> None:
        """Make `name` the current state once all ranks have saved it, and remove the states that no task can start from
        any more. `held_bytes` is the size of the moments that the script has left out."""
        assert self.root is not None
        now = self._context.timeline.now
        # After an early training, the round before it is not committed yet.
        states_to_keep = 3 if now and now.overlaps else 2
        history = [name, *self._history()][:states_to_keep]
        names = np.frombuffer(" ".join(history).encode(), np.uint8)
        if held_bytes:
            self._store.hold(IN_MEMORY, held_bytes, names)
        else:
            self._store.save(names)
        for folder in self.root.iterdir():
            if folder.name not in (*history, self.initial):
                shutil.rmtree(folder, ignore_errors=True)

    def _history(self) -> list[str]:
        """Return the names of the current state and of those before it."""
        stored = self._store.checkpoint()
        return [] if stored is None else stored.tobytes().decode().split()


def _complete_folder(folder: Path) -> str:
    """Return the folder of large moments for a request. Raises ValueError if a power failure has cut a file short."""
    if not all(map(zipfile.is_zipfile, folder.iterdir())):
        raise ValueError("a file is incomplete")
    return str(folder.absolute())
