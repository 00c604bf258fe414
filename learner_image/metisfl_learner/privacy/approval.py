"""Checks that a federation keeps to the terms that the site's steward has approved (docs/operations/offers.md).

A Federation can be edited after its approval, and a controller can send anything.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from metisfl.federation.terms import differential_privacy_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.derived import recipe_of
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.studies import analyses_json
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.terms import Terms


@dataclass(frozen=True)
class Approval:
    """Compares terms and tasks with what the site's steward has approved. Its methods raise PolicyError."""

    approved: StudyTerms
    own_parameters: Mapping[str, str]

    def check_terms(self, terms: Terms) -> None:
        """Raise PolicyError if the terms of a Join differ from the approved ones."""
        approved = self.approved
        _require(terms.federation_uid == approved.federation_uid, "this federation, whose UID differs")
        _require(terms.evaluator == approved.evaluator, "this role")

        # A parameter that is removed can change as much as one that is added.
        parameter_names = {*terms.parameters, *approved.parameters} - set(self.own_parameters)
        for name in sorted(parameter_names):
            _require(terms.parameters.get(name) == approved.parameters.get(name), f"this value of parameter {name!r}")

        recipe = recipe_of(terms.table_spec) if terms.table else None
        _require((recipe and recipe.table) == approved.table, "this table")
        _require(recipe == approved.recipe, "these criteria and derived columns")
        _require(terms.analyses == analyses_json(approved.analyses), "these analyses")
        if terms.evaluator:
            return

        unencrypted_scheme = Scheme.MASKS if terms.secure_aggregation else Scheme.CLEAR
        scheme = terms.encryption.scheme if terms.encryption else unencrypted_scheme
        _require(scheme == approved.scheme, "this protection of updates")

        protection = terms.secure_aggregation or terms.encryption
        min_contributors = protection.min_contributors if protection else 0
        _require(min_contributors >= approved.min_contributors, "fewer contributors to a sum")
        _require(terms.masks_metrics == bool(approved.masked_metrics), "this protection of metrics")

        approved_privacy = differential_privacy_of(approved.differential_privacy)
        _require(terms.differential_privacy == approved_privacy, "these settings of differential privacy")

    def check_statistics(self) -> None:
        _require(self.approved.has_statistics, "statistics")

    def check_initial_model(self) -> None:
        _require(self.approved.trains and self.approved.initial_model_from_learner, "sending the initial model")

    def check_training(self, task: pb.Task, done: int) -> None:
        """Check the settings of a training. `done` is the number of trainings that this study has begun."""
        approved = self.approved
        asked = task.training
        training = approved.training
        _require(done < approved.most_trainings, f"more than {approved.most_trainings} trainings")
        if approved.protocol is not ProtocolType.ASYNCHRONOUS:
            _require(task.round <= approved.rounds, f"more than {approved.rounds} rounds")
        _require(asked.batch_size >= training.batch_size, f"batches of fewer than {training.batch_size} examples")
        if approved.protocol is not ProtocolType.SEMI_SYNCHRONOUS:
            has_same_steps = asked.steps == (training.steps or 0)
            # The epochs only matter if no steps are set.
            has_same_epochs = bool(asked.steps) or asked.epochs == training.epochs_or_default
            _require(has_same_steps and has_same_epochs, "this number of epochs or steps")
        _require(approved.local_baseline or not task.local_baseline, "a local baseline")

    def check_evaluation(self, done: int) -> None:
        _require(done < self.approved.most_evaluations, f"more than {self.approved.most_evaluations} evaluations")


def _require(holds: bool, what: str) -> None:
    if not holds:
        raise PolicyError("approval", f"the site has not approved {what}; offer the study again")
