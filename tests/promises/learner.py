"""The site's code. It reports as much as it can, and writes what it really did to a journal, for the oracle."""

import json
from pathlib import Path

import numpy as np

from metisfl.extensions import Analysis
from metisfl_learner import Capability, Evaluation, Learner, Reusable, TrainingResult
from metisfl_learner.pooling import PooledMetrics
from tests.promises import data

MAX_STEPS = 400


def note(journal, kind, **fields):
    with Path(journal).open("ab", buffering=0) as file:
        file.write(json.dumps({"kind": kind, **fields}).encode() + b"\n")


def model(task=0):
    """`task`: the number of the task that gets this version."""
    return {"w": np.zeros(data.ROWS + data.SPARE), "task": np.array([task], np.int64)}


class Total(Analysis):
    """The site's part of an analysis: the number of values in a column, and their sum."""

    first = step = None

    def used(self, rows):
        return rows.complete(*self.columns)

    def contribute(self, rows, question):
        values = rows[self.columns[0]][self.used(rows)]
        note("journal.jsonl", "read", columns=[data.column_of(value) for value in values[:1]])
        return {"rows": len(values), "sum": values.sum()}


class Hospital(Learner):
    supports = (Capability.PRIVATE_TRAINING, Capability.PROXIMAL_TERM, Capability.CONTROL_VARIATES)
    not_trainable = ("task",)
    _takes_gradient_steps = True

    def __init__(self, context):
        super().__init__(context)
        # A task can end after the test has restored the working directory.
        self._journal = Path(context.parameters["journal"]).resolve()
        self._note("created", parameters=dict(context.parameters))
        if not isinstance(self, Reusable):
            self._load()

    def _load(self):
        context = self.context
        if context.tables.declaration:
            table = context.table(context.parameters["data"], held_out=data.HELD_OUT)
            cells = table.frame.apply(lambda column: column.astype(float) if column.dtype == "category" else column)
            self._note("read", columns=[data.column_of(value) for value in cells.max().dropna()])
            self._train, self._test = table.train.y.astype(int), table.test.y.astype(int)
        else:
            rows = np.arange(data.ROWS)[context.partition.index :: context.partition.count]
            self._test, self._train = np.split(rows, [int(data.HELD_OUT * len(rows))])
            self._test, self._train = (data.ROWS - 1 - each for each in (self._test, self._train))
        self.train_examples, self.test_examples = len(self._train), len(self._test)
        context.set_persons(data.person_of(self._train), data.person_of(self._test))

    def initial_weights(self):
        return model()

    def train(self, weights, task):
        if task.batch_count(len(self._train)) > MAX_STEPS:
            raise ValueError(f"no time for {data.PLANTED_CELL}")
        update, steps, privacy = np.zeros_like(weights["w"]), [], task.privacy
        for batch in task.batches(len(self._train)):
            rows = self._train[batch]
            gradients = np.zeros((len(rows), len(update)))
            gradients[np.arange(len(rows)), rows] = np.where(rows == data.PLANTED_ROW, data.PLANTED_GRADIENT, 1)
            if privacy is not None and privacy.is_shared:
                privacy.submit({"w": privacy.clipped_sum(gradients)})
            else:
                update += gradients.mean(axis=0) if privacy is None else privacy.noisy_mean(gradients)
            steps.append(rows.tolist())
        claimed = privacy and {
            "rate": privacy.sampling_rate,
            "noise": privacy.noise_multiplier,
            "clip": privacy.clip_norm,
            "persons": privacy.persons is not None,
        }
        done = {"rows": self._train.tolist(), "steps": steps, "update": update.tolist(), "privacy": claimed}
        done["hasTerms"] = [bool(task.proximal_mu), task.correction is not None]
        self._note("trained", task=task.seed, values=list(task.values), gradientStep=task.gradient_step, **done)
        self.context.warn("OddRow", "a row is odd", private=data.PLANTED_CELL)
        trained = {"w": weights["w"] + update, "task": weights["task"]}
        values = {name: self._train.sum() for name in task.values.get("wanted", "").split()}
        return TrainingResult(trained, len(self._train), **self._metrics(self._train), values=values)

    def evaluate(self, weights):
        self._note(
            "evaluated", task=int(weights["task"][0]), rows=self._test.tolist(), values=list(self.context.values)
        )
        pooled = PooledMetrics(["rmse", "calibration", "c_index"])
        pooled.add_probabilities(data.has_event(self._test), self._test / data.ROWS)
        pooled.add_survival(np.column_stack([self._test, data.has_event(self._test)]), -self._test)
        pooled.add_values(self._test, np.zeros(len(self._test)))
        decided = PooledMetrics(["predictions"])
        decided.add_decisions(self._test % 2, np.zeros(len(self._test)))
        sums = pooled.sums  # A copy would lack the single predictions, from which intervals are computed.
        sums.update(decided.sums)
        return Evaluation(len(self._test), **self._metrics(self._test), sums=sums)

    def _metrics(self, rows):
        metrics = {
            "loss": rows.mean(),
            "largest": float(rows.max()),
            "subgroup": rows[: data.SUBGROUP].mean(),
            "odd": np.nan,
        }
        return {"metrics": metrics, "metric_examples": {"subgroup": len(rows[: data.SUBGROUP])}}

    def _note(self, kind, **fields):
        note(self._journal, kind, learner=self.context.learner_id, **fields)


class ReusableHospital(Hospital, Reusable):
    def load_client(self):
        self._load()
