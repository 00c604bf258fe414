"""What can leave a site in a study, for the steward who approves it. Pure.

`KINDS` has one row for each kind of message in the ledger. A row decides once whether the study sends that kind, and
describes it both in plain words and in detail. What really leaves is decided by `metisfl_learner.privacy.gate`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from metisfl.display.caveats import text_caveats
from metisfl.metrics.pooled import PERPLEXITY
from metisfl.metrics.private import METRICS
from metisfl.schemes import Scheme
from metisfl.sites.floors import FLOORS
from metisfl.sites.language_models import REPEATS_TEXTS, has_language_model
from metisfl.sites.messages import Message
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.analyses import TYPES, Family
from metisfl.spec.noise import noise_of
from metisfl.text import plural
from metisfl_site.offers.settings import Dataset
from metisfl_site.offers.text.summary import row


class Plain(NamedTuple):
    """A sentence for readers who do not program."""

    text: str


_Lines = Iterator[str | Plain]
"""The description of one kind of message: sentences in plain words, and details that `summary.row` has made."""


class _Protection(NamedTuple):
    detail: str
    plain: str


_PROTECTION = {
    Scheme.CLEAR: _Protection(
        "not masked: the coordinator can read each one",
        "The coordinator can read this site's contribution on its own.",
    ),
    Scheme.MASKS: _Protection(
        "masked: the coordinator reads only sums of at least {} updates",
        "They are masked: the coordinator can only read totals over {} or more participants.",
    ),
    Scheme.CKKS: _Protection(
        "encrypted: the coordinator cannot read them; sites read means of at least {} updates",
        "They are encrypted: the coordinator cannot read them, and the sites read averages of {} or more.",
    ),
    Scheme.SWARM: _Protection(
        "encrypted: the coordinator cannot read them; the sites that merge them read each one",
        "They are encrypted: the coordinator cannot read them, but the sites that combine them can.",
    ),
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
_BOUNDED = "the AUC is rounded, and an accuracy with few errors leaves only as bounds"
_LOSS = "the loss is exact, but if the site has few events, it leaves only in a masked total"
_MEASURES = "Measures of how well the model does on this site's data"


def leaving(terms: StudyTerms, dataset: Dataset) -> list[str]:
    """Return the rows that describe what the learner sends, if the code opens no connections of its own."""
    return [line for kind in Message for line in KINDS[kind](terms, dataset) if isinstance(line, str)]


def in_plain_words(terms: StudyTerms, dataset: Dataset, kinds: Iterable[Message] = Message) -> list[str]:
    """Return the sentences that describe what the learner sends of these kinds. Several kinds can share a sentence."""
    lines = (line for kind in kinds for line in KINDS[kind](terms, dataset))
    return list(dict.fromkeys(line.text for line in lines if isinstance(line, Plain)))


def _ready(terms: StudyTerms, _: Dataset) -> _Lines:
    if not terms.analyses:
        yield row("sizes", "the numbers of training and test examples, and the names and shapes of tensors")
    if terms.kind.facts.has_model:
        yield Plain(
            "The names of the model's classes and input columns, as readable text. If the program takes them from the "
            "data, they can show that a rare diagnosis occurs here."
        )
        yield row("names", "the names of the model's classes and input columns, as readable text")
        yield row("", "if the code takes these names from the data, they can show a rare class at this site")
        yield row("", "checksums of its vocabularies, and of the tensors that it does not train")


def _initial(terms: StudyTerms, dataset: Dataset, label: str, part: str) -> _Lines:
    """Describe a part of the model with which the study begins, if the site can be asked for it."""
    if terms.trains and terms.initial_model_from_learner and dataset.policy.send_initial_model:
        yield Plain("If this site is asked: the model as the program creates it, before training. It is not protected.")
        yield row(label, f"{part}, if this site is asked; not protected")


def _frozen(terms: StudyTerms, dataset: Dataset) -> _Lines:
    return _initial(terms, dataset, "fixed part", "the tensors that are not trained")


def _model(terms: StudyTerms, dataset: Dataset) -> _Lines:
    with_statistics = " with any statistics of this site's rows in them" if dataset.policy.model_statistics else ""
    yield from _initial(terms, dataset, "first model", f"the weights before training{with_statistics}")
    if terms.trains and terms.scheme is Scheme.SWARM:
        yield Plain("If this site is asked: the encrypted average of several sites' model updates.")
        yield row("merged", "the encrypted mean of several sites' updates, if this site is asked to merge")


def _updates(terms: StudyTerms, dataset: Dataset) -> _Lines:
    if not terms.trains:
        return
    protection = _protection(terms)
    yield Plain(f"Model updates: numbers learned from the data, which can reveal things about them. {protection.plain}")
    yield row("updates", f"trained weights, at most {terms.most_trainings} times with repeated tasks")
    yield row("", protection.detail)
    if terms.scheme.facts.readable_updates:
        yield from _consent(terms, dataset)
    yield from _noise(terms)
    for caveat in text_caveats(terms.table):
        yield Plain(f"The study trains on free text. No text is sent, but {caveat.text}.")
        yield row("free text", caveat.text)
    if has_language_model(terms.parameters):
        yield Plain(
            f"The study trains on conversations. No text is sent, but {REPEATS_TEXTS}. Whoever gets the model may "
            "be able to read names and other secrets that the conversations contain."
        )
        yield row("free text", REPEATS_TEXTS)
    if dataset.policy.gradient_steps and terms.differential_privacy is None:
        yield row("", "gradientSteps: an update may be the gradient of all rows, with noise that guarantees nothing")
    yield row("", "with each update: the numbers of examples and steps, and the training time")
    if names := dataset.policy.sent_values:
        yield Plain("Further values that the study's code computes from the data, without any protection.")
        yield row("values", f"whatever the code returns under the names {', '.join(names)}; not protected")


def _consent(terms: StudyTerms, dataset: Dataset) -> _Lines:
    """Say that an approval is the consent to plain updates, unless the policy has decided."""
    if terms.is_readable and dataset.policy.plain_updates is None:
        yield Plain("By approving this study, you allow the coordinator to read this site's own contribution.")
        yield row("consent", "by approving this study, you allow these to leave without masks, as plainUpdates would")


def _masking(terms: StudyTerms, _: Dataset) -> _Lines:
    if terms.scheme.facts.masked:
        yield Plain("Keys for the masks. They contain no data.")
        yield row("mask keys", "public keys and shares of secrets for the masks, which contain no data")


def _sums(terms: StudyTerms, dataset: Dataset) -> _Lines:
    """Describe the sums which the study's analyses send, and what their results can show."""
    if not terms.analyses or terms.table is None:
        return
    yield Plain(f"Exact counts and sums over rows. Some can describe few persons, or one. {_protection(terms).plain}")
    yield Plain("The coordinator sees the exact totals, also those that results hide, and is trusted with them.")
    masking = f"masked among {terms.min_contributors} or more sites" if terms.scheme.facts.masked else "not masked"
    yield row("sums", f"exact, {masking}; table.minCount is {terms.table.min_count}")
    yield from _consent(terms, dataset)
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


def _statistics(terms: StudyTerms, dataset: Dataset) -> _Lines:
    """Describe what the study's criteria and column statistics reveal about the site's table."""
    has_filtered_statistics = terms.where and terms.has_statistics
    has_filtered_analysis = any(terms.where or analysis.where for analysis in terms.analyses or ())
    if has_filtered_statistics or has_filtered_analysis:
        yield row("criteria", "how many rows each has excluded, even if few; results merge small counts")
    if not terms.has_statistics or terms.table is None:
        return

    how = "with random noise" if terms.table.is_private else "exact"
    yield Plain(f"Summaries of the columns, such as counts and averages ({how}).")
    masking = "not masked" if terms.is_readable else "masked"
    # Otherwise the consent is shown with the updates.
    consent = () if terms.trains and terms.scheme.facts.readable_updates else _consent(terms, dataset)
    if terms.table.is_private:
        yield row("statistics", f"counts, means and spreads of the columns, with noise from this site, {masking}")
        yield from consent
        return
    contents = "counts, means, spreads and histograms of the columns"
    if terms.table.person:
        contents += ", and of the rows per person"
    yield row("statistics", f"{contents}, {masking}; table.minCount is {terms.table.min_count}")
    yield from consent
    if terms.table.counts_buckets:
        which = "even if only one does" if terms.table.text and terms.table.text.min_texts == 1 else "if minTexts do"
        yield Plain(
            "How many texts use each word, under codes that hide no word that somebody can guess. The coordinator "
            f"reads {'them' if terms.is_readable else 'the totals of all sites'}, and they are not published."
        )
        yield row("word counts", f"how many texts use each bucket of hashed words, {which}; {masking}")
    yield row("trust", _TRUSTED)
    yield row("limits", "bins, and a column that is constant at each site, can show one site's counts")


def _metrics(terms: StudyTerms, dataset: Dataset) -> _Lines:
    if not terms.kind.facts.has_model or terms.masked_metrics:
        return
    if dataset.policy.metrics == []:
        yield row("metrics", "none: the policy withholds them")
        return
    privacy = terms.differential_privacy
    if privacy is not None and privacy.private_evaluations:
        yield from _private_metrics(privacy.private_evaluations, dataset)
        return
    sends_details = dataset.share_sums and dataset.policy.metric_details
    precision = "exact" if dataset.policy.metric_details else "exact, rounded or given as bounds"
    yield Plain(f"{_MEASURES}. They are {precision}. They are not masked, and can show counts of a few persons.")
    names = "all that the code reports" if dataset.policy.metrics is None else ", ".join(dataset.policy.metrics)
    yield row("metrics", f"{names}; from at most {terms.most_evaluations} evaluations")
    yield row("", "exact" if dataset.policy.metric_details else _BOUNDED)
    if not dataset.policy.metric_details:
        yield row("", "the loss is exact" if terms.is_readable and terms.trains else _LOSS)
    if terms.table is None and dataset.share_sums and PERPLEXITY in (dataset.policy.metrics or [PERPLEXITY]):
        yield row("", "with the number of held-out tokens, if a metric is a mean over tokens")
    if terms.local_baseline:
        yield row("", "also those of a model that is trained on this site's data alone")
    if sends_details:
        yield row("", "with the sums behind pooled metrics, such as the number of examples in each class")
    elif not dataset.policy.metric_details:
        yield row("", "without precision, recall, F1, histograms of scores and counts of classes")
    if dataset.policy.intervals and privacy is None:
        yield row(
            "", "with their 95 % intervals, those of calibration, and the events rounded to 5, unless these are few"
        )
        if sends_details:
            yield from _validation_sums(terms, dataset, "not masked")
    yield row("", _NOT_MASKED)
    if least := dataset.policy.min_examples or FLOORS.omitted_by(dataset.policy).min_examples:
        yield row("", f"none if the site holds out fewer than {least} examples")
    if dataset.policy.secure_aggregation is not None:
        yield row("warning", "the policy requires masks, which do not cover metrics; `metrics: []` withholds them")


def _private_metrics(versions: int, dataset: Dataset) -> _Lines:
    allowed = dataset.policy.metrics
    if allowed is not None and not set(METRICS) <= set(allowed):
        yield row("metrics", f"none: private metrics need all of {', '.join(METRICS)} in the policy's metrics")
    elif not dataset.share_sums:
        yield row("metrics", "none: private metrics need shareSums")
    else:
        yield Plain(f"{_MEASURES}, with random noise.")
        what = "a histogram of predictions, or a regression's clipped error, with noise from this site"
        yield row("metrics", f"{what}, for {plural(versions, 'version')}")


def _masked_metrics(terms: StudyTerms, dataset: Dataset) -> _Lines:
    policy = dataset.policy
    if not (terms.kind.facts.has_model and terms.masked_metrics):
        yield from _details_of_result(terms, dataset)
        return
    yield from _validation_sums(terms, dataset, f"masked, over at least {terms.min_contributors} sites")
    names = "all that the code reports"
    if policy.metrics is not None:
        names = ", ".join(dict.fromkeys([*policy.metrics, *(policy.masked_metrics or ())]))
    if not names:
        yield row("metrics", "none: the policy withholds them; its maskedMetrics can allow totals over several sites")
        return
    yield Plain(
        "Measures of how well the model does. They are masked, so the coordinator reads only totals over at least "
        f"{terms.min_contributors} sites."
    )
    yield row("metrics", f"{names}; from at most {terms.most_evaluations} evaluations")
    yield row("", f"masked: the coordinator reads only exact totals over at least {terms.min_contributors} sites")
    yield row("", "all totals of this study cover the same sites, so there are none while one of them is away")


def _validation_sums(terms: StudyTerms, dataset: Dataset, protection: str) -> _Lines:
    if dataset.policy.intervals and dataset.share_sums and terms.differential_privacy is None:
        yield row("intervals", f"histograms of risks, and sums of products of each person's counts; {protection}")
        if dataset.policy.fine_scores:
            yield row("", "fineScores: also a histogram whose bins are 64 times narrower")
        if dataset.policy.subgroups and terms.table and terms.table.subgroups:
            yield row("subgroups", f"the same for each value of {', '.join(terms.table.subgroups)}; {protection}")


def _details_of_result(terms: StudyTerms, dataset: Dataset) -> _Lines:
    privacy = terms.differential_privacy
    has_exact_metrics = dataset.policy.metrics != [] and not (privacy and privacy.private_evaluations)
    if terms.trains and terms.scheme.facts.masked and has_exact_metrics and not dataset.policy.metric_details:
        sites = f"at least {terms.min_contributors} sites"
        yield Plain(f"For the result, counts of right and wrong predictions, masked in a total over {sites}.")
        yield row("totals", f"the result's histograms of scores and counts of classes; masked, over {sites}")
        yield from _validation_sums(terms, dataset, f"masked, over {sites}")


def _votes(terms: StudyTerms, dataset: Dataset) -> _Lines:
    if terms.trains and terms.masked_metrics and dataset.policy.masked_votes:
        yield Plain(
            "While a site is absent, masked votes on which of two models is better. The coordinator may be able to "
            "tell this site's vote, but not its measures."
        )
        yield row("votes", "while a site is absent: whether a version is better here than the best one so far")
        yield row("", "masked, but the coordinator may be able to tell this site's vote; never its metrics")


def _technical(label: str, text: str, *, has_message: bool = False) -> Callable[[StudyTerms, Dataset], _Lines]:
    """Return the row of a kind that every study sends. With `has_message`, `shareErrors` decides about its text."""

    def lines(_: StudyTerms, dataset: Dataset) -> _Lines:
        yield Plain(
            "Technical messages: which software runs, when this site works, and the kinds of its warnings and errors."
        )
        if has_message and dataset.share_errors:
            yield Plain("The text of warnings and error messages, which can quote the data.")
            yield row(label, f"{text}, and the message")
        else:
            yield row(label, f"{text}, no message" if has_message else text)

    return lines


KINDS: Mapping[Message, Callable[[StudyTerms, Dataset], _Lines]] = {
    Message.SUMS: _sums,
    Message.READY: _ready,
    Message.STATISTICS: _statistics,
    Message.FROZEN: _frozen,
    Message.MODEL: _model,
    Message.UPDATE: _updates,
    Message.MASKING: _masking,
    Message.EVALUATION: _metrics,
    Message.MASKED_METRICS: _masked_metrics,
    Message.MASKED_VOTE: _votes,
    Message.CODE: _technical(
        "software", "the checksum of the code, the release of MetisFL and the name of the framework"
    ),
    Message.WARNING: _technical("warnings", "their names", has_message=True),
    Message.LEAVE: _technical(
        "presence", "when this site connects, its progress, and why it pauses, declines or leaves"
    ),
    Message.FAILURE: _technical("errors", "type, file and line", has_message=True),
}
"""For each kind of message, the function that describes it. It yields nothing if the study does not send that kind."""


def _protection(terms: StudyTerms) -> _Protection:
    return _Protection(*(text.format(terms.min_contributors) for text in _PROTECTION[terms.scheme]))


def _results(terms: StudyTerms, dataset: Dataset) -> str:
    """Describe what the results withhold, as docs/privacy/disclosure.md promises it."""
    if not terms.scheme.facts.masked:
        sites = "may show this site's own sums"
    elif dataset.policy.show_own_sums:
        sites = "may show this site's own sums, as its policy has showOwnSums"
    else:
        sites = f"withhold groups and values of fewer than {terms.min_contributors} sites"
    return f"built-in types withhold what shows fewer than minCount persons, and {sites}; not so a modified controller"


def _noise(terms: StudyTerms) -> _Lines:
    """Describe the noise that differential privacy adds to the updates, if any."""
    privacy = terms.differential_privacy
    values = {"unit": privacy.unit.lower(), "budget": f"ε {privacy.epsilon}, δ {privacy.delta}"} if privacy else {}
    facts = noise_of(privacy).facts
    yield row("", facts.summary.format(**values, colluders=privacy and privacy.colluders))
    if privacy is None:
        yield Plain("No noise is added to hide single persons.")
    elif facts.at_controller:
        yield Plain("The coordinator is trusted to add noise afterwards. It receives the updates without.")
    else:
        yield Plain(f"Noise limits what they reveal (differential privacy, ε {privacy.epsilon} at this site).")
        if privacy.colluders:
            yield Plain(
                "This site adds only a share of that noise. So ε holds only as long as the masks hide its updates, "
                f"with at most {plural(privacy.colluders, 'participant')} colluding with the coordinator."
            )
