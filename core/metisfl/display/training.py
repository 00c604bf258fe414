"""The line with which a run says how its learners are going to train."""

import re

from metisfl.spec import FederationSpec
from metisfl.spec.fields import SIGNED_DECIMAL_PATTERN
from metisfl.spec.gradient_steps import exclusion_note, steps_of
from metisfl.spec.protocol import ProtocolType
from metisfl.text import listed, plural
from metisfl.training_names import field_named

_MOST_PARAMETERS = 12


def training_line(spec: FederationSpec) -> str:
    """Return a line such as `training: 2 epochs per round, batch size 16, learning rate 0.1; parameters: width=64`.

    The line is empty if the federation does not train.
    """
    if not spec.kind.facts.has_rounds or spec.evaluates_only:
        return ""
    parts = [local_training(spec)]
    if steps := steps_of(spec):
        until = f" to {steps.last_round}" if steps.last_round else ""
        parts.append(f"from round {steps.local_rounds + 1}{until}, one gradient step per round instead")
    elif note := exclusion_note(spec):
        parts.append(note)
    return f"training: {'; '.join(filter(None, parts))}"


def local_training(spec: FederationSpec) -> str:
    """Return the settings of the rounds in which learners train locally.

    Defaults are marked, because a learner's code may have its own values. Only parameters that are numbers are shown,
    since others may be secret.
    """
    training = spec.training
    length = plural(training.steps, "step") if training.steps else plural(training.epochs_or_default, "epoch")
    length += " per round"
    if spec.protocol.type is ProtocolType.SEMI_SYNCHRONOUS:
        length += " until the protocol adapts it to each learner's speed"
    texts = {
        "epochs": length,
        "batch_size": f"batch size {training.batch_size}",
        "learning_rate": f"learning rate {training.learning_rate}",
    }
    if float(training.proximal_mu):
        texts["proximal_mu"] = f"proximal mu {training.proximal_mu}"

    parameters = spec.learner.parameters
    # Kubernetes fills in defaults, so only other values are known to be chosen.
    explicit = {"epochs" if name == "steps" else name for name in training.model_dump(exclude_defaults=True)}
    left_to_defaults = texts.keys() - explicit - set(map(field_named, parameters))
    parts = [", ".join(text for name, text in texts.items() if name in explicit)]
    if numbers := [f"{name}={text}" for name, text in parameters.items() if re.match(SIGNED_DECIMAL_PATTERN, text)]:
        parts.append(f"parameters {listed(numbers, _MOST_PARAMETERS)}")
    if spec.learner.command and "epochs" not in explicit:
        parts.append(f"{length} instead of the script's own number, because training.epochs is not set")
    if left_to_defaults and not spec.learner.command:
        defaults = ", ".join(text for name, text in texts.items() if name in left_to_defaults)
        parts.append(f"unless the learner's code has its own: {defaults}")
    return "; ".join(filter(None, parts))
