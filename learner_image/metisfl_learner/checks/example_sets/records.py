"""Compares a learner's examples with descriptions in files. A file that cannot be used never stops the learner."""

import hashlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from metisfl_learner.checks.example_sets.comparison import compare_with_earlier, compare_with_peer
from metisfl_learner.checks.example_sets.description import LearnerExamples
from metisfl_learner.learner import LearnerContext


class TrainedExamples:
    """The description, in `state_dir` if that is given, of the examples with which the learner last trained.

    `keep_rows` stores the hashes of a table's rows at the same moment.
    """

    def __init__(
        self,
        examples: LearnerExamples,
        context: LearnerContext,
        state_dir: Path | None,
        keep_rows: Callable[[], None] | None = None,
    ) -> None:
        self._keep_rows = keep_rows
        self._examples = examples
        self._context = context
        # The controller chooses the uids, so they must not become paths.
        uids = (context.federation_uid, *context.timeline.earlier_uids)
        names = [f"{hashlib.sha256(uid.encode()).hexdigest()[:16]}.examples" for uid in uids]
        self._files = [state_dir / name for name in names] if state_dir else []
        self._is_saved = False

    def compare(self) -> None:
        """Compare with the last training in this federation, or else in one that it continues."""
        with failures_logged(self._context):
            file = next(filter(Path.exists, self._files), None)
            if file is not None:
                compare_with_earlier(self._examples, LearnerExamples.load(file), self._context)

    def save(self) -> None:
        """Store the description. Call this after each training: until the first one, the examples may change without
        harm."""
        if self._is_saved:
            return
        self._is_saved = True
        if self._keep_rows is not None:
            with failures_logged(self._context):
                self._keep_rows()
        if self._files:
            with failures_logged(self._context):
                self._files[0].parent.mkdir(parents=True, exist_ok=True)
                self._examples.save(self._files[0])


def compare_with_peers(examples: LearnerExamples, context: LearnerContext, folder: Path) -> None:
    """Compare with the other learners of a local run, which share `folder`. Raises FaultError."""
    with failures_logged(context):
        for name, file in peer_files(context, folder, ".examples", examples.save):
            compare_with_peer(examples, LearnerExamples.load(file), name, context)


def peer_files(
    context: LearnerContext, folder: Path, suffix: str, save: Callable[[Path], None]
) -> list[tuple[str, Path]]:
    """Save this learner's description in `folder`, and return the name and the file of each other learner there.

    Raises OSError.
    """
    own_file = folder / context.federation / f"{context.learner_id}{suffix}"
    own_file.parent.mkdir(exist_ok=True)
    is_first_start = not own_file.exists()
    # Each learner writes before it reads, so that of any two, at least one sees the other.
    save(own_file)
    if not is_first_start:
        return []  # If the data is divided anew, the other files may still describe the earlier partitions.
    peers = []
    for file in sorted(set(folder.glob(f"*/*{suffix}")) - {own_file}):
        name = file.stem if file.parent == own_file.parent else f"{file.stem} of {file.parent.name}"
        peers.append((name, file))
    return peers


@contextmanager
def failures_logged(context: LearnerContext) -> Iterator[None]:
    """Log a file in the block that cannot be used, and go on."""
    try:
        yield
    except (OSError, ValueError, EOFError) as error:
        context.logger.warning("changed or repeated examples may not be noticed: %s", error)
