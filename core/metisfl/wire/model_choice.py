"""Names the models of a run, and decides which of them a user gets. Pure."""

from collections.abc import Mapping
from typing import Literal, NamedTuple

from metisfl.text import listed
from metisfl.wire.limits import GLOBAL_MODEL

type WantedVersion = int | Literal["final", "best", "result"]
"""Until a run has a final version, "final" stands for its newest one."""


class ModelId(NamedTuple):
    """One model of a run: the global model of a version, or one of its named models."""

    version: int
    name: str = GLOBAL_MODEL

    @classmethod
    def from_wire(cls, version: int, name: str) -> ModelId:
        """Return the model that a message names. Messages leave out the name of the global model."""
        return cls(version, name or GLOBAL_MODEL)

    @property
    def is_global(self) -> bool:
        return self.name == GLOBAL_MODEL


class WantedModel(NamedTuple):
    """What a user asks for, which stands for a `ModelId` once the run is known."""

    version: WantedVersion
    name: str | None = None
    """A named model, or GLOBAL_MODEL. None asks for the version's only model: see `choose_model`."""

    def number(self, *, final: int, best: int | None, result: int | None) -> int | None:
        """Return the number of the wanted version. It is None if that is the best one, and the run has none."""
        if isinstance(self.version, int):
            return self.version
        return {"final": final, "best": best, "result": final if result is None else result}[self.version]


RESULT = WantedModel("result")


class ModelChoiceError(ValueError):
    """The user has to name one of a version's models, or has named one that it lacks."""


def choose_model[T](wanted: str | None, models: Mapping[str, T], option: str = "--model") -> T:
    """Return the model of a version that a user has asked for with `option`. Raises ModelChoiceError.

    `models` has all models of the version by name. If there are named ones, its metrics describe those, and the global
    model may be untrained. So there is no default then.
    """
    named = [name for name in models if name != GLOBAL_MODEL]
    if wanted is None and not named:
        return models[GLOBAL_MODEL]
    if wanted is not None and wanted in models:
        return models[wanted]
    if not named:
        raise ModelChoiceError(f"this version has no named models; leave out {option}")
    problem = "the rule has given learners their own models" if wanted is None else f"there is no model {wanted!r}"
    raise ModelChoiceError(f"{problem}; choose one of {listed(named, 20)} with {option}, or else {GLOBAL_MODEL}")
