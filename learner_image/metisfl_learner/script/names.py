"""The input names that a script declares, which are those that a learner class would declare."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias

from metisfl.wire.input_names import CLASSES, InputNames
from metisfl_learner.adapters.pretrained_names import vocabulary
from metisfl_learner.checks.example_sets.description import LearnerExamples
from metisfl_learner.script.models import ScriptModel

GivenNames: TypeAlias = Mapping[str, Iterable[Any]] | None
"""The argument `input_names` of `script.rounds`."""


@dataclass(frozen=True)
class ScriptNames:
    """The sources of names other than the model and the examples."""

    given: GivenNames = None
    tokenizer: Any = None

    def declared(self, model: ScriptModel, examples: LearnerExamples) -> InputNames:
        """Return the input names that the script has given, completed by those found in the model and the examples.

        Raises ValueError if the given names have the wrong form.
        """
        if self.given is None:
            return InputNames.of(self._detected_names(model, examples))
        given = InputNames.of(self.given)
        if not self.given:  # An empty dictionary declares no names at all.
            return given
        others = {
            kind: names for kind, names in self._detected_names(model, examples).items() if kind not in self.given
        }
        return given.extended_by(InputNames.of(others))

    def _detected_names(self, model: ScriptModel, examples: LearnerExamples) -> dict[str, Iterable[str]]:
        if model.personal:
            return {}  # Sites with personal layers may differ on purpose.
        return {
            CLASSES: examples.train.classes or examples.test.classes or model.labels,
            "vocabulary": vocabulary(self.tokenizer),
        }
