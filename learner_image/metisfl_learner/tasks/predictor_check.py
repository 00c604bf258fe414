"""Compares a learner's predictor with its own evaluation, in `metisfl check` and in local runs.

`create_predictor` builds the model a second time, so it can miss what the constructor or the loss does. The comparison
needs trained weights: a model whose last layer begins at zero gives the same outputs for any inputs.
"""

import math
from collections.abc import Mapping

import numpy as np

from metisfl.faults import Fault
from metisfl.wire.input_names import CLASSES
from metisfl_learner.checks.predictions import TRANSFORMED_INPUTS, Comparison, HeldOutRows
from metisfl_learner.context.parameters import unobserved
from metisfl_learner.exits import FaultError
from metisfl_learner.learner import Learner, LearnerContext, Weights
from metisfl_learner.prediction import Predictor, TrainedModel
from metisfl_learner.user_code.checks import Description, LearnerError
from metisfl_learner.user_code.loading import explain

_ROWS_IN_BATCH = 8192
_METRIC_TOLERANCE = 0.01
_NOT_REPRODUCED = "`metisfl predict` will not reproduce the metrics with create_predictor()"


def has_predictor(learner_class: type[Learner]) -> bool:
    """Return whether the user's code defines the class method `create_predictor`."""
    owner = next(base for base in learner_class.__mro__ if "create_predictor" in vars(base))
    is_class_method = isinstance(vars(owner)["create_predictor"], classmethod | staticmethod)
    return is_class_method and not owner.__module__.startswith("metisfl_learner.")


class PredictorCheck:
    """One comparison. Create it before the learner, so that it sees the table before the constructor can change it."""

    def __init__(self, context: LearnerContext) -> None:
        self.is_pending = True
        self._context = context
        self._rows = HeldOutRows()
        context.tables.on_prepared = self._rows.note

    def run(
        self, learner: Learner, description: Description, weights: Weights, metrics: Mapping[str, float]
    ) -> Comparison:
        """Compare, and raise LearnerError for a difference. The learner must have just evaluated `weights`, with these
        `metrics`."""
        self.is_pending = False
        try:
            personal = learner.personal_weights() if learner.has_personal_weights else {}
            copies = {name: array.copy() for name, array in weights.items()}
            preparation = self._rows.preparation
            trained = TrainedModel(
                weights={**learner.frozen_weights(), **copies, **personal},
                parameters=unobserved(self._context.parameters),
                classes=preparation.classes if preparation else list(description.input_names.names(CLASSES)),
                preparation=preparation,
            )
            comparison = self._compare(learner, type(learner).create_predictor(trained), trained, metrics)
        except Exception as error:  # noqa: BLE001 - training does not need the predictor
            problem = f"it raised {explain(error)}"
            self._context.warn("CodeDiffers", f"{_NOT_REPRODUCED}: {problem}")
            return Comparison(problem=problem)
        if comparison.problem:
            try:
                self._context.stop_unless_accepted(Fault.PREDICTOR_DIFFERS, f"{_NOT_REPRODUCED}: {comparison.problem}")
            except FaultError as error:
                raise LearnerError(str(error)) from error
        return comparison

    def _compare(
        self, learner: Learner, predictor: Predictor, trained: TrainedModel, metrics: Mapping[str, float]
    ) -> Comparison:
        if learner.framework == "torch":
            from metisfl_learner.adapters.torch.predictor_check import compare_outputs

            comparison: Comparison | None = compare_outputs(learner, predictor, trained, self._rows)
            if comparison is not None:
                return comparison

        # Other learners only show their metrics, which are those of all held-out rows.
        x, y = self._rows.x, self._rows.y
        has_same_rows = predictor.read is None and len(y) == learner.test_examples > 0
        if not has_same_rows or y.ndim != 1 or list(predictor.classes or trained.classes) != list(trained.classes):
            return Comparison()
        batches = [x[start : start + _ROWS_IN_BATCH] for start in range(0, len(x), _ROWS_IN_BATCH)]
        outputs = np.concatenate([np.asarray(predictor.predict(batch), np.float64) for batch in batches])
        if trained.classes and "accuracy" in metrics:
            name = "accuracy"
            agrees = abs(np.mean(outputs.argmax(axis=1) == y) - metrics[name]) <= _METRIC_TOLERANCE + 1 / len(y)
        elif not trained.classes and "rmse" in metrics:
            name = "rmse"
            agrees = math.isclose(np.mean((outputs.ravel() - y) ** 2) ** 0.5, metrics[name], rel_tol=_METRIC_TOLERANCE)
        else:
            return Comparison()
        problem = "" if agrees else f"it has another {name} on the held-out rows. {TRANSFORMED_INPUTS}"
        return Comparison(f"the {name} of {len(y)} held-out rows", problem)
