"""The learner's side of `rounds(keep=…)`: which saved state of the script a task starts from.

The script saves each state in a new folder. Only their names are checkpoints of the learner, so a round that is
cancelled, lost or repeated starts from the same state again, as it does for a class.
"""

import hashlib
import secrets
import shutil

import numpy as np

from metisfl_learner.learner import LearnerContext
from metisfl_learner.state.checkpoints import Checkpoints

FOLDER = "script-states"


class KeptStates:
    """The script's saved states. Each is a folder in `root`, which is None without a state directory."""

    def __init__(self, context: LearnerContext) -> None:
        self._context = context
        self._names = Checkpoints(context, "script-state")
        self.root = context.state_dir and context.state_dir.absolute() / FOLDER
        self.initial = f"0-{hashlib.sha256(context.federation_uid.encode()).hexdigest()[:16]}"
        """The name of the state before the first round, which the script saves when it begins."""

    def require(self) -> None:
        """Warn now if the state is lost or at risk, because the next task may be the final evaluation."""
        self._names.require()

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

    def commit(self, name: str) -> None:
        """Make `name` the current state once all ranks have saved it, and remove the states that no task can start from
        any more."""
        assert self.root is not None
        now = self._context.timeline.now
        # After an early training, the round before it is not committed yet.
        states_to_keep = 3 if now and now.overlaps else 2
        history = [name, *self._history()][:states_to_keep]
        self._names.save(np.frombuffer(" ".join(history).encode(), np.uint8))
        for folder in self.root.iterdir():
            if folder.name not in (*history, self.initial):
                shutil.rmtree(folder, ignore_errors=True)

    def _history(self) -> list[str]:
        """Return the names of the current state and of those before it."""
        stored = self._names.load(None)
        return [] if stored is None else stored.tobytes().decode().split()
