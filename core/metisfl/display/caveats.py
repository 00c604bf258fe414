"""Words what a user must know before relying on a run's result. Pure.

The controller states these caveats in its document and tells them to the sites. The operator and all displays pass them
on, also those of a kind that they do not know. So a new caveat only needs a kind and a text here.
"""

from collections.abc import Iterable, Sequence, Set
from enum import StrEnum

from metisfl.api.documents import BestVersion, Caveat, FederationDocument, MetricValue, WarningDocument
from metisfl.display.formatting import evaluators_name
from metisfl.display.rows import examples_today
from metisfl.faults import Fault, RunFaults
from metisfl.metrics.pooled import CELL_METRICS
from metisfl.metrics.private import NoisyCounts
from metisfl.metrics.tokens import UNKNOWN
from metisfl.spec import FederationSpec
from metisfl.spec.table import TableSpec
from metisfl.spec.termination import MetricSource
from metisfl.text import listed


class CaveatKind(StrEnum):
    UNTRAINED = "Untrained"
    UNIMPROVED = "Unimproved"
    FEWER_EXAMPLES = "FewerExamples"
    CHOICE = "Choice"
    NAMED_MODELS = "NamedModels"
    PERSONAL_TENSORS = "PersonalTensors"
    RARE_WORDS = "RareWords"
    POOLED_VALUES = "PooledValues"
    MEAN_OF_SITES = "MeanOfSites"
    MEAN_OF_EVALUATORS = "MeanOfEvaluators"
    WEIGHTED_BY_EXAMPLES = "WeightedByExamples"
    ACCEPTED_FAULTS = "AcceptedFaults"
    MISCOUNTED_EVENTS = "MiscountedEvents"


UNTRAINED = Caveat(
    kind=CaveatKind.UNTRAINED,
    text="the result is untrained: it is version 0, and no round has improved on these initial weights",
)
UNIMPROVED = Caveat(
    kind=CaveatKind.UNIMPROVED, text="the result is the initial model, because no round has improved on it"
)
NAMED_MODELS = Caveat(
    kind=CaveatKind.NAMED_MODELS,
    text="the metrics are those of the model that the rule gave to each learner, and not of the global one",
)
PERSONAL_TENSORS = Caveat(
    kind=CaveatKind.PERSONAL_TENSORS,
    text="the global model lacks the sites' personal tensors; the metrics are those of their complete models",
)


def caveats_of(document: FederationDocument, *, has_stopped: bool) -> list[Caveat]:
    """Return the caveats that a document states.

    `has_stopped` says that no later version will come, which the controller of an interrupted run did not know.
    """
    caveats = document.caveats or []
    return caveats + _fewer_examples(document) if has_stopped and not document.state.final else caveats


def derived_caveats(document: FederationDocument, *, has_all_learners: bool = True) -> list[Caveat]:
    """Return the caveats that follow from the other fields of a document."""
    caveats = version_caveats(
        document.result_version,
        is_untrained=document.result is not None and document.result.untrained,
        rounds=document.committed_rounds,
        best=document.best,
        has_named_models=bool(document.named_models),
        has_personal_tensors=document.has_personal_tensors,
    )
    return caveats + _fewer_examples(document) if document.state.final and has_all_learners else caveats


def _fewer_examples(document: FederationDocument) -> list[Caveat]:
    """Return the caveat of a run that has stopped, if its learners have gained examples since its result."""
    last, trained_on = document.global_model, document.trained_on
    is_earlier = last is not None and document.result_version not in (0, last.version)
    examples = examples_today(document)
    if not is_earlier or trained_on is None or trained_on.examples >= examples:
        return []
    text = (
        f"the result was trained on {trained_on.examples:,} of today's {examples:,} training examples, and no later "
        "version has beaten it; a new run with it as initialModel may do better"
    )
    return [Caveat(kind=CaveatKind.FEWER_EXAMPLES, text=text)]


def version_caveats(
    version: int | None,
    *,
    is_untrained: bool,
    rounds: int,
    best: BestVersion | None,
    has_named_models: bool,
    has_personal_tensors: bool,
) -> list[Caveat]:
    """Return the caveats of `version` as the result of a run with so many committed `rounds`.

    Sites get these too, so they must reveal neither the names of other models nor the size of other sites' data.
    """
    if version is None:
        return []
    caveats = []
    if is_untrained:
        caveats.append(UNTRAINED)
    elif version == 0 and rounds:
        caveats.append(UNIMPROVED)
    if best is not None and best.version == version and best.remark:
        caveats.append(Caveat(kind=CaveatKind.CHOICE, text=best.remark))
    if has_named_models:
        caveats.append(NAMED_MODELS)
    if has_personal_tensors:
        caveats.append(PERSONAL_TENSORS)
    return caveats


def text_caveats(table: TableSpec | None) -> list[Caveat]:
    """Return what a model that is trained on the texts of this table shows of them, if it has texts."""
    if table is None or table.text is None:
        return []
    least = table.text.min_texts_or_default
    if least > 1:
        texts = f"at least {least} texts, which can all be about one person"
        if table.person:
            texts = f"the texts of at least {least} persons"
        text = f"the model can show which words a site has in {texts}"
    elif table.text.frozen_encoder:
        text = "the model's head has learned from every word, so it can give a hint of an unusual training text"
    else:
        text = "the model can show whether a rare word, such as a name, was in a training text"
    return [Caveat(kind=CaveatKind.RARE_WORDS, text=f"{text}; masks do not prevent that")]


def pooling_caveats(spec: FederationSpec) -> list[Caveat]:
    """Return the caveat of statistics and models for which external sites may have pooled declared values."""
    if spec.table is None:
        return []
    names = [repr(column.name) for column in spec.table.columns if column.other is not None]
    if not (names and any(group.external for group in spec.learner_groups)):
        return []
    if spec.analyses or spec.noise.facts.at_learners:  # Sites pool nothing that these read.
        return []
    text = (
        f"in {listed(names)}, an external site may count a declared value as other if fewer than "
        f"{spec.table.min_count} of its persons have it; its count, training and metrics then miss these rows"
    )
    return [Caveat(kind=CaveatKind.POOLED_VALUES, text=text)]


def mean_caveats(names: Set[str], problem: str, source: MetricSource) -> list[Caveat]:
    """Return the caveat for the metrics `names`, which lack a total of the sites' counts. `problem` says why."""
    if not names:
        return []
    is_of_evaluators = source is MetricSource.EVALUATORS
    effects = []
    if means := sorted(names - CELL_METRICS):
        whose = "evaluators'" if is_of_evaluators else "sites'"
        effects.append(f"{listed(means)}: the mean of the {whose} own values, not pooled over all examples")
    if cells := sorted(names & CELL_METRICS):
        effects.append(f"{listed(cells)}: left out{' for evaluators' if is_of_evaluators else ''}")
    if is_of_evaluators:
        problem = "evaluators have no masks"
    cause = "Sites send the counts behind these only in a masked total, unless they allow metricDetails"
    text = f"{'; '.join(effects)}. {cause}, and {problem or 'that is taken only when a run completes'}"
    return [Caveat(kind=CaveatKind.MEAN_OF_EVALUATORS if is_of_evaluators else CaveatKind.MEAN_OF_SITES, text=text)]


def token_caveats(metrics: Iterable[MetricValue], evaluator_metrics: Iterable[MetricValue]) -> list[Caveat]:
    """Return the caveat of a result whose means over tokens are weighted by the sites' examples."""
    names = [metric.name for metric in metrics if metric.tokens == UNKNOWN]
    names += [evaluators_name(metric.name) for metric in evaluator_metrics if metric.tokens == UNKNOWN]
    if not names:
        return []
    text = (
        f"{listed(names)}: not the mean over all held-out tokens, because the sites are weighted by their examples. A "
        "study keeps that weighting once a site has sent no number of tokens. Release 0.11.0 sends none, and nor does "
        "a site with --no-sums, or whose policy lists metrics without perplexity"
    )
    return [Caveat(kind=CaveatKind.WEIGHTED_BY_EXAMPLES, text=text)]


def event_caveats(counts: NoisyCounts | None) -> list[Caveat]:
    """Return the caveat of a result whose private metrics show that it predicts far too few or too many events."""
    if counts is None or (events := counts.miscounted_events()) is None:
        return []
    observed, predicted = events
    direction, bound = ("low", "most") if predicted < observed else ("high", "least")
    text = (
        f"as risks, the model's scores are far too {direction}: they predict at {bound} {predicted:,} events among the "
        f"held-out examples, which have about {observed:,}. Use them only to rank, or recalibrate them"
    )
    return [Caveat(kind=CaveatKind.MISCOUNTED_EVENTS, text=text)]


def fault_caveats(accept: Iterable[Fault] | None, warnings: Iterable[WarningDocument]) -> list[Caveat]:
    """Return the caveat for the faults that have occurred, and that the spec or a site accepts."""
    text = RunFaults.of(None, accept, (warning.reason for warning in warnings)).caveat
    return [Caveat(kind=CaveatKind.ACCEPTED_FAULTS, text=text)] if text else []


def result_facts(
    version: int | None,
    caveats: Sequence[Caveat],
    named_models: Sequence[str],
    *,
    if_earlier: str | None,
) -> list[tuple[str, str]]:
    """Return the labels and texts with which `metisfl status` describes a result, in a folder or in a cluster.

    `if_earlier` follows the number of the version. It is None if the result is the last version.
    """
    facts = []
    texts = {caveat.kind: caveat.text for caveat in caveats}
    if choice := texts.pop(CaveatKind.CHOICE, None):
        facts.append(("result", f"version {version}: {choice}"))
    elif if_earlier is not None and CaveatKind.UNTRAINED not in texts:
        facts.append(("result", f"version {version}{if_earlier}"))
    if named_models and (text := texts.pop(CaveatKind.NAMED_MODELS, None)):
        facts.append(("models", f"{listed(named_models)}; {text}"))
    return facts + [("note", text) for text in texts.values()]
