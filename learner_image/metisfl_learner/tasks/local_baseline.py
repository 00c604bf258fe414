"""A model that is trained on this learner's data only, to compare it with the federation's model
(`spec.evaluation.localBaseline`)."""

from collections.abc import Callable
from dataclasses import replace

from metisfl.faults import Warn
from metisfl.metrics.validation import Outcomes
from metisfl.proto.v1 import model_pb2
from metisfl.wire.layout import Buffer
from metisfl_learner.learner import Evaluation, Learner, TaskCancelled, TrainingTask, Weights
from metisfl_learner.pooling import outcomes_of
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.state.array_stores import ArrayStore
from metisfl_learner.state.own_state import OwnState
from metisfl_learner.user_code import checks
from metisfl_learner.user_code.loading import explain

type Pack = Callable[[str, Weights], Buffer]
"""Converts the weights that a method with this name returned to a flat buffer. Raises LearnerError."""

type Unpack = Callable[[Buffer], Weights]


class LocalBaseline:
    """The model that only sees this learner's data. It is trained in every round in which the learner trains, for the
    same number of epochs or steps.

    It uses a second instance of the learner's class, because an instance may keep state between tasks. Exceptions of
    that instance cause a warning. They affect the comparison in this round, but not the update.
    """

    def __init__(
        self, create: Callable[[], tuple[Learner, OwnState]], pack: Pack, unpack: Unpack, store: ArrayStore, warn: Warn
    ) -> None:
        self._create = create
        self._pack = pack
        self._unpack = unpack
        self._store = store
        self._warn = warn
        self._created: tuple[Learner, OwnState] | None = None
        self.outcomes: Outcomes | None = None
        """The single predictions of the last evaluation, if it has had any."""

    def train(self, received: Buffer, version: int, task: TrainingTask, check: Callable[[], object]) -> None:
        """Train for one round. Training starts from `received` if that is version 0, and for learners that join later
        from the initial weights of their class. Raises TaskCancelled, and the PolicyError with which `check` refuses
        the trained model."""
        try:
            learner, own_state = self._instance()
            own_state.restore()
            model = self._store.load(None)
            if model is None:
                model = received if version == 0 else self._pack("initial_weights()", learner.initial_weights())
            plain_task = replace(task, proximal_mu=0.0, correction=None, gradient_step=False)
            trained = self._pack("train()", learner.train(self._unpack(model), plain_task).weights)
            check()
            own_state.save()
            self._store.save(trained)
        except TaskCancelled, PolicyError:
            raise
        except BaseException as error:  # noqa: BLE001 - users' code may raise anything
            message = f"the local baseline was not trained in round {task.round}"
            self._warn("LocalBaselineFailed", message, private=explain(error))

    def evaluate(self) -> list[model_pb2.Metric]:
        """Return the baseline's metrics on the learner's held-out examples; empty before it has been trained."""
        self.outcomes = None
        model = self._store.load(None)
        if model is None:
            return []
        try:
            learner, own_state = self._instance()
            own_state.restore()
            result = learner.evaluate(self._unpack(model))
            checks.require_type("evaluate()", result, Evaluation)
            message = checks.evaluation(result, "", 0)
            self.outcomes = outcomes_of(result.sums)
            metrics, _ = checks.metrics("evaluate()", checks.own_metrics(message))
            for metric in metrics:
                # The site's policy judges each metric by the examples behind it.
                metric.examples = result.metric_examples.get(metric.name, message.examples)
            return metrics
        except TaskCancelled:
            raise
        except BaseException as error:  # noqa: BLE001 - users' code may raise anything
            self._warn("LocalBaselineFailed", "the local baseline was not evaluated", private=explain(error))
            return []

    def _instance(self) -> tuple[Learner, OwnState]:
        if self._created is None:
            self._created = self._create()
        return self._created
