"""`spec.learner`: what every learner runs."""

from typing import Annotated

from pydantic import Field, StringConstraints

from metisfl.spec.conditions import above, equals, has
from metisfl.spec.constraint import Constraint, Setting, require
from metisfl.spec.fields import PROJECT_PATH_PATTERN, Entrypoint, ModuleName, ObjectName, Parameters, SpecModel
from metisfl.spec.privacy import NOISE_AT_LEARNERS
from metisfl.spec.training import LOCAL_BASELINE
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT

_ProjectPath = Annotated[str, StringConstraints(pattern=PROJECT_PATH_PATTERN, max_length=200)]


class SourceRef(SpecModel):
    name: ObjectName
    """Name of a ConfigMap in the same namespace whose keys are Python files. It is mounted in the pods, on their
    PYTHONPATH."""


class LearnerSpec(SpecModel):
    """The code that every learner runs."""

    entrypoint: Entrypoint = SCRIPT
    """Python class to run, as module:Class. It is part of the learner image or of the ConfigMap in sourceRef. Required
    unless command or spec.analyses is set; in those cases, the default is a built-in class that runs the script or the
    analyses."""

    command: (
        Annotated[list[Annotated[str, StringConstraints(max_length=1024)]], Field(min_length=1, max_length=64)] | None
    ) = None
    """Program and arguments that start a training script, instead of entrypoint. It runs without a shell, in the folder
    of the code. External sites never receive this command. Each passes its own command to `metisfl join`."""

    preload: Annotated[list[ModuleName], Field(max_length=32)] | None = None
    """Libraries that are imported once for all learners on one machine, such as torch. The learners are forked from
    that process, unless your module sets an environment variable when it is imported. Pods, external sites and groups
    with their own env do not use it."""

    files: Annotated[list[_ProjectPath], Field(max_length=64)] | None = None
    """Files of the project that the code needs beside the modules that its import statements name, such as net.yaml,
    a folder or conf/*.yaml. A run keeps them with its model, and `metisfl submit` and `metisfl offer` send them. Data
    and secrets are left out."""

    source_ref: SourceRef | None = None
    """A ConfigMap with Python code that learners can import in addition to the code in the image. If you edit the
    ConfigMap, all pods are replaced. `metisfl submit` sets this field."""

    parameters: Parameters = {}
    """Strings that are passed to the class. Parameters of a learner group override these."""

    dataset: ObjectName | None = None
    """Name under which sites keep the data for this study. `metisfl offer` requires it, and other learners do not use
    it."""

    environment: ObjectName | None = None
    """Name of the environment, in each site's site.yaml, in which the site's service runs this study. By default, it
    uses its own Python. This applies only to external groups: pods use their image, and `metisfl run` and `metisfl
    join` use their own Python, and say so."""

    partitions: Annotated[int, Field(ge=1, le=100_000)] | None = None
    """Number of partitions that a data set is divided into. Each learner uses one. Fixed when the federation is
    created; by default the sum of replicas and maxLearners at that time, over all groups that train. Set a higher
    number to leave room for more learners. If it is not set, groups with data of their own can always be added."""

    same_code: bool | None = None
    """Refuse learners whose code differs from the federation's, or changes during the run. By default, such learners
    cause only a warning, because sites may have classes of their own."""

    withhold_model: bool | None = None
    """Do not hand the final model and the best version over to sites at the end. This does not keep the model secret:
    sites still download every version that they train or evaluate, which normally includes these two."""


_COMMAND = Setting("learner.command", has("learner.command"))
_OWN_LOOP = "that setting changes each step of training, but a script has its own loop"

CONSTRAINTS: tuple[Constraint, ...] = (
    require(
        has("analyses") | has("learner.command").exactly_if(equals("learner.entrypoint", SCRIPT)),
        "set exactly one of learner.entrypoint (to train with a class), learner.command (to train with a script) and "
        "spec.analyses (to analyse a table)",
    ),
    _COMMAND.excludes(
        "learner.sameCode", "the files that a script uses are not known", equals("learner.sameCode", True)
    ),
    _COMMAND.excludes("evaluation.localBaseline", "training the baseline would start the script twice", LOCAL_BASELINE),
    _COMMAND.excludes("table", "only a learner class can read the data that spec.table describes", has("table")),
    _COMMAND.excludes("training.proximalMu", _OWN_LOOP, above("training.proximalMu", 0)),
    _COMMAND.excludes("aggregation.rule Scaffold", _OWN_LOOP, equals("aggregation.rule", "Scaffold")),
    _COMMAND.excludes("privacy.differentialPrivacy with unit Example or Person", _OWN_LOOP, NOISE_AT_LEARNERS),
)
