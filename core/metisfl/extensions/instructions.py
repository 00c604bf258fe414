"""Calls the method `instruct` of a user's rule, and checks its instructions and its named models."""

import re
from collections.abc import Collection, Iterator, Mapping
from types import MappingProxyType
from typing import Any, NoReturn

from metisfl.extensions.interfaces import Aggregation, Instruction, Weights
from metisfl.extensions.loading import AGGREGATION, ExtensionError, call, described, load
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.custom import CustomSpec
from metisfl.text import listed
from metisfl.wire.limits import GLOBAL_MODEL, MAX_NAMED_MODELS, MODEL_NAME
from metisfl.wire.values import encode_values


def instructs(rule: type[Aggregation]) -> bool:
    """Return whether a rule defines `instruct`. Only such a rule has named models and exchanges values."""
    return rule.instruct is not Aggregation.instruct


def has_instructions(spec: AggregationSpec) -> bool:
    """Return whether the spec names a rule that defines `instruct`. Raises ExtensionError."""
    return spec.custom is not None and instructs(load(AGGREGATION, spec.custom))


def instruction_for(
    learner: str,
    rule_class: type[Aggregation],
    spec: CustomSpec,
    version: int,
    state: Mapping[str, Any],
    models: Mapping[str, Weights],
) -> pb.Instruction:
    """Return what a new instance of the rule tells a learner about a version. Raises ExtensionError.

    `state` and `models` belong to that version. They, and the arrays in them, must be read-only.
    """
    rule = rule_class(spec.parameters, version + 1, spec.seed)
    vars(rule).update(state=MappingProxyType(state), models=MappingProxyType(models))
    instruction = call(rule, "instruct", lambda: rule.instruct(learner))
    try:
        return _message(instruction, models)
    except ValueError as error:
        raise ExtensionError(f"{described(rule, 'instruct')} for {learner}: {error}") from error


def _message(instruction: object, models: Collection[str]) -> pb.Instruction:
    if not isinstance(instruction, Instruction):
        raise ValueError(f"it returned {type(instruction).__name__}, and must return an Instruction")
    model = instruction.model
    if model is not None and not (isinstance(model, str) and model in models):
        raise ValueError(f"it names the model {model!r}, and self.models has {listed(models, 5) or 'none yet'}")
    return pb.Instruction(model=model or "", values=encode_values(instruction.values))


def check_model_names(rule: Aggregation) -> None:
    """Raise ValueError unless the rule's named models can be stored under their names, and can reach learners."""
    models = rule.models
    if not isinstance(models, Mapping):
        raise ValueError(f"set self.models to {type(models).__name__}; it must be a dictionary")
    if models and not instructs(type(rule)):
        raise ValueError("keeps models in self.models, which no learner gets unless the rule defines instruct()")
    if len(models) > MAX_NAMED_MODELS:
        raise ValueError(f"keeps {len(models):,} models in self.models; at most {MAX_NAMED_MODELS} are allowed")
    for name in models:
        if not isinstance(name, str) or not re.fullmatch(MODEL_NAME, name) or name == GLOBAL_MODEL:
            raise ValueError(
                f"set self.models[{name!r}]; a name is a string of up to 63 lower-case letters, digits, - and _, and "
                f"is not '{GLOBAL_MODEL}'"
            )


class ValuesNotSent(Mapping[str, Any]):
    """The `Update.values` of a rule without `instruct`. Reading them fails, because they would seem to be empty."""

    def _refuse(self) -> NoReturn:
        raise ValueError("learners send values only to a rule that defines instruct(); it may return Instruction()")

    def __getitem__(self, name: str) -> Any:
        self._refuse()

    def __iter__(self) -> Iterator[str]:
        self._refuse()

    def __len__(self) -> int:
        self._refuse()
