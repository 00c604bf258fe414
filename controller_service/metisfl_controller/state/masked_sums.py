"""Secure aggregation: stores a round's masked sum, with everything that is needed to remove the masks, until its
version is committed.

It is durable before any learner is asked for shares. A restarted controller continues with the same contributors,
because learners only answer for one set of them. If the round is repeated, the sum is discarded, but its row stays,
without a checksum: it says who may repeat the round.
"""

import json
import sqlite3
from collections.abc import Mapping
from dataclasses import astuple
from pathlib import Path
from typing import Any

from metisfl.secure_aggregation.roster import Announcement, Roster
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl_controller.rounds.messages import CommitRound
from metisfl_controller.rounds.training.masked.messages import MaskedSum
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.state.models import Allocate, read_buffers, write_tensors

FILE = "masked-sum.safetensors"


class MaskedSums:
    """Stores at most one masked sum: its description in the table `masked_sums`, and its content in a file."""

    def __init__(self, database: sqlite3.Connection, directory: Path) -> None:
        self._database = database
        self._path = directory / FILE

    def write(self, masked: MaskedSum, content: Buffer) -> None:
        """Store a sum in place of the previous one. Raises OSError."""
        sha256, _ = write_tensors(self._path, {"sum": content}, {})
        self._database.execute(
            "INSERT OR REPLACE INTO masked_sums (id, sha256, description) VALUES (1, ?, ?)",
            (sha256, json.dumps(_to_description(masked))),
        )

    def read(self) -> MaskedSum | None:
        """Return the description of the stored masked sum, whose round has not been committed; None if there is
        none."""
        row = self._database.execute("SELECT description FROM masked_sums").fetchone()
        return _from_description(json.loads(row[0])) if row else None

    def has_content(self) -> bool:
        """Whether the sum itself is there, and not only its description."""
        row = self._database.execute("SELECT 1 FROM masked_sums WHERE sha256 != ''").fetchone()
        return row is not None and self._path.exists()

    def read_content(self, allocate: Allocate = aligned_zeros) -> Buffer:
        """Read the sum itself. Raises OSError or ValueError."""
        (sha256,) = self._database.execute("SELECT sha256 FROM masked_sums").fetchone()
        return read_buffers(self._path, sha256, allocate)["sum"]

    def discard_content(self) -> None:
        """Keep the description only. `clean` removes the file."""
        self._database.execute("UPDATE masked_sums SET sha256 = ''")

    def forget(self) -> None:
        """Delete the sum's row, in the transaction that commits its version. `clean` removes the file."""
        self._database.execute("DELETE FROM masked_sums")

    def clean(self) -> None:
        """Remove a file that no row names."""
        self._path.with_suffix(".tmp").unlink(missing_ok=True)
        if not self.has_content():
            self._path.unlink(missing_ok=True)


def _to_description(masked: MaskedSum) -> Mapping[str, Any]:
    """Return everything about a masked sum except its content, in a form that can be stored as JSON."""
    commit = masked.commit
    roster = masked.roster
    reports = [masked.reports[task] for task in commit.tasks]
    return {
        "number": commit.number,
        "attempts": commit.attempts,
        "startedAt": commit.started_at,
        "participants": commit.participants,
        "contributors": commit.contributors,
        "lost": commit.lost,
        "tasks": [str(task) for task in commit.tasks],
        "roster": {
            "session": roster.session,
            "members": [_hex_keys(member) for member in roster.members],
            "minContributors": roster.min_contributors,
            "tasks": [str(task) for task in masked.tasks],
        },
        "shared": sorted(masked.shared),
        "metricExamples": {task.learner: dict(masked.reports[task].metric_examples) for task in commit.tasks},
        "attestations": {task.learner: masked.reports[task].attestation.hex() for task in commit.tasks},
        "stepSizes": {task.learner: masked.reports[task].step_size for task in commit.tasks},
        "reports": [[report.examples, report.batches, report.seconds, dict(report.metrics)] for report in reports],
        "largestExamples": masked.largest_examples,
        "shifts": masked.shifts,
        "plannedExamples": masked.planned_examples,
        "clippingRange": masked.clipping_range,
    }


def _hex_keys(member: Announcement) -> list[str]:
    """Return the fields of a member's announcement in hexadecimal, without those that are empty."""
    return [key.hex() for key in astuple(member) if key]


def _from_description(found: Mapping[str, Any]) -> MaskedSum:
    """Rebuild a MaskedSum from the result of `_to_description`. Earlier releases did not store all of its keys."""
    roster = found["roster"]
    tasks = tuple(map(TaskId.parse, found["tasks"]))
    metric_examples = found.get("metricExamples", {})
    attestations = found.get("attestations", {})
    step_sizes = found.get("stepSizes", {})

    return MaskedSum(
        commit=CommitRound(
            number=found["number"],
            attempts=found["attempts"],
            started_at=found["startedAt"],
            participants=tuple(found["participants"]),
            contributors=tuple(found["contributors"]),
            lost=tuple(found["lost"]),
            tasks=tasks,
        ),
        roster=Roster(
            roster["session"],
            tuple(Announcement(*map(bytes.fromhex, keys)) for keys in roster["members"]),
            roster["minContributors"],
        ),
        tasks=tuple(map(TaskId.parse, roster["tasks"])),
        shared=frozenset(found["shared"]),
        reports={
            task: TrainingReport(
                *values,
                metric_examples=metric_examples.get(task.learner, {}),
                attestation=bytes.fromhex(attestations.get(task.learner, "")),
                step_size=step_sizes.get(task.learner, 0.0),
            )
            for task, values in zip(tasks, found["reports"], strict=True)
        },
        largest_examples=found["largestExamples"],
        shifts=tuple(found.get("shifts", ())),
        planned_examples=found.get("plannedExamples", 0),
        clipping_range=found.get("clippingRange", 0.0),
    )
