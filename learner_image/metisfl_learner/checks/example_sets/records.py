"""Compares a learner's examples with descriptions in files. A file that cannot be used never stops the learner."""

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from metisfl_learner.checks.example_sets.comparison import compare_with_earlier, compare_with_peer
from metisfl_learner.checks.example_sets.description import LearnerExamples
from metisfl_learner.learner import LearnerContext


class TrainedExamples:
    """The description, in the state directory, of the examples with which the learner last trained."""

    def __init__(self, examples: LearnerExamples, context: LearnerContext, state_dir: Path) -> None:
        self._examples = examples
        self._context = context
        # The controller chooses the uids, so they must not become paths.
        uids = (context.federation_uid, *context.timeline.earlier_uids)
        self._files = [state_dir / f"{hashlib.sha256(uid.encode()).hexdigest()[:16]}.examples" for uid in uids]
        self._is_saved = False

    def compare(self) -> None:
        """Compare with the last training in this federation, or else in one that it continues."""
        with _failures_logged(self._context):
            file = next(filter(Path.exists, self._files), None)
            if file is not None:
                compare_with_earlier(self._examples, LearnerExamples.load(file), self._context)

    def save(self) -> None:
        """Store the description. Call this after each training: until the first one, the examples may change without
        harm."""
        if not self._is_saved:
            self._is_saved = True
            with _failures_logged(self._context):
                self._files[0].parent.mkdir(parents=True, exist_ok=True)
                self._examples.save(self._files[0])


def compare_with_peers(examples: LearnerExamples, context: LearnerContext, folder: Path) -> None:
    """Compare with the other learners of a local run, which share `folder`. Raises FaultError."""
    own_file = folder / context.federation / f"{context.learner_id}.examples"
    with _failures_logged(context):
        own_file.parent.mkdir(exist_ok=True)
        is_first_start = not own_file.exists()
        # Each learner writes before it reads, so that of any two, at least one sees the other.
        examples.save(own_file)
        if not is_first_start:
            return  # If the data is divided anew, the other files may still describe the earlier partitions.
        for file in sorted(set(folder.glob("*/*.examples")) - {own_file}):
            name = file.stem if file.parent == own_file.parent else f"{file.stem} of {file.parent.name}"
            peer = LearnerExamples.load(file)
            compare_with_peer(examples, peer, name, context)


@contextmanager
def _failures_logged(context: LearnerContext) -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError, EOFError) as error:
        context.logger.warning("changed or repeated examples may not be noticed: %s", error)
