"""Reads what a run has left: the journal, the history, the model files and summary.json."""

import json
import sqlite3
from contextlib import closing
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path
from typing import Any

import numpy as np
from safetensors.numpy import load_file

from tests.combinations import model
from tests.combinations.journal import Entry, Journal
from tests.combinations.plan import DECRYPTED, EVALUATOR, Plan, member_of
from tests.support import formulas


@dataclass(frozen=True)
class Contribution:
    """A member's update in a version. `trainings`: its own, or those of the learners of its group."""

    member: str
    base: int
    examples: int
    continued: bool
    trainings: list[Entry]
    task: str


class Record:
    def __init__(self, plan: Plan, folder: Path) -> None:
        self.plan, self.journal, self._output = plan, Journal(folder), folder / "out"
        self.summary = json.loads((self._output / "summary.json").read_text())
        self.result = load_file(self._output / "model.safetensors")
        self.published = load_file(final) if (final := self._output / "final.safetensors").exists() else self.result
        self.best = load_file(best) if (best := self._output / "best.safetensors").exists() else None
        self.trainings = self.journal.read("trained")
        self.uploads = self.journal.read("upload")
        self.scales = formulas.recorded_scales(self._output / "history.sqlite")
        models = folder / DECRYPTED if plan.encrypted else self._output / "models"
        self.versions = {
            version: model.flat(load_file(models / file))
            for version, file in self.query("SELECT version, file FROM versions ORDER BY version")
        }
        self.contributions: dict[int, list[Contribution]] = {version: [] for version in self.versions if version}
        """For each version, in the order of their uploads."""
        counted = dict(self.query("SELECT id, version FROM tasks WHERE version > 0"))
        for upload in {upload.task: upload for upload in self.uploads if upload.task in counted}.values():
            self.contributions[counted.pop(upload.task)].append(self._contribution(upload))
        assert not counted, f"tasks count that nobody has uploaded: {counted}"

    def query(self, sql: str) -> list[Any]:
        with closing(sqlite3.connect(self._output / "history.sqlite")) as history:
            return history.execute(sql).fetchall()

    def received(self, version: int) -> np.ndarray:
        """A version as learners must receive it for their training."""
        codec, dtype = self.plan.row["codec"], self.plan.row["dtype"]
        if codec == "Int4":
            return formulas.held_models(self.versions, dtype, [self._resumed_at])[version]
        return formulas.rounded(formulas.encoded(self.versions[version], codec, dtype), dtype)

    def evaluated(self, version: int, learner: str) -> list[np.ndarray]:
        """What a learner may have evaluated of a version. That depends on whether it trains in the task."""
        holds = self.plan.row["codec"] == "Int4"
        if self.plan.is_study and not holds:
            return [self.received(version)]
        if learner == EVALUATOR or version == self.plan.rounds:
            return [self.versions[version]]
        models = [self.received(version)]
        if not holds:
            if version == self._resumed_at:  # It may have been the final version before the run was continued.
                models.append(self.versions[version])
        elif version == self._resumed_at:
            models.append(formulas.held_models(self.versions, self.plan.row["dtype"], [])[version])
        elif self.plan.asynchronous:
            models.append(self.versions[version])
        return models

    @property
    def _resumed_at(self) -> int:
        return (self.first_continued or 1) - 1

    @property
    def first_continued(self) -> int | None:
        """The first version after the interruption."""
        return next((version for version, parts in self.contributions.items() if parts[0].continued), None)

    @property
    def first_restored(self) -> int | None:
        return self.first_continued if self.plan.row["interruption"] == "restore" else None

    def keeps_state(self, learner: str) -> bool:
        """Whether it has the same state directory after the interruption."""
        return self.plan.row["interruption"] != "restore" or self.plan.is_external(member_of(learner))

    def lost_in_interruption(self) -> list[Contribution]:
        """Updates of members that were accepted before the interruption, and are in no version."""
        uploads = {upload.task: upload for upload in self.uploads if upload.learner in self.plan.members}
        lost = uploads.keys() - {task for (task,) in self.query("SELECT id FROM tasks")}
        accepted = self.journal.read("accepted", continued=False)
        return [self._contribution(uploads[entry.task]) for entry in accepted if entry.task in lost]

    def _contribution(self, upload: Entry) -> Contribution:
        base = int(upload.task.split("/")[3])
        latest = {
            training.learner: training
            for training in self.trainings
            if (member_of(training.learner), training.round) == (upload.learner, base + 1)
            and training.continued <= upload.continued
        }
        for size in range(len(latest), 0, -1):
            for learners in combinations(latest, size):
                if sum(model.train_examples(self.plan, learner) for learner in learners) == upload.examples:
                    trainings = [latest[learner] for learner in learners]
                    return Contribution(upload.learner, base, upload.examples, upload.continued, trainings, upload.task)
        raise AssertionError(f"{upload.task} has {upload.examples} examples, but was trained by {list(latest)}")


def assert_close(found: Any, expected: Any, tolerance: float, what: str) -> None:
    error = np.abs(np.subtract(found, expected)).max()
    assert error <= tolerance, f"{what} is wrong by {error:.3g}; rounding explains {tolerance:.3g}"
