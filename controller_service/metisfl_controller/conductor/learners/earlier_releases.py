"""Warns of a learner whose release can take part, but does not train as the spec says."""

from __future__ import annotations

from collections.abc import Collection

from metisfl.api.warnings import WarningReason
from metisfl.spec import FederationSpec
from metisfl.wire.capabilities import CORRECTED_WEIGHTS, TRAINING_SEED
from metisfl_controller.state.warnings import WarningList


def warn_of_release(learner: str, capabilities: Collection[int], spec: FederationSpec, warnings: WarningList) -> None:
    """Warn of each setting that a training learner cannot apply. `capabilities` are those that it has announced in
    Join."""
    if spec.aggregation.properties.control_variates and CORRECTED_WEIGHTS.number not in capabilities:
        warnings.add(
            WarningReason.CORRECTION_IN_GRADIENTS,
            "this learner's release adds Scaffold's correction to its gradients, which ruins the model with momentum "
            "or Adam; unless it trains with plain SGD, upgrade it to the controller's release",
            learner=learner,
        )
    if spec.training.seed is not None and TRAINING_SEED.number not in capabilities:
        warnings.add(
            WarningReason.SEED_NOT_APPLIED,
            "this learner's release does not apply training.seed to its initial weights or to a training loop of its "
            "own; for a run that can be repeated, upgrade it to the controller's release",
            learner=learner,
        )
