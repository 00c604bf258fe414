"""The suite's learner. It records the inputs and results of each training, and the bytes of each upload.

It runs in the folder of its row, which has the file `row` and the journal.
"""

import os
from pathlib import Path
from typing import Any

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.variables import LearnerVariable
from metisfl_learner import Capability, Evaluation, Learner, LearnerContext, Reusable, TrainingResult, TrainingTask
from metisfl_learner.adapters.kept_arrays import KeptArrays
from metisfl_learner.connection import transfers
from metisfl_learner.learner import Weights
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.session.task_tracker import TaskTracker
from tests.combinations import model
from tests.combinations.factors import parse
from tests.combinations.journal import Journal, learner_name
from tests.combinations.plan import Plan
from tests.combinations.schedule import Schedule


class CombinationLearner(Learner):
    supports = tuple(Capability)

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self._plan = Plan(parse(Path("row").read_text()))
        self._journal = Journal(Path.cwd())
        if not isinstance(self, Reusable):
            self._load()

    def _load(self) -> None:
        context, plan = self.context, self._plan
        self._name = learner_name(context.state_dir)
        if plan.has("table"):
            self._read_table()
        self._is_baseline = context.state_dir.name == "local-baseline"
        self._frozen = model.frozen(plan, from_file=False)
        self._personal = KeptArrays(context, "personal-tensors", essential=True)
        self.ties = {"head": "weight"} if plan.has("tied") else {}
        self.train_examples = 0 if context.evaluator else model.train_examples(plan, self._name)
        self.test_examples = model.held_out_examples(plan, self._name)
        if plan.row["noise"] == "persons" and not context.evaluator:
            self._repeat_rows(3)
        self._schedule = Schedule(plan, self._journal)
        self._schedule.after_joining(self._name)

    def _repeat_rows(self, times: int) -> None:
        ids = [f"{self._name} {number}" for number in range(self.train_examples + self.test_examples)]
        self.context.set_persons(ids[: self.train_examples] * times, ids[self.train_examples :] * times)
        self.train_examples, self.test_examples = times * self.train_examples, times * self.test_examples

    def _read_table(self) -> None:
        import pandas  # only here, as it takes a second

        frame = pandas.DataFrame({"n": model.column(self._name)})
        if self._plan.row["table"] == "derived":
            frame = pandas.DataFrame({"half": [*(frame["n"] / 2), *range(-20, 0)]})
        if self._plan.row["table"] == "persons":
            table = self.context.table(
                frame.assign(id=[f"{self._name} {row // 2}" for row in frame.index]), fold=(1, 3)
            )
        else:
            table = self.context.table(frame, held_out=0)
        scaled, held_out = (side.x[:, 0].astype(np.float64) for side in (table.train, table.test))
        self._journal.write("table", self._name, scaled=scaled, held_out=held_out)

    def initial_weights(self) -> Weights:
        return model.initial(self._plan, from_file=False)

    def frozen_weights(self) -> Weights:
        return self._frozen

    def load_frozen_weights(self, weights: Weights) -> None:
        self._frozen = {name: np.array(array) for name, array in weights.items()}

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        if task.privacy is not None:
            self._journal.write("charged", self._name, steps=task.privacy.steps)
        if not self._is_baseline:
            self._schedule.before_training(self._name, task)
        received, batches = self._read(weights), model.batches(self._plan, self._name)
        if task.privacy is not None:
            # The noise is left out of the update, in which the oracle must recognise constant values.
            samples = task.batches(self.train_examples)
            draw = task.privacy.clipped_sum if task.privacy.is_shared else task.privacy.noisy_mean
            batches = len([draw(np.zeros((len(rows), model.SIZE))) for rows in samples])
        correction = model.flat(task.correction) if task.correction else 0.0
        values = model.trained(self._name, task.round, received) - batches * task.learning_rate * correction
        trained = model.tensors(self._plan, values)
        self._journal.write(
            "baseline" if self._is_baseline else "trained",
            self._name,
            round=task.round,
            seed=task.seed,
            batches=batches,
            learning_rate=task.learning_rate,
            received=received,
            correction=correction,
            personal=self._train_personal(task) if self._plan.has("personal") else None,
            trained=model.flat(trained),
        )
        metrics = model.metrics(self._plan, self._name, received, "train_")
        if task.privacy is not None and task.privacy.is_shared:
            weight, bias = np.split((received - model.flat(trained)) * self.train_examples / task.learning_rate, 2)
            penalty = {"weight": weight.reshape(8, 8), "bias": bias}  # No clipped sum has these values.
            task.privacy.submit({name: np.zeros_like(each) for name, each in penalty.items()}, penalty)
            trained = weights
        return TrainingResult(trained, self.train_examples, batches, metrics)

    def evaluate(self, weights: Weights) -> Evaluation:
        names = ["f1", "r2", *(() if self._plan.hides_small_counts else ("calibration", "c_index"))]
        values, pooled = model.flat(weights), PooledMetrics(names if self._plan.has("pooled") else [])
        # With private metrics, a learner tries its own model at the start, before it has the federation's tensors.
        if not (self._plan.is_study and np.array_equal(values, model.flat(self.initial_weights()))):
            self._read(weights)
        if self._plan.is_study:
            pooled = PooledMetrics(["predictions"])
            pooled.add_decisions(*model.decisions(self._plan, self._name, values))
        elif pooled.names:
            times = self.test_examples // model.held_out_examples(self._plan, self._name)
            targets, predicted = (np.tile(each, times) for each in model.predictions(self._plan, self._name, values))
            pooled.add_values(targets, predicted)
            pooled.add_decisions(targets > 0, predicted > 0)
            pooled.add_logits(predicted > 0, targets)
            pooled.add_survival(*model.survival(targets, predicted))
        return Evaluation(self.test_examples, model.metrics(self._plan, self._name, values), sums=pooled.sums)

    def _read(self, weights: Weights) -> np.ndarray:
        """The trainable values. Records if the frozen or tied tensors, or the dtypes, are not the federation's."""
        values = model.flat(weights)
        if wrong := model.differing({**weights, **self._frozen}, model.complete(self._plan, values)):
            self._journal.write("wrong-tensors", self._name, names=wrong)
        return values

    def _train_personal(self, task: TrainingTask) -> np.ndarray:
        """The personal tensor counts the trainings of each round. Returns it as it was before this one."""
        (before,) = self._personal.load([np.zeros(self._plan.rounds + 2)])
        self._personal.save([before + (np.arange(before.size) == task.round)])
        return before


class ReusableLearner(CombinationLearner, Reusable):
    def load_client(self) -> None:
        self._load()


def record_uploads() -> None:
    """Record every update that this process and its forks send, also as aggregators."""
    send = transfers.send

    async def recording(call: Any, first: pb.UploadRequest, content: Any, *more: Any) -> pb.Receipt:
        header = first.header
        if "/train/" not in header.task_id:
            return await send(call, first, content, *more)
        journal, name = Journal(Path.cwd()), learner_name(Path(os.environ[LearnerVariable.STATE_DIR]))
        payload = bytes(content.buffers[0]).hex()
        journal.write("upload", name, task=header.task_id, examples=header.report.examples, payload=payload)
        receipt = await send(call, first, content, *more)
        if receipt.outcome == pb.OUTCOME_ACCEPTED:
            journal.write("accepted", name, task=header.task_id)
        return receipt

    transfers.send = recording


def record_holds() -> None:
    """Record for each message of a controller whether it tells this process, or a fork, to wait for slower learners."""
    receive = TaskTracker.receive

    def recording(tracker: TaskTracker, task: pb.Task) -> Any:
        name = learner_name(Path(os.environ[LearnerVariable.STATE_DIR]))
        Journal(Path.cwd()).write("told", name, is_held=task.reason.startswith("waiting for slower learners"))
        return receive(tracker, task)

    TaskTracker.receive = recording
