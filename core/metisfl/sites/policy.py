"""A site's policy file: what a federation may ask of the site's learners.

The site writes it, and it is never sent. `metisfl_learner.privacy.rules` enforces it.

A policy allows nothing that was added after it was written. So a new kind of answer needs a new field, or a new value
of one, and is refused without it.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, Field

from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.analyses import AnalysisType
from metisfl.spec.fields import (
    Entrypoint,
    MetricName,
    ObjectName,
    ParameterKey,
    ParameterValue,
    PositiveDecimalString,
    PositiveFraction,
    SpecModel,
)
from metisfl.spec.privacy import MAX_LEARNERS, MetricsMode
from metisfl.spec.problems import SpecError, path_text
from metisfl.spec.reading.documents import misread_keys, plain, read_documents
from metisfl.spec.reading.validation import validate
from metisfl.spec.table import Text, comparable

KIND = "SitePolicy"

_Count = Annotated[int, Field(ge=0, le=1_000_000_000)]
_Values = Annotated[list[ParameterValue], Field(max_length=1000)]


_ValueNames = Annotated[list[Annotated[str, Field(min_length=1, max_length=512)]], Field(max_length=1000)]


def _below_one(text: str) -> str:
    if float(text) >= 1:
        raise ValueError("must be below 1")
    return text


def _type_or_entrypoint(text: str) -> str:
    built_in_types = [kind.value for kind in AnalysisType if kind is not AnalysisType.CUSTOM]
    if text not in built_in_types and ":" not in text:
        raise ValueError(
            f"must be one of {', '.join(built_in_types)}, or the entrypoint of a custom analysis, as module:Class"
        )
    return text


_Analysis = Annotated[str, Field(max_length=256), AfterValidator(_type_or_entrypoint)]


def _study_and_code(text: str) -> str:
    if not re.fullmatch(r".+/[0-9a-f]{12}", text):
        raise ValueError("must be a study's name and code as its refusal shows them, such as relapse/4f1c09aa27d3")
    return text


_Exception = Annotated[str, Field(max_length=300), AfterValidator(_study_and_code)]


class MaskingPolicy(SpecModel):
    min_contributors: Annotated[int, Field(ge=3, le=MAX_LEARNERS)] = 3
    """Minimum number of updates in a sum. A modified controller could pose as the other contributors, unless the site
    uses identity keys."""

    require_attestations: bool | None = None
    """Whether the learner refuses to start without an identity key. With identity keys, all learners must always attest
    their model and settings, whatever this field says."""


class SharedNoisePolicy(SpecModel):
    min_colluders: Annotated[int, Field(ge=1, le=MAX_LEARNERS)] = 1
    """The lowest `sharedNoise.colluders` that a federation may set."""


class BudgetPolicy(SpecModel):
    """The site's own privacy budget, for all federations together."""

    max_epsilon: PositiveDecimalString
    """The largest ε that all federations together may spend on the data set."""

    delta: Annotated[PositiveFraction, AfterValidator(_below_one)] = "0.00001"
    """The δ of the site's budget, and the largest that a federation may set."""

    unit: Literal["Example", "Person"] | None = None
    """`Person`: the budget is that of a person, and federations must have this unit. Otherwise, it is that of a row,
    and both units are charged to it."""

    metrics: MetricsMode | None = None
    """`Private`: no exact metric may be sent."""

    shared_noise: SharedNoisePolicy | None = None
    """Allows federations in which the site adds only a share of the noise. The learner needs an identity key."""


class TablePolicy(SpecModel):
    """Limits for `spec.table`, with which a federation chooses what is read from the site's file."""

    columns: Annotated[list[Text], Field(max_length=10_000)] | None = None
    """Columns of the file that may be read, also by expressions. A federation then cannot change the options for
    reading the file."""

    max_columns: _Count | None = None
    """The most columns that a table may have, counting each of its `names`, derived columns and parts of dates. The
    sums of many columns can show a person whose values are known. The floor is 500."""

    max_values: _Count | None = None
    """The most values that one category may have, also a derived one or a part of a date. With many values, such as
    postcodes, most counts and weights describe one row. The floor is 250."""

    person: Text | None = None
    """The column that identifies persons. A federation with a table must have it as its `table.person`."""

    min_count: _Count | None = None
    """The lowest `table.minCount` that a federation may set. Results hide counts below that value, and so do the
    metrics `calibration` and `c_index`. The floor is 11."""

    other_values: bool | None = None
    """Whether a category with the field `other` is read as declared. A federation can then ask about one value of any
    column, such as a name. Without this field, each value of fewer than `minCount` persons also counts as `other`, and
    no target, expression or analysis may read such a column."""

    split_by_time: bool | None = None
    """Whether a federation may have `table.time`, and with it the part Elapsed. Its date chooses rows, and two dates
    reveal the rows between them. Without this field, it may not."""

    texts: bool | None = None
    """Whether a table may have columns of type Text. The model, and the counts and updates behind it, can show whether
    a rare word such as a name is in a text. Without this field, it may not."""

    min_texts: _Count | None = None
    """The lowest `table.text.minTexts` that a federation with texts may set. A value above 1 rules out pretrained
    encoders and differential privacy. Without this field, hashed words need 3, or differential privacy. Set `person`
    too, if a person can have several texts."""

    fine_tuning: bool | None = None
    """Whether a federation may train more than a linear head on texts with the encoding Raw. A fine-tuned encoder can
    remember single texts. Without this field, it may not."""

    report_units: bool | None = None
    """Whether the learner may tell the controller in which columns the site's values lie far from those of the other
    sites, even with masks. Without this field, only the site's log names them, and the fault `UnitsDiffer` names no
    column."""


class PolicySpec(SpecModel):
    """A permission that is not set allows nothing. A limit that is not set has its floor (`metisfl.sites.floors`), or
    else restricts nothing. docs/privacy/site-policy.md lists both."""

    dataset: ObjectName | None = None
    """Name of the site's data. Learners with the same name share one record of what has been spent."""

    entrypoints: Annotated[list[Entrypoint], Field(max_length=1000)] | None = None
    """Classes that may be imported."""

    parameters: Annotated[dict[ParameterKey, _Values], Field(max_length=1000)] | None = None
    """Parameters that the federation may set for the learner's class or for a custom analysis, each with its allowed
    values. `"*"` allows any value, and `{}` allows no parameters. Those that the site sets itself need not be
    listed. The federation may set `data` only to a value that is listed here, for which `"*"` does not count."""

    plain_updates: bool | None = None
    """Whether updates, and the sums of analyses and statistics, may leave without masks, encryption or this site's own
    noise, so that the coordinator reads them. Without this field, they may only with `join --allow-plain-updates`, or
    in a study that the steward has approved in person. `false` rules these out too."""

    metrics: Annotated[list[MetricName], Field(max_length=1000)] | None = None
    """Metrics that may be sent, so `[]` withholds all. The controller can read them, even if updates are masked. An
    analysis with `performance` or `validation` needs `auc` and `calibration`. The number of held-out tokens, by which
    a language model's loss is weighted, needs `perplexity`."""

    metric_details: bool | None = None
    """Whether histograms of scores, counts of classes, and precision, recall and F1 may leave without masks, as far as
    `metrics` allows them. They can show single examples. Without this field, they leave only in a masked total for the
    study's result, or with `join --allow-metric-details`. `false` rules that option out."""

    masked_metrics: Annotated[list[MetricName], Field(max_length=1000)] | None = None
    """Further metrics that may leave only in a masked total over several sites, in a federation with
    `privacy.secureAggregation.metrics: Masked`. Any masked total, also that of a result, includes `calibration` and
    `c_index` only if they are listed here, because the site does not hide its small counts in it."""

    intervals: bool | None = None
    """Whether the site adds the sums behind the result's intervals, calibration and decision curve to a masked total,
    or sends them with `metricDetails`. It then also sends its own intervals and its rounded number of events, from
    `table.minCount` events and non-events on. `metrics` and `maskedMetrics` still apply. Without this field, the site
    trains, but the metrics of all sites get no intervals."""

    fine_scores: bool | None = None
    """Whether those sums include a second histogram of scores, whose bins are 64 times narrower. It gives the AUC of
    risks that lie close together, and tells more examples apart. Without this field, such an AUC gets a wider
    interval."""

    subgroups: bool | None = None
    """Whether those sums may also leave for each value of the categories in a study's `table.subgroups`. A total can
    have small counts, which only the results hide. Without this field, the site trains, but the study gets no
    subgroups."""

    masked_votes: bool | None = None
    """Whether the site votes on the best version while masked metrics have no total, because a site is absent. A vote
    is masked, and says which of two versions is better here by a metric that may be in a total. Without this field, the
    site does not vote."""

    gradient_steps: bool | None = None
    """Whether a study with `training.gradientSteps` gets the gradient of all training examples, with a little noise,
    instead of a locally trained model. That gives a better model if the sites differ. Without this field, the site
    cannot take part in such a study."""

    language_models: bool | None = None
    """Whether a study may fine-tune or evaluate a language model on the site's conversations. The model can repeat its
    training texts word for word, also with masks. The site downloads the study's base model from Hugging Face, unless
    its own parameter `base` names a folder. Without this field, the site refuses such a study."""

    unrelated_texts: bool | None = None
    """The steward's statement that no two texts or conversations of the data set are about the same person. Without
    it, the site trains on them only if the study names their person, in `table.person` or for conversations in the
    parameter `person`."""

    received_values: _ValueNames | None = None
    """Names of the values that the federation's own rule may give to the learner's code, where `*` stands for any
    characters. Like parameters, they can change what the code does. Without this field, the rule may give none."""

    sent_values: _ValueNames | None = None
    """Names of the values that the learner's code may send with an update, where `*` stands for any characters. They
    have neither masks nor noise, and can hold anything. Without this field, none may leave."""

    min_examples: _Count | None = None
    """Minimum number of distinct examples behind an update, a metric or statistics. A learner with fewer held-out
    examples withholds its metrics, and continues. The floor is 11, for what leaves without masks or this site's own
    noise. Consent to plain updates lifts that floor for training examples. If persons are named, the floor counts them,
    and so does a stated limit for held-out metrics."""

    min_batch_size: _Count = 0
    """Minimum number of examples in one training step."""

    max_trainings: _Count | None = None
    """How many training tasks may run, over all federations."""

    max_evaluations: _Count | None = None
    """How many evaluation tasks may run, over all federations."""

    max_statistics: _Count | None = None
    """How often the statistics of a table may be collected, over all federations. A collection during which the learner
    restarts counts twice."""

    analyses: Annotated[list[_Analysis], Field(max_length=1000)] = []
    """Types of analyses that may run, and entrypoints of custom ones. Without this field, none may."""

    regression_details: Literal["Masked", "Always"] | None = None
    """Allows these further answers of a regression, which can cover a single row: the persons and events in each group
    that a term compares, the exact deciles of the predicted risks, the Brier score, and the sums of a model with a
    small subgroup. `Masked`: only in a study with masks. Without this field, the site sends none of them."""

    max_sums: _Count | None = None
    """How many queries of analyses may be answered, over all federations. A refusal by `rowSets` counts too."""

    expressions: bool | None = None
    """Whether a federation may have `where` and `derived`. Without this field, it may not."""

    row_sets: Literal["Warn", "Distinct"] | None = None
    """What happens if the rows of an analysis differ from those of an earlier one by fewer than `table.minCount`
    persons, or if a condition in an expression or the date of `table.time` singles out so few. `Warn`: the steward is
    told. `Distinct`: the study is refused, and no study may set the options for reading the file. The default is
    `Distinct` with `expressions` or `table.splitByTime`. Otherwise, the site only refuses exact analyses and statistics
    if its whole file differs by so few persons from one that it has answered for, and warns of the rest."""

    row_set_exceptions: Annotated[list[_Exception], Field(max_length=1000)] | None = None
    """Studies that `rowSets` does not refuse, each as its refusal has named it."""

    min_time_step: PositiveDecimalString | None = None
    """The smallest `timeStep` of a survival curve, and the shortest interval of a Cox analysis's `baseline`. If it is
    set, the site also refuses `medians` of the columns that the study uses as `time` or `exposure`. Other histograms
    are not limited."""

    show_own_sums: bool = False
    """Whether results may show a group or a value that fewer than `minContributors` sites have, despite masks. All
    the sites that have it must consent. The site also consents to analyses that leave it out, and to its own estimates
    being shown with its name in an analysis with `heterogeneity`."""

    send_initial_model: bool = True
    """Whether the learner may supply the initial model."""

    model_statistics: bool | None = None
    """Whether that model may have statistics of this site's examples, which all sites can then read: the first centres
    of k-means, or a scaler or `Normalization` layer that no masked sum can fit. Without this field, it may only with
    `join --allow-model-statistics`. `false` rules that option out."""

    send_statistics: bool = True
    """Whether the learner may contribute to the statistics of `spec.table`. If not, it can still join a federation that
    has already collected them."""

    merge: bool = True
    """Whether the learner may merge the updates of a swarm, for which it downloads and reads all of them."""

    table: TablePolicy | None = None
    """Limits for `spec.table`, with which a federation chooses what is read from the site's file."""

    secure_aggregation: MaskingPolicy | None = None
    """Updates must be masked. CKKS and swarms do not satisfy this."""

    differential_privacy: BudgetPolicy | None = None
    """Training must have differential privacy for each example or person, within the site's own budget."""

    def for_members(self) -> PolicySpec:
        """Return the part that the learners behind the site's own aggregator enforce, because the aggregator cannot see
        it: which columns and rows are read, the size of each step, and the privacy budget."""
        return PolicySpec(
            dataset=self.dataset,
            differential_privacy=self.differential_privacy,
            min_batch_size=self.min_batch_size,
            table=self.table,
            analyses=self.analyses,
            min_time_step=self.min_time_step,
            expressions=self.expressions,
            row_sets=self.row_sets,
            row_set_exceptions=self.row_set_exceptions,
        )

    @property
    def table_or_default(self) -> TablePolicy:
        return self.table or TablePolicy()

    @property
    def allows_texts(self) -> bool:
        return bool(self.table and self.table.texts)

    @property
    def allows_time_split(self) -> bool:
        return bool(self.table and self.table.split_by_time)

    @property
    def refuses_similar_rows(self) -> bool:
        lets_studies_choose_rows = bool(self.expressions) or self.allows_time_split
        return self.row_sets == "Distinct" or (self.row_sets is None and lets_studies_choose_rows)

    def allows_parameter(self, name: str, value: str) -> bool:
        return self.parameters is None or not {value, "*"}.isdisjoint(self.parameters.get(name, ()))

    def allows_regression_details(self, *, masked: bool) -> bool:
        return self.regression_details == "Always" or (masked and self.regression_details == "Masked")

    @property
    def protected_person(self) -> str | None:
        """The column that identifies the persons whom the privacy budget protects, in its comparable form.

        It is empty if the policy names no such column, and None unless the policy has a budget with unit Person.
        """
        if self.differential_privacy is None or self.differential_privacy.unit != "Person":
            return None
        return comparable((self.table and self.table.person) or "")


class _Metadata(SpecModel):
    name: Annotated[str, Field(max_length=253)] = ""


class PolicyFile(SpecModel):
    api_version: Literal["metisfl.dev/v1alpha1"]
    kind: Literal["SitePolicy"]
    metadata: _Metadata = _Metadata()
    spec: PolicySpec
    approved: StudyTerms | None = None
    """The terms that the steward has approved, written by `metisfl site serve`. They are part of this file so that a
    learner that cannot enforce them refuses the file."""


def read_policy(path: Path) -> PolicySpec:
    """Read the `spec` of a policy file. Raises SpecError if the file cannot be read or is not a valid policy."""
    return read_policy_file(path).spec


def read_policy_file(path: Path) -> PolicyFile:
    """Read a whole policy file. Raises SpecError if the file cannot be read or is not a valid policy."""
    return read_object(path, PolicyFile, KIND, "site policy")


def read_object[Object: SpecModel](path: Path, model: type[Object], kind: str, what: str) -> Object:
    """Read a YAML file that must hold exactly one object of this `kind`, and validate it as `model`.

    `what` is the name of such an object in messages. Raises SpecError.
    """
    try:
        documents = [document for document in read_documents(path) if document is not None]
    except OSError as error:
        raise SpecError([f"cannot be read: {error.strerror or error}"]) from error
    only_document = documents[0] if len(documents) == 1 else None
    if not isinstance(only_document, dict) or only_document.get("kind") != kind:
        raise SpecError([f"this is no {what}: it must hold one object of kind {kind}"])

    plain_values = plain(only_document)
    if problems := [*misread_keys(only_document), *_empty_fields(plain_values)]:
        raise SpecError(problems)
    return validate(model, only_document, needs_quotes=False)


def _empty_fields(mapping: dict[str, Any], path: tuple[str, ...] = ()) -> Iterator[str]:
    """Yield a problem for each field without a value. It would restrict nothing, although its author meant it to."""
    for key, value in mapping.items():
        if value is None:
            yield f"{path_text((*path, key))}: has no value; give it one, such as [] or {{}}, or remove it"
        elif isinstance(value, dict):
            yield from _empty_fields(value, (*path, key))
