"""Recognises the rows of tables across the learners of a local run, and across runs (see `host.row_hashes`).

The fingerprints of examples cannot do that: they depend on the scaling, and analyses have no examples.
"""

from collections.abc import Iterator
from pathlib import Path

import numpy as np

from metisfl.faults import Fault
from metisfl.host.row_hashes import EARLIER, TREES
from metisfl_learner.checks.example_sets.comparison import shared_examples
from metisfl_learner.checks.example_sets.description import ExampleSet
from metisfl_learner.checks.example_sets.records import failures_logged, peer_files
from metisfl_learner.learner import LearnerContext
from metisfl_learner.tables.row_hashes import HashedTables, Hashes, RowHashes

_SUFFIX = ".rows"


def describe_trained(hashes: Hashes, folder: Path) -> str:
    """Say how many of these rows have trained the run with this folder of hashes, or one that it has started from.

    The text is empty if chance explains them. Raises OSError, and ValueError or EOFError for a damaged file.
    """
    for trained in _runs_in(folder):
        if count := _count_shared(hashes, trained.rows):
            return f"{count:,} of {len(hashes):,}"
        if trained.has_table(hashes):
            return "the whole table"
    return ""


def compare_with_initial_model(held_out: Hashes, context: LearnerContext, folder: Path) -> None:
    """Stop if a learner holds out rows that have trained the run's initial model. Raises FaultError."""
    with failures_logged(context):
        if trained := describe_trained(held_out, folder / EARLIER):
            if context.evaluator:
                remedy = "give this evaluator other rows, or set its parameter table.evaluateOn to heldOut"
            else:
                remedy = (
                    "give the files the columns and identifiers that they had then, hold out the same share, or train "
                    "without initialModel"
                )
            context.stop_unless_accepted(
                Fault.HELD_OUT_EXAMPLES_TRAINED,
                f"the initial model was trained on rows that are now held out, so the metrics are too good; {remedy}",
                private=trained,
            )


def compare_counted_rows(counted: RowHashes, context: LearnerContext, folder: Path) -> None:
    """Stop if another learner, which shares `folder`, has the same rows for its sums. Raises FaultError."""
    with failures_logged(context):
        for name, file in peer_files(context, folder, _SUFFIX, counted.save):
            peer = RowHashes.load(file)
            has_same_table = np.isin(counted.tables, peer.tables).any()
            if has_same_table or _count_shared(counted.rows, peer.rows) or _count_shared(peer.rows, counted.rows):
                context.stop_unless_accepted(
                    Fault.ROWS_REPEATED,
                    f"this learner and {name} have the same rows, which therefore count several times, so intervals "
                    "are too narrow and minCount hides too little; give each row to one learner",
                )


def keep_trained_rows(hashes: RowHashes, context: LearnerContext, folder: Path) -> None:
    """Store a learner's hashes in its run's `folder`, with those from before a restart. Raises as `RowHashes.load`."""
    file = folder / _file_name(context)
    if file.exists():
        hashes = hashes.with_earlier(RowHashes.load(file))
    hashes.save(file)


def keep_rows_of_trees(hashed: HashedTables, context: LearnerContext, folder: Path) -> None:
    """Store the hashes of the rows on which boosted trees grow in a run's `folder`.

    They replace those from before a restart, because a table cannot change once the analyses have begun.
    """
    with failures_logged(context):
        for name, of_analysis in hashed.trees.items():
            (folder / TREES / name).mkdir(parents=True, exist_ok=True)
            of_analysis.used.save(folder / TREES / name / _file_name(context))


def _file_name(context: LearnerContext) -> str:
    return f"{context.federation}.{context.learner_id}{_SUFFIX}"


def _runs_in(folder: Path) -> Iterator[RowHashes]:
    """Yield the hashes of each run by itself. Rows that several runs have would look as if they agreed by chance."""
    while folder.is_dir():
        yield RowHashes.pooled([RowHashes.load(file) for file in folder.glob(f"*{_SUFFIX}")])
        folder /= EARLIER


def _count_shared(part: Hashes, whole: Hashes) -> int:
    return shared_examples(ExampleSet(len(part), fingerprints=part), ExampleSet(len(whole), fingerprints=whole))
