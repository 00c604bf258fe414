"""When `training.gradientSteps` applies, and the rate of each step. Pure.

A setting that does not fit the steps is not refused, because `metisfl new` writes the field, and users add such
settings later. The learners then train locally in all rounds. A site that cannot take the steps is refused instead: all
learners of a round must do the same, and one site must not decide that everybody gets a worse model.
"""

from metisfl.schemes import Scheme
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.federation import FederationSpec
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.selection import SelectionType
from metisfl.spec.server_optimizer import ServerOptimizerType
from metisfl.spec.training import GradientStepsSpec
from metisfl.spec.transport import CodecName

POLICY_REMEDY = "set gradientSteps: true in the site's policy"
CLASS_REMEDY = "use a TorchLearner without its own train(), personal tensors or 16-bit parameters"

LOCAL_TRAINING_KEPT = "the learners train locally instead of taking training.gradientSteps"
"""The start of a warning. In a summary of release 0.10.0, these words are the only sign that the run took no steps."""

LEAST_STEPS = 20
"""No plateau ends a run before so many steps. The first ones can raise the loss, while the optimiser knows little."""

_WARM_UP_STEPS = 3
_FALLING_SHARE = 1 / 3
_LAST_RATE_FACTOR = 0.1


def only_averages(aggregation: AggregationSpec) -> bool:
    """Return whether the rule's result is the weighted mean of the updates, and so of the learners' gradients."""
    return (
        aggregation.rule is AggregationRule.FED_AVG
        and aggregation.server_optimizer.type is ServerOptimizerType.NONE
        and aggregation.clip_norm is None
    )


def excluding_setting(spec: FederationSpec) -> str | None:
    """Return a setting that rules out gradient steps, or None if there is none."""
    rounds = spec.protocol.synchronous_or_default
    settings = {
        "a rule other than FedAvg, a server optimiser or aggregation.clipNorm": not only_averages(spec.aggregation),
        "training.steps": spec.training.steps,
        "training.proximalMu": float(spec.training.proximal_mu),
        f"protocol {spec.protocol.type}": spec.protocol.type is not ProtocolType.SYNCHRONOUS,
        "overlap or late updates": rounds.overlap or spec.protocol.outlives_versions,
        f"selection {spec.selection.type}": spec.selection.type is not SelectionType.ALL,
        f"codec {spec.transport.codec}": spec.transport.codec is not CodecName.FLOAT32,
        "CKKS or a swarm": spec.scheme not in (Scheme.CLEAR, Scheme.MASKS),
        "differential privacy": spec.differential_privacy,
        "aggregators": spec.parent or any(group.aggregator for group in spec.learner_groups),
    }
    return next((name for name, is_set in settings.items() if is_set), None)


def steps_of(spec: FederationSpec) -> GradientStepsSpec | None:
    """Return `training.gradientSteps`, unless another setting rules them out."""
    steps = spec.training.gradient_steps
    return steps if steps and not excluding_setting(spec) else None


def planned_steps(spec: FederationSpec) -> GradientStepsSpec | None:
    """Return `training.gradientSteps` if the run is going to take a step, so that its learners must be able to."""
    steps = steps_of(spec)
    if steps is None or not spec.kind.facts.has_rounds:
        return None
    return steps if spec.termination.max_rounds > steps.local_rounds else None


def exclusion_note(spec: FederationSpec) -> str | None:
    """Return the sentence that says which setting rules out the spec's gradient steps; None if none does."""
    if spec.training.gradient_steps and (setting := excluding_setting(spec)):
        return f"all rounds train locally, because gradientSteps cannot be combined with {setting}"
    return None


def steps_refusal(who: str, remedy: str) -> str:
    """Return the message for a learner that cannot take the steps. `remedy` says how it could."""
    return (
        f"{who} cannot take the study's gradient steps: {remedy}. Or start the study without training.gradientSteps, "
        "which can give a worse model if the sites differ"
    )


def scheduled_rate(steps: GradientStepsSpec, round: int, max_rounds: int) -> float:
    """Return the learning rate of a round after the local ones.

    It rises during the first steps, while the optimiser knows little, and falls during the last third, which averages
    out the gradients' noise.
    """
    step = round - steps.local_rounds
    last_round = min(max_rounds, steps.last_round or max_rounds)
    share_left = (last_round - round + 1) / max(step, last_round - steps.local_rounds)
    falling = _LAST_RATE_FACTOR + (1 - _LAST_RATE_FACTOR) * max(0, share_left) / _FALLING_SHARE
    return float(steps.learning_rate) * min(1, step / _WARM_UP_STEPS) * min(1, falling)
