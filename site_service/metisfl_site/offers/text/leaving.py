"""What can leave a site in a study, for the steward who approves it. Pure.

The list has an entry for every kind of message in the ledger, so a new kind cannot be left out.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import assert_never

from metisfl.schemes import Scheme
from metisfl.sites.messages import Message
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.analyses import TYPES, Family
from metisfl.spec.noise import noise_of
from metisfl.text import plural
from metisfl_site.offers.settings import Dataset
from metisfl_site.offers.text.summary import row

_PROTECTION = {
    Scheme.CLEAR: "not masked: the coordinator can read each one",
    Scheme.MASKS: "masked: the coordinator reads only sums of at least {} updates",
    Scheme.CKKS: "encrypted: the coordinator cannot read them; sites read means of at least {} updates",
    Scheme.SWARM: "encrypted: the coordinator cannot read them; the sites that merge them read each one",
}
_LIMITS = (
    "two results whose rows or groups differ by one person can show that person",
    "the digits of curves and means can give a hidden count or a rare value",
    "some sums of a few sites are not withheld, such as counts of missing values",
    "the manual's page 'What results can show' lists the other limits",
)
"""The most important of the limits that docs/privacy/disclosure.md lists under "Limits"."""
_TRUSTED = "the coordinator sees exact totals, also of groups that results hide, and is trusted with them"
_LEAVES_OUT_SUBGROUP = "regressionDetails: this site leaves out a small subgroup, whose sums can follow by subtraction"
_REFUSES_SUBGROUP = "this site refuses that model if it has a small subgroup"
_NOT_MASKED = "not masked: the coordinator reads this site's own values, which can show counts of a few persons"


def leaving(terms: StudyTerms, dataset: Dataset) -> Iterator[str]:
    """Yield the rows that describe what the learner sends, if the code opens no connections of its own."""
    for kind in Message:
        yield from _rows(kind, terms, dataset)


def sends_initial_model(terms: StudyTerms, dataset: Dataset) -> bool:
    """Return whether the site can be asked for the weights with which the study begins."""
    return terms.trains and terms.initial_model_from_learner and dataset.policy.send_initial_model


def _rows(kind: Message, terms: StudyTerms, dataset: Dataset) -> Iterator[str]:
    """Yield the rows that describe one kind of message, or nothing if the study does not send it."""
    match kind:
        case Message.SUMS:
            yield from _sums(terms, dataset)
        case Message.READY:
            yield from _ready(terms)
        case Message.STATISTICS:
            yield from _statistics(terms)
        case Message.FROZEN:
            if sends_initial_model(terms, dataset):
                yield row("fixed part", "the tensors that are not trained, if this site is asked; not protected")
        case Message.MODEL:
            if sends_initial_model(terms, dataset):
                yield row("first model", "the weights before training, if this site is asked; not protected")
            if terms.trains and terms.scheme is Scheme.SWARM:
                yield row("merged", "the encrypted mean of several sites' updates, if this site is asked to merge")
        case Message.UPDATE:
            yield from _updates(terms)
            if terms.trains and (names := dataset.policy.sent_values):
                yield row("values", f"whatever the code returns under the names {', '.join(names)}; not protected")
        case Message.MASKING:
            if terms.scheme.facts.masked:
                yield row("mask keys", "public keys and shares of secrets for the masks, which contain no data")
        case Message.EVALUATION:
            if terms.kind.facts.has_model and not terms.masked_metrics:
                yield from _metrics(terms, dataset)
        case Message.MASKED_METRICS:
            if terms.kind.facts.has_model and terms.masked_metrics:
                yield from _masked_metrics(terms, dataset)
        case Message.MASKED_VOTE:
            if terms.trains and terms.masked_metrics and dataset.policy.masked_votes:
                yield row("votes", "while a site is absent: whether a version is better here than the best one so far")
                yield row("", "masked, but the coordinator may be able to tell this site's vote; never its metrics")
        case Message.CODE:
            yield row("software", "the checksum of the code, the release of MetisFL and the name of the framework")
        case Message.WARNING:
            yield row("warnings", f"their names, {_message_or_none(dataset)}")
        case Message.LEAVE:
            yield row("presence", "when this site connects, its progress, and why it pauses, declines or leaves")
        case Message.FAILURE:
            yield row("errors", f"type, file and line, {_message_or_none(dataset)}")
        case _:
            assert_never(kind)


def _message_or_none(dataset: Dataset) -> str:
    return "and the message" if dataset.share_errors else "no message"


def _ready(terms: StudyTerms) -> Iterator[str]:
    """Yield the rows that describe what a learner reports about its data and model when it is ready."""
    if not terms.analyses:
        yield row("sizes", "the numbers of training and test examples, and the names and shapes of tensors")
    if terms.kind.facts.has_model:
        yield row("names", "the names of the model's classes and input columns, as readable text")
        yield row("", "if the code takes these names from the data, they can show a rare class at this site")
        yield row("", "checksums of its vocabularies, and of the tensors that it does not train")


def _updates(terms: StudyTerms) -> Iterator[str]:
    if terms.trains:
        yield row("updates", f"trained weights, at most {terms.most_trainings} times with repeated tasks")
        yield row("", _PROTECTION[terms.scheme].format(terms.min_contributors))
        yield row("", _noise(terms))
        yield row("", "with each update: the numbers of examples and steps, and the training time")


def _sums(terms: StudyTerms, dataset: Dataset) -> Iterator[str]:
    """Yield the rows that describe the sums which the study's analyses send, and what their results can show."""
    if not terms.analyses or terms.table is None:
        return
    masking = f"masked among {terms.min_contributors} or more sites" if terms.scheme.facts.masked else "not masked"
    yield row("sums", f"exact, {masking}; table.minCount is {terms.table.min_count}")
    yield row("", "the number of rows, and which columns have values")
    yield from (row("", f"{entry.name}: {TYPES[entry.type].sums}") for entry in terms.analyses)
    if any(entry.weights for entry in terms.analyses):
        yield row("", "with weights: the sums of a Table by treatment, and sums of weights, also of single rows")
    if any(entry.heterogeneity for entry in terms.analyses):
        yield row("", "with heterogeneity: this site's own estimates and their variances")
        if any(entry.heterogeneity and entry.family is Family.GAUSSIAN for entry in terms.analyses):
            yield row("", "with heterogeneity of a linear model: also the sum of this site's squared residuals")
        if dataset.policy.show_own_sums:
            yield row("", "showOwnSums: these estimates leave unmasked, and results show them with this site's name")
    sends_cells = dataset.policy.allows_regression_details(masked=terms.scheme.facts.masked)
    if sends_cells and any(entry.is_regression for entry in terms.analyses):
        yield row("", "regressionDetails: the persons and events in each group that a term compares, even if few")
    if any(entry.subgroups for entry in terms.analyses):
        yield row(
            "", "with subgroups: the sums of a model with their interaction, and the rows and events of its cells"
        )
        if not terms.scheme.facts.masked:
            yield row("", _LEAVES_OUT_SUBGROUP if sends_cells else _REFUSES_SUBGROUP)
    if any(entry.reports_performance for entry in terms.analyses):
        yield row("", "with performance or validation: histograms of predicted risks by outcome, also of single rows")
        if sends_cells:
            yield row("", "regressionDetails: the events and the sum of the risks in each decile, also of single rows")
            yield row("", "regressionDetails: the number of risks below each point near a decile, and the Brier score")
        else:
            merging = "" if terms.scheme.facts.masked else ", which are merged to hide small counts"
            yield row("", f"with these: the events and the sum of the risks in ten bins{merging}")
    if any(entry.baseline for entry in terms.analyses):
        yield row("", "with a baseline: the events and the time at risk in each piece")
    yield row("trust", _TRUSTED)
    yield row("results", _results(terms, dataset))
    first_limit, *other_limits = _LIMITS
    yield row("limits", first_limit)
    yield from (row("", limit) for limit in other_limits)


def _statistics(terms: StudyTerms) -> Iterator[str]:
    """Yield the rows that describe what the study's criteria and column statistics reveal about the site's table."""
    has_filtered_statistics = terms.where and terms.has_statistics
    has_filtered_analysis = any(terms.where or analysis.where for analysis in terms.analyses or ())
    if has_filtered_statistics or has_filtered_analysis:
        yield row("criteria", "how many rows each has excluded, even if few; results merge small counts")
    if not terms.has_statistics or terms.table is None:
        return

    masking = "masked" if terms.scheme.facts.masked else "not masked"
    if terms.table.is_private:
        yield row("statistics", f"counts, means and spreads of the columns, with noise from this site, {masking}")
        return
    contents = "counts, means, spreads and histograms of the columns"
    if terms.table.person:
        contents += ", and of the rows per person"
    yield row("statistics", f"{contents}, {masking}; table.minCount is {terms.table.min_count}")
    yield row("trust", _TRUSTED)
    yield row("limits", "bins, and a column that is constant at each site, can show one site's counts")


def _metrics(terms: StudyTerms, dataset: Dataset) -> Iterator[str]:
    """Yield the rows that describe the metrics which the study's evaluations send."""
    if terms.differential_privacy is not None and (versions := terms.differential_privacy.private_evaluations):
        yield row("metrics", f"a histogram of predictions with noise from this site, for {plural(versions, 'version')}")
        return
    if dataset.policy.metrics == []:
        yield row("metrics", "none: the policy withholds them")
        return
    names = "all that the code reports" if dataset.policy.metrics is None else ", ".join(dataset.policy.metrics)
    yield row("metrics", f"{names}; exact, from at most {terms.most_evaluations} evaluations")
    if terms.local_baseline:
        yield row("", "also those of a model that is trained on this site's data alone")
    if dataset.share_sums:
        yield row("", "with the sums behind pooled metrics, such as the number of examples in each class")
    yield row("", _NOT_MASKED)
    if dataset.policy.secure_aggregation is not None:
        yield row("warning", "the policy requires masks, which do not cover metrics; `metrics: []` withholds them")


def _masked_metrics(terms: StudyTerms, dataset: Dataset) -> Iterator[str]:
    policy = dataset.policy
    names = "all that the code reports"
    if policy.metrics is not None:
        names = ", ".join(dict.fromkeys([*policy.metrics, *(policy.masked_metrics or ())]))
    if not names:
        yield row("metrics", "none: the policy withholds them; its maskedMetrics can allow totals over several sites")
        return
    yield row("metrics", f"{names}; from at most {terms.most_evaluations} evaluations")
    yield row("", f"masked: the coordinator reads only exact totals over at least {terms.min_contributors} sites")
    yield row("", "all totals of this study cover the same sites, so there are none while one of them is away")


def _results(terms: StudyTerms, dataset: Dataset) -> str:
    """Describe what the results withhold, as docs/privacy/disclosure.md promises it."""
    if not terms.scheme.facts.masked:
        sites = "may show this site's own sums"
    elif dataset.policy.show_own_sums:
        sites = "may show this site's own sums, as its policy has showOwnSums"
    else:
        sites = f"withhold groups and values of fewer than {terms.min_contributors} sites"
    return f"built-in types withhold what shows fewer than minCount persons, and {sites}; not so a modified controller"


def _noise(terms: StudyTerms) -> str:
    """Describe the noise that differential privacy adds to the updates, if any."""
    privacy = terms.differential_privacy
    values = {"unit": privacy.unit.lower(), "budget": f"ε {privacy.epsilon}, δ {privacy.delta}"} if privacy else {}
    return noise_of(privacy).facts.summary.format(**values, colluders=privacy and privacy.colluders)
