"""The input names that a script declares, which are those that a learner class would declare."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from metisfl.wire.input_names import InputNames
from metisfl_learner.script.models import ScriptModel

type GivenNames = Mapping[str, Iterable[Any]] | None
"""The argument `input_names` of `script.rounds`."""


@dataclass(frozen=True)
class ScriptNames:
    """The sources of names other than the model and the examples."""

    given: GivenNames = None
    holders: tuple[Any, ...] = ()
    """The objects of a trainer that may be, or refer to, its tokenizer."""

    def declared(self, model: ScriptModel, train: Any, test: Any) -> InputNames:
        """Return the input names that the script has given, completed by those found in the model and the examples.

        Raises ValueError if the given names have the wrong form.
        """
        given = InputNames.of({} if self.given is None else self.given)
        if self.given is not None and not self.given:  # An empty dictionary declares no names at all.
            return given
        found = model.input_names(train, test, self.holders)
        others = {kind: names for kind, names in found.items() if kind not in (self.given or {})}
        return given.extended_by(InputNames.of(others))
