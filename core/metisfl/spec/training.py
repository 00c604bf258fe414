"""`spec.training` and `spec.evaluation`: what a learner does with a task."""

from typing import Annotated

from pydantic import Field

from metisfl.spec.best import BestSpec
from metisfl.spec.conditions import equals, has
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.fields import DecimalString, PositiveDecimalString, SpecModel


class GradientStepsSpec(SpecModel):
    """Makes the model hardly depend on how the examples are divided among the sites. After some rounds of local
    training, each learner sends the gradient of all its examples, with a little noise, and the controller takes one
    step of the optimiser SOAP (arXiv 2409.11321) with their mean. The noise is not differential privacy. The steps need
    TorchLearner, and a site's policy must allow them. A learner that cannot take them is refused. If another setting
    rules them out, all rounds train locally."""

    local_rounds: Annotated[int, Field(ge=0, le=1_000_000)] = 10
    """Number of rounds of local training before the first step. termination.plateau counts only later versions, and
    ends no run before the 20th step."""

    learning_rate: PositiveDecimalString = "0.02"
    """About the largest change of a parameter in a step. It falls to a tenth during the last third of the steps that
    termination.maxRounds leaves."""

    count: Annotated[int, Field(ge=1, le=1_000_000)] | None = None
    """Number of steps, after which the learners train locally again, to fine-tune a pretrained network whose head the
    steps have trained. termination.plateau then begins with the last step's version. If a site does not allow
    fine-tuning, the run is complete at that version. By default, the steps go on until the end."""

    @property
    def last_round(self) -> int | None:
        """The round of the last step; None if only termination ends the steps."""
        return None if self.count is None else self.local_rounds + self.count

    def are_over(self, version: int) -> bool:
        """Return whether the round that starts from this version comes after the last step."""
        return self.last_round is not None and version >= self.last_round


class TrainingSpec(SpecModel):
    """How a learner trains in one task."""

    epochs: Annotated[int, Field(ge=1, le=10_000)] | None = None
    """Number of passes over the learner's own training examples. Default: 1, unless steps is set."""

    steps: Annotated[int, Field(ge=1, le=1_000_000_000)] | None = None
    """Number of batches to train on instead of whole epochs, the same for every learner."""

    batch_size: Annotated[int, Field(ge=1, le=1_000_000)] = 32
    """Number of examples per optimiser step."""

    learning_rate: DecimalString = "0.05"
    """Step size of the learners' optimiser, as a decimal string."""

    proximal_mu: DecimalString = "0"
    """FedProx (arXiv 1812.06127): weight mu of the penalty mu / 2 · |w - w_global|², which is added to each
    learner's loss and keeps the weights close to the global model that training started from. 0 disables it."""

    seed: Annotated[int, Field(ge=0, le=2_147_483_647)] | None = None
    """Seed of the initial weights, the order of batches and dropout. It also replaces every seed that is 0 in
    selection, aggregation and a simulation's population. Set another one to repeat an experiment independently. It
    never decides the noise or the samples of differential privacy. External sites follow it fully only with `metisfl
    join --fixed-seeds`. A new local run or simulation uses 0 if it is not set."""

    gradient_steps: GradientStepsSpec | None = None

    def seed_unless(self, own_seed: int) -> int:
        """Return the seed of another part of a run, which follows `seed` if its own has the default value."""
        return own_seed or self.seed or 0

    @property
    def explicit_fields(self) -> list[str]:
        """The names of the attributes that the Federation sets, even if only to their defaults."""
        return list(self.model_dump(exclude_unset=True, exclude_none=True, exclude={"gradient_steps"}))

    @property
    def epochs_or_default(self) -> int:
        return self.epochs or 1


class EvaluationSpec(SpecModel):
    """How the global model is evaluated, and which version is kept as the best. Learners evaluate on their held-out
    examples. Learner groups with role Evaluator evaluate every version."""

    every_rounds: Annotated[int, Field(ge=1, le=1_000_000)] = 1
    """Evaluate every n-th model version. The last version is always evaluated. With protocol Asynchronous, all learners
    evaluate the same version, each after its current task; versions created in the meantime are skipped."""

    all_learners: bool | None = None
    """If a round selects only some learners, all connected learners still evaluate the version before it. Each of them
    downloads that version, and the round waits for their metrics. By default, only the selected learners evaluate."""

    local_baseline: bool = False
    """Each learner also trains a second model on its own data alone, and evaluates it on the same held-out examples.
    This shows how much the federation improves on training alone. Training takes twice as long."""

    evaluator_wait_seconds: Annotated[int, Field(ge=0, le=86_400)] | None = None
    """How long the federation waits at its end for evaluators to report on the last version and on the result. By
    default, it waits for as long as they are working."""

    best: BestSpec | None = None


LOCAL_BASELINE = equals("evaluation.localBaseline", True)

CONSTRAINTS: tuple[Constraint, ...] = (
    require(~(has("epochs") & has("steps")), "set epochs or steps, not both", ("spec", "training")),
)
