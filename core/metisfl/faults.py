"""Faults: evidence that a result would be wrong, or data be lost. A fault stops the work until it is accepted.

If the right action is clear, the product takes it instead, and a mere suspicion is a warning (`api.warnings`). An
accepted fault is reported like a warning of its name, and the result has a caveat.

docs/internals/architecture.md follows one fault from its detection to `metisfl predict`.
"""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol


class Warn(Protocol):
    """The type of `LearnerContext.warn`."""

    def __call__(self, reason: str, message: str, *, private: str = "") -> None: ...


class Fault(StrEnum):
    """The values of `spec.accept`. `hack/api-docs` lists them in docs/reference/warnings.md."""

    MODEL_DIVERGED = "ModelDiverged"
    """The loss of the run's result is not finite, or more than twice the first loss. The run fails at its end, and
    keeps its versions. A repair needs a new run."""
    LEARNER_ALWAYS_FAILED = "LearnerAlwaysFailed"
    """A learner has failed in all of its training tasks, so the model lacks its examples. The run fails at its end, and
    keeps its model. This does not apply with a lower quorumPercent or minLearners, a robust rule, or a selection of
    some learners, nor to a site that was absent, has refused its task or has left. A repair needs a new run."""
    MODEL_NEVER_CHANGED = "ModelNeverChanged"
    """No round has changed the model, or no learner's training has ever changed a weight. The run fails at its end, and
    keeps its model. A repair needs a new run."""
    SELECTION_METRIC_MISSING = "SelectionMetricMissing"
    """Learners report metrics, but not the one that spec.selection depends on. If this is accepted, the selection only
    uses their numbers of examples."""
    TERMINATION_METRIC_MISSING = "TerminationMetricMissing"
    """Learners or evaluators report metrics, but not the one that spec.termination or evaluation.best depends on. If
    this is accepted, that setting has no effect. The run of a language model also has this fault if no site reports
    any metric."""
    UNITS_DIFFER = "UnitsDiffer"
    """One numeric input of a site is many times larger or smaller than at the other sites, or in Celsius instead of
    Fahrenheit, while the other inputs and the outcome agree. A repair needs a new run."""
    ROWS_LOST = "RowsLost"
    """A site would not use a part of its data: rows between stray quotation marks, a second sheet with nearly the same
    columns, or more than 5 % of its images, which cannot be read."""
    ROWS_REPEATED = "RowsRepeated"
    """Several learners read the same file for spec.analyses, or those of a local run have the same rows for analyses or
    for statistics alone. These rows would count several times."""
    ESTIMATES_MISSING = "EstimatesMissing"
    """An analysis has no estimates, for example because they are withheld. The other results are complete."""
    HELD_OUT_EXAMPLES_TRAINED = "HeldOutExamplesTrained"
    """A learner's held-out examples are also its training examples, or those of another learner of a local run, so the
    metrics are too good. Or the initial model, or that of `metisfl evaluate`, was trained on rows that now score it.
    Or a learner has divided the same examples anew after a restart."""
    EXAMPLES_SHARED = "ExamplesShared"
    """Several learners of a local run train on the same examples, which therefore count several times."""
    CLASSES_DIFFER = "ClassesDiffer"
    """The same label stands for different classes in two data sets, for example because the test folder lacks a
    class."""
    SETTING_OVERRIDDEN = "SettingOverridden"
    """spec.training sets a learning rate or a batch size, and the learner trains with another one, such as that of its
    DataLoader."""
    PARAMETER_MISSPELT = "ParameterMisspelt"
    """A learner has trained and evaluated without reading a parameter, and has asked in vain for one of almost the same
    name."""
    TERM_NOT_APPLIED = "TermNotApplied"
    """A learner trained without FedProx's proximal penalty or SCAFFOLD's correction, although its task asked for it."""
    GLOBAL_MODEL_IGNORED = "GlobalModelIgnored"
    """A solver of scikit-learn ignores the global model, or a PyTorch module does not have the global model's weights
    after load_state_dict()."""
    PARAMETER_NOT_IN_STATE = "ParameterNotInState"
    """PyTorch: a trained tensor is missing from the model's state_dict(), as is a classifier inside the loss function.
    It is neither federated nor kept as a personal layer. In a script, this applies to the tensors of the optimiser that
    trains the model. A repair needs a new run."""
    FROZEN_TENSOR_CHANGED = "FrozenTensorChanged"
    """PyTorch: training has changed a frozen tensor. The change is not sent to the controller, so the reported metrics
    do not describe the final model. A repair needs a new run."""
    LOSS_IS_SUM = "LossIsSum"
    """PyTorch: the loss has reduction='sum', and the learner expects a mean."""
    LIGHTNING_HOOKS_IGNORED = "LightningHooksIgnored"
    """PyTorch: TorchLearner was given a LightningModule and no loss, so it would train with the default loss instead of
    the module's training_step()."""
    FLOAT16_OPTIMIZER = "Float16Optimizer"
    """Keras: the model has float16 variables, in which the optimizer's squared gradients become 0."""
    STATISTICS_IN_PARAMETERS = "StatisticsInParameters"
    """JAX: the parameters contain batch_stats, so training does not update them as running statistics."""
    APP_DIFFERS = "AppDiffers"
    """Flower: the app may train otherwise than in Flower. Its server does something that was not carried over, the run
    outlasts its recorded schedule, its client reads a setting that nobody has chosen, or its weight is a fraction
    that a built-in rule or the metrics would round."""
    APP_FILES_SHARED = "AppFilesShared"
    """Flower: a moved app runs in a project that links to the original app's files, or in the original's folder. What
    it saves may overwrite earlier results."""
    STORAGE_MISSING = "StorageMissing"
    """In a cluster, a new learner group without `storage` keeps state that cannot be computed again: personal layers,
    `context.state`, a Flower client's state, or the local baseline. A group that has already trained only warns."""
    TARGET_REPEATED = "TargetRepeated"
    """An input only repeats the target, so the metrics say nothing about predictions. `metisfl new` finds this."""
    TARGET_VALUES_DIFFER = "TargetValuesDiffer"
    """The sites' files share no value of the target, or have two pairs of numbers such as 0/1 and 1/2, so one class
    may have several spellings. `metisfl new` finds this."""
    DATE_MOVED_BACK = "DateMovedBack"
    """`table.time.heldOutFrom` is earlier than that of the initial model, so held-out rows may have been trained on.
    A repair needs a new run."""
    NEGATIVE_TARGETS = "NegativeTargets"
    """A site has negative targets, which the model of `metisfl new` cannot predict while it has `NEVER_NEGATIVE`."""
    PREDICTOR_DIFFERS = "PredictorDiffers"
    """The learner's create_predictor() gives other answers than its evaluation, so `metisfl predict` would not
    reproduce the metrics."""

    @property
    def needs_new_run(self) -> bool:
        """Whether a continued run would keep the cause, in its weights, statistics, tensors or a fixed field."""
        return self in (
            Fault.MODEL_DIVERGED,
            Fault.LEARNER_ALWAYS_FAILED,
            Fault.MODEL_NEVER_CHANGED,
            Fault.UNITS_DIFFER,
            Fault.PARAMETER_NOT_IN_STATE,
            Fault.FROZEN_TENSOR_CHANGED,
            Fault.DATE_MOVED_BACK,
        )


NAMES = frozenset(fault.value for fault in Fault)

_WITHOUT_WARNING = frozenset(
    {
        Fault.APP_DIFFERS,
        Fault.DATE_MOVED_BACK,
        Fault.ESTIMATES_MISSING,
        Fault.HELD_OUT_EXAMPLES_TRAINED,
        Fault.TARGET_REPEATED,
        Fault.TARGET_VALUES_DIFFER,
    }
)
"""The faults that can occur without a warning of the run, for example because `metisfl new` finds them."""

_NAME = rf"\b({'|'.join(Fault)})\b"


@dataclass(frozen=True)
class Stop:
    """A fault that nobody has accepted, and the message with which it stops the work."""

    fault: Fault
    message: str


def check(fault: Fault, problem: str, accepted: Collection[str] | None, *, accept_with: str = "") -> Stop | None:
    """Return the stop for a problem, or None if `problem` is empty or its fault is accepted. See `stop_message`."""
    if not problem or fault in (accepted or ()):
        return None
    return Stop(fault, stop_message(fault, problem, accept_with=accept_with))


def stop_message(fault: Fault, problem: str, *, accept_with: str = "") -> str:
    """Return the message with which a fault stops the work. It begins with the fault's name and a colon.

    `problem` says what is wrong, where, and how to repair it. `accept_with` replaces the advice to edit the spec.
    """
    accept_with = accept_with or f"add {fault} to the list spec.accept"
    if fault.needs_new_run:
        problem = f"{problem}. A repair needs a new run"
    return f"{fault}: {problem}. To go on anyway, {accept_with}"


def fault_in(failure: str) -> Fault | None:
    """Return the fault whose `stop_message` a failure's text contains. Of several, one that needs a new run counts.

    Call this once, where a failure arrives as text: from a learner, from a condition of Kubernetes, or from what
    release 0.11.0 has stored. Then pass on the fault.
    """
    found = map(Fault, re.findall(f"{_NAME}: ", failure))
    return max(found, key=lambda fault: fault.needs_new_run, default=None)


def next_step(fault: Fault | None, command: str) -> str:
    """Return the advice after a run has failed, with this fault or for another reason. `command` continues that run."""
    if fault is not None and fault.needs_new_run:
        return f"after fixing this, start a new run; only if you accept the fault instead, continue with: {command}"
    return f"after fixing this, continue with: {command}"


@dataclass(frozen=True)
class RunFaults:
    """The faults of a run, which every command that uses its result shows."""

    stopped_by: Fault | None = None
    accepted: frozenset[Fault] = frozenset()

    @classmethod
    def of(cls, stopped_by: Fault | None, accept: Iterable[str] | None, warned: Iterable[str] = ()) -> RunFaults:
        """Collect the accepted faults that have occurred, from the reasons of warnings.

        Those in `spec.accept` that leave no warning are taken to have occurred.
        """
        occurred = NAMES.intersection(warned) | _WITHOUT_WARNING.intersection(accept or ())
        return cls(stopped_by, frozenset(map(Fault, occurred)))

    @classmethod
    def of_caveats(cls, stopped_by: Fault | None, caveats: str) -> RunFaults:
        """Collect the faults from the text of a result's caveats, which is all that a site or a status has."""
        return cls.of(stopped_by, None, re.findall(_NAME, caveats))

    @property
    def caveat(self) -> str:
        """The text of the caveat AcceptedFaults; empty if no fault was accepted."""
        names = ", ".join(sorted(self.accepted))
        return f"the result may be wrong, because the run went on despite {names}" if names else ""

    @property
    def warnings(self) -> list[str]:
        """The lines that a command prints before it uses the result."""
        return [f"warning: {text}" for text in self._texts]

    @property
    def sentences(self) -> list[str]:
        """The same for a document that is passed on without the run."""
        return [f"{text[0].upper()}{text[1:]}." for text in self._texts]

    @property
    def _texts(self) -> list[str]:
        stopped = f"the result may be wrong, because the run has stopped with the fault {self.stopped_by}"
        return [text for text in (stopped if self.stopped_by else "", self.caveat) if text]
