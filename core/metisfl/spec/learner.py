"""`spec.learner`: what every learner runs."""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated

from pydantic import Field, StringConstraints

from metisfl.script_command import ENTRYPOINT as SCRIPT
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.fields import Entrypoint, ObjectName, Parameters, SpecModel


class SourceRef(SpecModel):
    name: ObjectName
    """Name of a ConfigMap in the same namespace whose keys are Python files. It is mounted in the pods, on their
    PYTHONPATH."""


class LearnerSpec(SpecModel):
    """The code that every learner runs."""

    entrypoint: Entrypoint = SCRIPT
    """Python class to run, as module:Class. It is part of the learner image or of the ConfigMap in sourceRef.
    Required unless command or spec.analyses is set; the default is the class that runs these."""

    command: (
        Annotated[list[Annotated[str, StringConstraints(max_length=1024)]], Field(min_length=1, max_length=64)] | None
    ) = None
    """Program and arguments that start a training script, instead of entrypoint. It runs without a shell, in the folder
    of the code. External sites never receive it: each gives its own to `metisfl join`."""

    source_ref: SourceRef | None = None
    """Python code in addition to the code in the image. An edit of its ConfigMap replaces all pods. `metisfl submit`
    sets this field."""

    parameters: Parameters = {}
    """Strings that are passed to the class. Parameters of a learner group override these."""

    dataset: ObjectName | None = None
    """Name under which sites keep the data for this study. `metisfl offer` requires it, and other learners do not use
    it."""

    partitions: Annotated[int, Field(ge=1, le=100_000)] | None = None
    """Number of partitions that a data set is divided into. Each learner uses one. Fixed when the federation is
    created; by default the sum of replicas and maxLearners at that time, over all groups that train. Set a higher
    number to leave room for more learners."""

    same_code: bool | None = None
    """Refuse learners whose code differs from the federation's, or changes during the run. By default, that is a
    warning, because sites may have classes of their own."""

    withhold_model: bool | None = None
    """Do not send the published model to sites that ask for it with `metisfl join --output`. They still receive every
    version that they train or evaluate."""


def _not_with_command(what: str, reason: str, is_set: Callable[[Json], object], cel: str) -> Constraint:
    """`is_set` and `cel` judge `spec`."""
    return Constraint(
        path=("spec",),
        message=f"learner.command cannot be combined with {what}: {reason}",
        holds=lambda spec: "command" not in spec["learner"] or not is_set(spec),
        cel=f"!has(self.learner.command) || !({cel})",
    )


def _trains_privately(spec: Json) -> bool:
    settings = spec.get("privacy", {}).get("differentialPrivacy")
    return settings is not None and settings.get("unit", "Example") != "Learner"


_OWN_LOOP = "it changes each step of training, and a script has its own loop"

CONSTRAINTS: tuple[Constraint, ...] = (
    Constraint(
        path=("spec",),
        message="set either learner.entrypoint, the class of your learner, or learner.command, which starts your "
        "script, or analyses",
        holds=lambda spec: (
            "analyses" in spec or ("command" in spec["learner"]) == (spec["learner"]["entrypoint"] == SCRIPT)
        ),
        cel=f"has(self.analyses) || has(self.learner.command) == (self.learner.entrypoint == '{SCRIPT}')",
    ),
    _not_with_command(
        "learner.sameCode",
        "the files that a script uses are not known",
        lambda spec: spec["learner"].get("sameCode"),
        "has(self.learner.sameCode) && self.learner.sameCode",
    ),
    _not_with_command(
        "evaluation.localBaseline",
        "it would start the script twice",
        lambda spec: spec.get("evaluation", {}).get("localBaseline"),
        "self.evaluation.localBaseline",
    ),
    _not_with_command("table", "only a class can read it", lambda spec: "table" in spec, "has(self.table)"),
    _not_with_command(
        "training.proximalMu",
        _OWN_LOOP,
        lambda spec: float(spec.get("training", {}).get("proximalMu", 0)),
        "double(self.training.proximalMu) > 0.0",
    ),
    _not_with_command(
        "aggregation.rule Scaffold",
        _OWN_LOOP,
        lambda spec: spec.get("aggregation", {}).get("rule") == "Scaffold",
        "self.aggregation.rule == 'Scaffold'",
    ),
    _not_with_command(
        "privacy.differentialPrivacy with unit Example or Person",
        _OWN_LOOP,
        _trains_privately,
        "has(self.privacy) && has(self.privacy.differentialPrivacy) && "
        "self.privacy.differentialPrivacy.unit != 'Learner'",
    ),
)
