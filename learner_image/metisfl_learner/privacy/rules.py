"""Enforces a site's policy file (`metisfl.sites.policy`), without I/O."""

import json
from collections.abc import Callable, Iterable, Mapping, MutableSequence, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import partial
from typing import TYPE_CHECKING

from metisfl.differential_privacy.accountant import epsilon_of
from metisfl.differential_privacy.budget import BudgetSpentError
from metisfl.differential_privacy.shares import metrics_cost
from metisfl.exits import POLICY_REFUSAL
from metisfl.faults import Warn
from metisfl.logs import logger
from metisfl.metrics.bounds import bound_names
from metisfl.metrics.calibration import AT_MOST
from metisfl.metrics.pooled import CALIBRATION, DICE, POOLED_METRICS, sums_of
from metisfl.metrics.private import METRICS, NOISY_COUNTS
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.shared_noise import SharedStep
from metisfl.sites.floors import STRONG_DELTA, STRONG_EPSILON, is_strong
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.no_policy import Policy
from metisfl_learner.terms import Terms, has_expressions, has_texts, splits_by_time
from metisfl_reader.options import could_convert, could_filter, could_rename

if TYPE_CHECKING:
    from metisfl.secure_aggregation.identities import Identities
    from metisfl.sites.policy import PolicySpec
    from metisfl.sites.record import Record
    from metisfl.spec.derived import Recipe
    from metisfl.spec.table import TableSpec


class PolicyError(FatalError):
    """A refusal by the site's policy. The message is also sent to the controller, so it names the field and nothing of
    the site's data."""

    def __init__(self, name: str, problem: str) -> None:
        super().__init__(ExitCode.POLICY, f"{POLICY_REFUSAL}, spec.{name}: {problem}")


def check_parameter(policy: Policy, name: str, value: str, setter: str = "the federation") -> None:
    """Check a parameter of the learner's class, or of a custom analysis. Raises PolicyError."""
    if policy.parameters is None:
        return
    if name not in policy.parameters:
        raise PolicyError("parameters", f"{setter} may not set the parameter {name!r}")
    if not policy.allows_parameter(name, value):
        raise PolicyError("parameters", f"{setter} may not set the parameter {name!r} to {value!r}")


def check_expressions(policy: Policy) -> None:
    """Raise PolicyError unless the policy allows `spec.where` and `spec.derived`."""
    if not policy.expressions:
        raise PolicyError("expressions", "the federation has where or derived, which the policy must allow")


def _check_time_split(policy: Policy) -> None:
    """Raise PolicyError unless the policy allows `table.time`.

    A privacy budget rules it out for evaluators too, whose exact metrics would cover rows that were trained on.
    """
    if not policy.allows_time_split:
        raise PolicyError("table.splitByTime", "the federation has table.time, which the policy must allow")
    if policy.differential_privacy is not None:
        raise PolicyError("differentialPrivacy", "table.time could hold out rows that the budget protects")


def check_never_private(record: Record) -> None:
    """Raise PolicyError if `table.time` could hold out rows that were trained on with noise. Also raises
    RecordError."""
    if record.has_private_training():
        problem = "table.time could hold out rows of this data set that were trained on with differential privacy"
        raise PolicyError("table.splitByTime", problem)


@dataclass(frozen=True)
class PolicyRules:
    """The rules of a site's policy. The methods named `check_…` raise PolicyError."""

    spec: Policy
    own_parameters: Mapping[str, str] = field(default_factory=dict)
    """The site's own parameters. They replace the federation's, whose values therefore do not matter."""

    group: PolicySpec | None = None
    """For a learner behind the site's own aggregator: the whole policy, of which `spec` is its part."""

    reserves_table_options: bool = True
    """Whether only the site may set those options for reading the table that could evade a rule."""

    @classmethod
    def of_member(cls, policy: PolicySpec) -> PolicyRules:
        """Return the rules for a learner behind the site's own aggregator."""
        # A group's parameters include the site's own. Its aggregator has checked those of the federation.
        return cls(policy.for_members(), group=policy, reserves_table_options=False)

    @property
    def min_examples(self) -> int:
        """The policy's own minExamples. `floors.py` applies the floor, which depends on how an answer is protected."""
        return self.spec.min_examples or 0

    def check_entrypoint(self, entrypoint: str) -> None:
        if self.spec.entrypoints is not None and entrypoint not in self.spec.entrypoints:
            raise PolicyError("entrypoints", f"{entrypoint} is not allowed")

    def check_terms(self, terms: Terms) -> None:
        """Check the parameters, the table and the protection in the terms of a Join."""
        for name, value in sorted(terms.parameters.items()):
            if name not in self.own_parameters:
                check_parameter(self.spec, name, value)
        self._check_table_options(terms.parameters)

        # A group's learners join before their aggregator has passed on the statistics that the federation may have.
        collects_statistics = not (terms.statistics or terms.evaluator or self.group)
        self.check_table(terms.table, collects=collects_statistics)
        self._check_metrics(terms)
        self._check_sizes(terms)

        if not terms.evaluator:
            self._check_masks(terms.secure_aggregation)
            self._check_budget(terms.differential_privacy)
            # Otherwise, the federation could name a column in which every row is another person.
            if self.spec.protected_person == "" and terms.protected_person:
                raise PolicyError("table.person", "with unit Person, the policy must name the column of the persons")

    def check_identities(self, terms: Terms, identities: Identities | None) -> None:
        """Check that shared noise has identity keys. Without them, a modified controller could pose as the learners
        that add the rest of the noise."""
        shared_noise = self.spec.differential_privacy and self.spec.differential_privacy.shared_noise
        if not (terms.colluders and shared_noise):
            return
        if identities is None:
            raise PolicyError("differentialPrivacy.sharedNoise", "the learner needs --identity and --peers")
        if shared_noise.min_colluders > identities.most_colluders:
            raise PolicyError(
                "differentialPrivacy.sharedNoise.minColluders",
                f"with {len(identities.known)} identity keys, the masks withstand at most {identities.most_colluders}",
            )

    def check_table(self, declaration: str, *, collects: bool) -> None:
        """Check the table's columns, size, person and `minCount`. `declaration` is `spec.table` as JSON. `collects`
        says whether the learner would contribute to its statistics."""
        if has_expressions(declaration):
            check_expressions(self.spec)
        if splits_by_time(declaration):
            _check_time_split(self.spec)
        if not declaration:
            return
        if not self.spec.allows_texts and has_texts(declaration):
            raise PolicyError("table.texts", "the federation has a column of type Text, which the policy must allow")
        if (table_policy := self.spec.table) is None:
            return
        # Imported only here, because learners without a policy start faster without pydantic.
        from metisfl.spec.derived import read_table, recipe_of
        from metisfl.spec.table import comparable

        recipe = recipe_of(read_table(declaration))
        table = recipe.table
        if table_policy.person is not None and comparable(table.person or "") != comparable(table_policy.person):
            raise PolicyError("table.person", f"the federation must set table.person to {table_policy.person!r}")
        if table_policy.columns is not None:
            allowed_names = set(map(comparable, table_policy.columns))
            read_names = [column.name for column in table.columns]
            if table.person and not table_policy.person:
                # The person's column decides which rows are counted, so statistics depend on it.
                read_names.append(table.person)
            forbidden = [name for name in read_names if comparable(name) not in allowed_names]
            if forbidden:
                raise PolicyError("table.columns", f"the federation may not read the column {forbidden[0]!r}")
        if table.text is not None and table.text.min_texts_or_default < (table_policy.min_texts or 0):
            problem = f"the federation must hash its texts, with table.text.minTexts {table_policy.min_texts} or more"
            raise PolicyError("table.minTexts", problem)
        check_table_size(recipe, table_policy.max_columns, table_policy.max_values)
        if collects:
            self._check_min_count(table, table_policy.min_count or 0)

    def _check_min_count(self, table: TableSpec, least: int) -> None:
        """Check that the table's statistics hide counts below `least`, or have noise that the policy limits."""
        if table.is_private:
            if least > 1 and self.spec.differential_privacy is None:
                problem = (
                    "private statistics have noise instead of a least count; limit their ε with differentialPrivacy"
                )
                raise PolicyError("table.minCount", problem)
        elif table.has_statistics and table.min_count < least:
            raise PolicyError("table.minCount", f"the federation has {table.min_count}, and must have {least} or more")

    def check_examples(self, examples: int) -> None:
        """Check the number of examples behind an update."""
        if examples < self.min_examples:
            raise PolicyError("minExamples", f"an update needs at least {self.min_examples} training examples")

    @property
    def limits_rows(self) -> bool:
        """Whether the rows of a training must be counted."""
        whole_policy = self.group or self.spec
        return (whole_policy.min_examples or 0) > 1 or self.spec.min_batch_size > 1

    def relies_on_noise(self, budget: pb.DifferentialPrivacy | None, shared: SharedStep | None = None) -> bool:
        """Return whether a private training's noise is strong enough to treat it as using all of the site's rows.

        The size of its secret samples then does not matter. A policy that asks for neither masks nor a budget has not
        agreed to depend on the noise of other sites, so the site's own share of a `shared` step must be enough.
        """
        if budget is None or not is_strong(budget):
            return False
        if shared is None or self.spec.secure_aggregation or self.spec.differential_privacy:
            return True
        return epsilon_of(shared.cost_without_masks, budget.delta) <= STRONG_EPSILON

    def check_samples(self, examples: int, size: int) -> None:
        """Check the expected sizes of DP-SGD's samples against minExamples and minBatchSize.

        This applies if the noise is too weak to rely on. `examples` is the number of rows in all steps, and `size` that
        in one.
        """
        remedy = (
            f"raise training.batchSize, or use an epsilon up to {STRONG_EPSILON:g} with a delta up to "
            f"{STRONG_DELTA:g}; shared noise may also need secureAggregation in the policy"
        )
        for name, count, least in (
            ("minExamples", examples, self.min_examples),
            ("minBatchSize", size, self.spec.min_batch_size),
        ):
            if count < least:
                raise PolicyError(name, f"the noise is too weak for samples of fewer than {least} examples; {remedy}")

    def check_steps(self, examples: int, smallest: int | None = None) -> None:
        """Check the rows of a training. `examples` is the number of different rows in all steps. `smallest` is the
        number in its smallest step, or None for an aggregator, whose learners check that."""
        if examples < self.min_examples:
            raise PolicyError(
                "minExamples",
                f"the steps of a training must use at least {self.min_examples} different examples; raise "
                "training.steps or training.batchSize",
            )
        if smallest is not None and smallest < self.spec.min_batch_size:
            raise PolicyError("minBatchSize", f"each step must have at least {self.spec.min_batch_size} examples")

    def check_script(self, smallest_batch: int | None) -> None:
        """Check the smallest batch size that a script declares against minBatchSize. None means that it has none."""
        least = self.spec.min_batch_size
        if least <= 1:
            return
        if smallest_batch is None:
            raise PolicyError("minBatchSize", "the script must declare its batch size: script.rounds(…, batch_size=N)")
        if smallest_batch < least:
            raise PolicyError(
                "minBatchSize",
                f"each step of the script, also the last of an epoch, must have {least} or more examples",
            )

    def check_training(self, training: pb.Training) -> None:
        least = self.spec.min_batch_size
        if training.batch_size < least:
            raise PolicyError(
                "minBatchSize", f"training.batchSize is {training.batch_size}, and must be {least} or more"
            )

    def check_gradient_step(self) -> None:
        if not self.spec.gradient_steps:
            # Imported only here, because learners without a policy start faster without pydantic.
            from metisfl.spec.gradient_steps import POLICY_REMEDY, steps_refusal

            raise PolicyError("gradientSteps", steps_refusal("the site", POLICY_REMEDY))

    def check_received_values(self, values: Iterable[pb.Value]) -> None:
        if (name := _first_unlisted(values, self.spec.received_values)) is not None:
            raise PolicyError("receivedValues", f"the federation's rule may not give the value {name[:100]!r}")

    def check_sent_values(self, values: Iterable[pb.Value]) -> None:
        if (name := _first_unlisted(values, self.spec.sent_values)) is not None:
            # A name may come from the site's data, so only the site's log has it.
            logger(__name__).error("train() returned the value %r", name)
            raise PolicyError("sentValues", "train() returned a value that the policy does not list")

    def check_initial_model(self) -> None:
        if not self.spec.send_initial_model:
            raise PolicyError("sendInitialModel", "another learner or spec.initialModel must provide the initial model")

    def check_merge(self) -> None:
        if not self.spec.merge:
            raise PolicyError("merge", "another learner must merge; leave this one out of topology.swarm.mergeGroups")

    def check_statistics(self, rows: int | None) -> None:
        """Check that statistics may be sent. `rows` is the number of training rows behind them, or None while an
        aggregator does not know it."""
        if not self.spec.send_statistics:
            raise PolicyError("sendStatistics", "set table.statistics to Disabled, or join when they are known")
        if rows is not None and rows < self.min_examples:
            raise PolicyError("minExamples", f"statistics need at least {self.min_examples} training examples")

    def drop_metrics(self, message: pb.Evaluation | pb.TrainingReport, warn: Warn, *, masked: bool = False) -> None:
        """Remove the metrics that must not be sent or, if they are `masked`, must not be added to a total."""
        allows = partial(self.allows_metric, masked=masked)
        withhold_metrics(message, message.examples, self.min_examples, warn, allows)

    def allows_metric(self, metric: str, *, masked: bool = False) -> bool:
        """Return whether the policy allows a metric, or all the metrics that it reveals.

        What may be sent in the clear may also be `masked`, unless the total would have counts that the site hides.
        """
        if masked and metric in (self.spec.masked_metrics or ()):
            return True
        if masked and metric in POOLED_METRICS and POOLED_METRICS[metric].without_small_counts:
            return False
        allowed = self.spec.metrics
        if allowed is None:
            return True
        if metric == NOISY_COUNTS:
            return all(name in allowed for name in METRICS)
        if metric == AT_MOST:
            return CALIBRATION in allowed
        return metric in allowed or metric in bound_names(allowed)

    def allows_histogram(self, examples: int, *, has_errors: bool = False) -> bool:
        """Return whether the histogram of private metrics may be sent. `has_errors`: it may be that of a regression."""
        names = (NOISY_COUNTS, "rmse") if has_errors else (NOISY_COUNTS,)
        return all(map(self.allows_metric, names)) and examples >= self.min_examples

    def _check_table_options(self, parameters: Mapping[str, str]) -> None:
        """Check that the federation sets no options for reading the table that could evade the policy's rules."""
        table = self.spec.table
        own = self.own_parameters
        # With another unit, a federation could evade a limit such as minTimeStep.
        self._reserve_for_site("parameters", could_convert(parameters, own), parameters)
        if table is not None and table.columns is not None:
            self._reserve_for_site("table.columns", could_filter(parameters, own), parameters)
        if self.spec.refuses_similar_rows:  # Options such as table.names also change how rows are recognised.
            self._reserve_for_site("rowSets", could_filter(parameters, own), parameters)
        if table is not None and table.person is not None:
            self._reserve_for_site("table.person", could_rename(parameters, own), parameters)

    def _reserve_for_site(self, rule: str, names: Iterable[str], parameters: Mapping[str, str]) -> None:
        """Raise PolicyError for `rule` if the federation sets one of these parameters, which only the site may set.

        A value that the policy lists explicitly is allowed.
        """
        if not self.reserves_table_options:
            return
        allowed_values = self.spec.parameters or {}
        for name in names:
            if parameters[name] not in allowed_values.get(name, ()):
                advice = f"unless the policy's parameters list the value {parameters[name]!r}"
                raise PolicyError(rule, f"only the site may set the parameter {name!r}, {advice}")

    def _check_masks(self, offered: pb.SecureAggregation | None) -> None:
        """Check that the federation's secure aggregation is at least as strong as the policy requires."""
        if (required := self.spec.secure_aggregation) is None:
            return
        if offered is None:
            raise PolicyError("secureAggregation", "this learner's updates would not be masked")
        if offered.min_contributors < required.min_contributors:
            raise PolicyError(
                "secureAggregation.minContributors",
                f"the federation has {offered.min_contributors}, and must have {required.min_contributors} or more",
            )

    @property
    def _requires_private_metrics(self) -> bool:
        return self.spec.differential_privacy is not None and self.spec.differential_privacy.metrics == "Private"

    def _check_metrics(self, terms: Terms) -> None:
        if self._requires_private_metrics and not terms.private_metrics:
            problem = "an evaluator's metrics are exact" if terms.evaluator else "the federation must set it to Private"
            raise PolicyError("differentialPrivacy.metrics", problem)

    def _check_sizes(self, terms: Terms) -> None:
        """With private metrics, check that the federation cannot influence the numbers of examples.

        These numbers are exact and cost no budget. They would count the rows with a given value if the federation could
        have those rows dropped as missing, or held out together as one person.
        """
        if not (self._requires_private_metrics and terms.table):
            return
        federation_person = json.loads(terms.table).get("person")
        policy_person = self.spec.table.person if self.spec.table else None
        if federation_person and not policy_person:
            raise PolicyError("table.person", "with private metrics, the policy must name the column of the persons")
        options = could_filter(terms.parameters, self.own_parameters)
        self._reserve_for_site("differentialPrivacy.metrics", options, terms.parameters)

    def _check_budget(self, offered: pb.DifferentialPrivacy | None) -> None:
        """Check that the federation's differential privacy is at least as strong as the policy requires."""
        if (required := self.spec.differential_privacy) is None:
            return
        if offered is None:
            raise PolicyError(
                "differentialPrivacy", f"the federation must set it, with unit {required.unit or 'Example or Person'}"
            )
        if required.unit == "Person" and not offered.persons:
            raise PolicyError("differentialPrivacy.unit", "the federation has Example, and must have Person")

        if offered.colluders and required.shared_noise is None:
            raise PolicyError(
                "differentialPrivacy.sharedNoise",
                "the federation shares the noise, so ε would rest on the masks, which the policy does not allow",
            )
        if required.shared_noise is not None and 0 < offered.colluders < required.shared_noise.min_colluders:
            raise PolicyError(
                "differentialPrivacy.sharedNoise.minColluders",
                f"the federation has {offered.colluders}, and must have {required.shared_noise.min_colluders} or more",
            )

        limits = (("maxEpsilon", offered.epsilon, required.max_epsilon), ("delta", offered.delta, required.delta))
        for name, value, limit in limits:
            if value > float(limit):
                raise PolicyError(f"differentialPrivacy.{name}", f"the federation has {value:g}, and may have {limit}")

        if offered.private_evaluations:
            with suppress(BudgetSpentError):
                # The training and the metrics can each cost this much, and the data set's record adds them up.
                total_epsilon = epsilon_of(2 * metrics_cost(offered.epsilon, offered.delta), float(required.delta))
                if total_epsilon > float(required.max_epsilon):
                    raise PolicyError(
                        "differentialPrivacy.maxEpsilon",
                        f"training and private metrics have ε {offered.epsilon:g} each, which add up to "
                        f"{total_epsilon:.3g} in the data set's record, and may have {required.max_epsilon}",
                    )


def check_table_size(recipe: Recipe, max_columns: int | None, max_values: int | None, advice: str = "") -> None:
    """Check the number of columns, and that of each category's values. Derived columns count too."""
    columns = recipe.columns
    problems = []
    if max_columns is not None and len(columns) > max_columns:
        problems.append(("table.maxColumns", f"the federation has {len(columns)}, and may have {max_columns}"))
    for name, column in columns.items():
        count = len(column.values or ())
        if max_values is not None and count > max_values:
            problems.append(("table.maxValues", f"column {name!r} has {count}, and may have {max_values}"))
            break
    if problems:
        (first, problem), *others = problems
        raise PolicyError(first, "; ".join([problem, *map(": ".join, others)]) + advice)


def _first_unlisted(values: Iterable[pb.Value], patterns: Sequence[str] | None) -> str | None:
    """Return the name of the first value that matches none of a policy's patterns, or None if all match one."""
    for value in values:
        if not any(fnmatchcase(value.name, pattern) for pattern in patterns or ()):
            return value.name
    return None


def withhold_metrics(
    message: pb.Evaluation | pb.TrainingReport,
    examples: int,
    least: int,
    warn: Warn,
    allows: Callable[[str], bool] = lambda name: True,
) -> None:
    """Delete the metrics that are not allowed, and those of fewer than `least` examples, which cause a warning.

    `examples` is the number behind a metric that does not have its own.
    """

    def drop[Figure: (model_pb2.Metric, pb.MetricSums)](metrics: MutableSequence[Figure]) -> None:
        for index, metric in reversed(list(enumerate(metrics))):
            if not allows(metric.name):
                del metrics[index]
            elif _fewest_examples(metric, examples) < least:
                warn("MetricsWithheld", "metrics of fewer examples or persons than the site's minExamples are not sent")
                del metrics[index]

    drop(message.metrics)
    if isinstance(message, pb.Evaluation):
        drop(message.local_baseline)
        drop(message.sums)
    message.undefined_metrics[:] = [name for name in message.undefined_metrics if examples >= least and allows(name)]


def _fewest_examples[Figure: (model_pb2.Metric, pb.MetricSums)](metric: Figure, examples: int) -> int:
    """Return the number of examples behind a metric. The sums of Dice show each class, so its rarest one decides."""
    examples = min(metric.examples or examples, examples)
    if isinstance(metric, pb.MetricSums) and metric.name == DICE:
        cases, _ = sums_of(DICE, metric.values)
        return int(cases[cases > 0].min(initial=examples))
    return examples
