"""An offer in plain words, for `metisfl site show`. Pure. Every line must pass through `escaped`."""

from __future__ import annotations

import difflib
import re
import shlex
from collections.abc import Iterator, Mapping

from metisfl.schemes import Scheme
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.analyses import AnalysisType
from metisfl.spec.noise import noise_of
from metisfl.spec.protocol import ProtocolType
from metisfl.text import plural
from metisfl_site.offers.format.offer import Offer
from metisfl_site.offers.settings import Dataset

ONLY_BUILT_IN = "The study runs only MetisFL's built-in statistics and analyses, which keep to this site's policy."

_PROTECTION = {
    Scheme.CLEAR: "not masked: the coordinator can read each one",
    Scheme.MASKS: "masked: the coordinator reads only sums of at least {} updates",
    Scheme.CKKS: "encrypted: the coordinator cannot read them; sites read means of at least {} updates",
    Scheme.SWARM: "encrypted: the coordinator cannot read them; the sites that merge them read each one",
}
_SUMS = {
    AnalysisType.TABLE: "counts in each group, also of single rows; sums, sums of squares and some histograms",
    AnalysisType.GLM: "counts and moments, and in each step the likelihood, its gradient and the information matrix",
    AnalysisType.KAPLAN_MEIER: "events and censored rows in each step of time, also single ones",
    AnalysisType.COX: (
        "counts and moments, and in each step the likelihood and its derivatives, in the end also weighted by a "
        "survival curve; no times"
    ),
    AnalysisType.BOOSTED_TREES: "for each level of each tree, histograms of rows and gradients, also of single rows",
    AnalysisType.CUSTOM: "whatever its code computes from the rows",
}
_LIMITS = (
    "two results whose rows or groups differ by one person can show that person",
    "the digits of curves and means can give a hidden count or a rare value",
    "some sums of a few sites are not withheld, such as counts of missing values",
    "the manual's page 'Limits of the rules on disclosure' lists the other limits",
)
"""The chief ones of docs/privacy/disclosure-limits.md."""
_TRUSTED = "the coordinator sees exact totals, also of groups that results hide, and is trusted with them"
_NOT_MASKED = "not masked: the coordinator reads this site's own values, which can show counts of a few persons"
_MAX_DIFFED_LINES = 5000
LABEL_END = 14
"""Where the label of a row ends."""


def escaped(text: str) -> str:
    """One line without characters that move the cursor, change the direction of text, or are invisible."""
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text.expandtabs())


def asked(offer: Offer, own_parameters: Mapping[str, str]) -> Iterator[str]:
    terms = offer.terms
    yield _row("data set", terms.dataset)
    if terms.script is None:
        yield _row("class", terms.entrypoint)
    else:
        yield _row("script", f"{shlex.join([terms.script.file, *terms.script.arguments])}, after spec.scriptLauncher")
    for name, value in sorted({**terms.parameters, **own_parameters}.items()):
        yield _row("parameter", f"{name} = {value!r}, set by {'this site' if name in own_parameters else 'the study'}")
    if (table := terms.table) is None:
        yield _row("columns", "not declared: the code decides what it reads")
    else:
        yield _row("columns", ", ".join(repr(column.name) for column in table.columns))
        for each in terms.derived or ():
            values = f", with the values {each.values!r}" if each.values else ""
            yield _row("derived", f"{each.name!r} = {each.value}{values}")
        if terms.where:
            yield _row("only rows", f"where {terms.where}")
        if table.target:
            yield _row("predicts", repr(table.target) + (f", the time until {table.event!r}" if table.event else ""))
        if table.person:
            yield _row("person", f"{table.person!r}, whose values stay here")
    for entry in terms.analyses or ():
        fields = entry.model_dump(mode="json", by_alias=True, exclude_none=True, exclude={"name", "type"})
        yield _row("analysis", ", ".join([f"{entry.name}: {entry.type}", *(f"{k} {v!r}" for k, v in fields.items())]))
    if terms.kind.facts.has_model:
        yield _row(
            "rounds", f"at most {terms.rounds}" + ("" if terms.trains else ", in which this site only evaluates")
        )
        if terms.trains:
            yield _row("training", _training(terms))
        yield _row("result", f"the final model is {'withheld' if terms.withhold_model else 'stored at this site'}")
    else:
        yield _row("result", f"{terms.kind.facts.result}, which the coordinator gets; no model is trained")
    yield _row("connects to", offer.bundle.spec.endpoint)


def leaving(terms: StudyTerms, dataset: Dataset) -> Iterator[str]:
    """What the learner sends, if the code opens no connections of its own."""
    if terms.analyses and terms.table is not None:
        how = f"masked among {terms.min_contributors} or more sites" if terms.scheme.facts.masked else "not masked"
        yield _row("sums", f"exact, {how}; table.minCount is {terms.table.min_count}")
        yield _row("", "the number of rows, and which columns have values")
        yield from (_row("", f"{entry.name}: {_SUMS[entry.type]}") for entry in terms.analyses)
        if any(entry.weights for entry in terms.analyses):
            yield _row("", "with weights: the sums of a Table by treatment, and sums of weights, also of single rows")
        if any(entry.heterogeneity for entry in terms.analyses):
            yield _row("", "with heterogeneity: this site's own estimates and their variances")
        if any(entry.baseline for entry in terms.analyses):
            yield _row("", "with a baseline: the events and the time at risk in each piece")
        yield _row("trust", _TRUSTED)
        yield _row("results", _results(terms, dataset))
        yield from (_row("" if index else "limits", limit) for index, limit in enumerate(_LIMITS))
    else:
        yield _row("sizes", "the numbers of training and test examples, and the names and shapes of tensors")
    if (terms.where and terms.has_statistics) or any(terms.where or each.where for each in terms.analyses or ()):
        yield _row("criteria", "how many rows each has excluded, even if few; results merge small counts")
    if terms.has_statistics and terms.table is not None:
        how = "masked" if terms.scheme.facts.masked else "not masked"
        what = "counts, means, spreads and histograms of the columns"
        what += ", and of the rows per person" if terms.table.person else ""
        exact = f"{what}, {how}; table.minCount is {terms.table.min_count}"
        private = f"counts, means and spreads of the columns, with noise from this site, {how}"
        yield _row("statistics", private if terms.table.is_private else exact)
        if not terms.table.is_private:
            yield _row("trust", _TRUSTED)
            yield _row("limits", "bins, and a column that is constant at each site, can show one site's counts")
    if terms.trains:
        if terms.initial_model_from_learner and dataset.policy.send_initial_model:
            yield _row("first model", "the weights before training, if this site is asked; not protected")
        yield _row("updates", f"trained weights, at most {terms.most_trainings} times with repeated tasks")
        yield _row("", _PROTECTION[terms.scheme].format(terms.min_contributors))
        yield _row("", _noise(terms))
    if terms.kind.facts.has_model:
        yield from _metrics(terms, dataset)
    yield _row("errors", "type, file and line" + (", and the message" if dataset.share_errors else ", no message"))


def code(offer: Offer, earlier: Offer | None, *, whole: bool) -> Iterator[str]:
    """The difference to the code of `earlier`. Without one, or with `whole`, all of the code."""
    files = offer.files
    size = f"{plural(len(files), 'file')}, {plural(sum(len(_lines(each)) for each in files.values()), 'line')}"
    if not files:
        yield "Code: none is sent. The study uses what is installed at this site."
    elif earlier is None or whole:
        yield f"Code ({size}){', of which nothing was approved before' if earlier is None else ''}:"
        for name, content in sorted(files.items()):
            yield f"  file {name}"
            yield from (f"  {number:>4} | {line}" for number, line in enumerate(_lines(content), 1))
    elif earlier.files == files:
        yield f"Code ({size}): the same as approved for {earlier.terms.study} ({earlier.short_digest})"
    else:
        yield f"Code ({size}), compared with what was approved for {earlier.terms.study} ({earlier.short_digest}):"
        for name in sorted(files.keys() | earlier.files.keys()):
            if files.get(name) != earlier.files.get(name):
                yield from _difference(name, earlier.files.get(name), files.get(name))


def changed_terms(terms: StudyTerms, earlier: StudyTerms) -> list[str]:
    """The names of the fields that differ."""
    new, old = (each.model_dump(by_alias=True, exclude={"study", "federation_uid"}) for each in (terms, earlier))
    return ["protection" if name == "scheme" else name for name in new if new[name] != old[name]]


def _difference(name: str, old: bytes | None, new: bytes | None) -> Iterator[str]:
    yield f"  {'new' if old is None else 'removed' if new is None else 'changed'} file {name}"
    before, after = _lines(old or b""), _lines(new or b"")
    if old and new and before == after:
        yield "    only the ends of lines differ"
    elif max(len(before), len(after)) > _MAX_DIFFED_LINES:  # difflib takes quadratic time.
        yield from (f"    +{line}" for line in after)
    else:
        yield from (f"    {line}" for line in list(difflib.unified_diff(before, after, lineterm=""))[2:])


def _lines(content: bytes) -> list[str]:
    """As Python divides source code, which is not as `str.splitlines` does."""
    lines = re.split(r"\r\n|\r|\n", content.decode())
    return lines if lines[-1] else lines[:-1]


def _metrics(terms: StudyTerms, dataset: Dataset) -> Iterator[str]:
    if terms.differential_privacy is not None and (versions := terms.differential_privacy.private_evaluations):
        yield _row(
            "metrics", f"a histogram of predictions with noise from this site, for {plural(versions, 'version')}"
        )
        return
    if dataset.policy.metrics == []:
        yield _row("metrics", "none: the policy withholds them")
        return
    names = "all that the code reports" if dataset.policy.metrics is None else ", ".join(dataset.policy.metrics)
    yield _row("metrics", f"{names}; exact, from at most {terms.most_evaluations} evaluations")
    if terms.local_baseline:
        yield _row("", "also those of a model that is trained on this site's data alone")
    if dataset.share_sums:
        yield _row("", "with the sums behind pooled metrics, such as the number of examples in each class")
    yield _row("", _NOT_MASKED)
    if dataset.policy.secure_aggregation is not None:
        yield _row("warning", "the policy requires masks, which do not cover metrics; `metrics: []` withholds them")


def _results(terms: StudyTerms, dataset: Dataset) -> str:
    """What docs/privacy/disclosure.md promises."""
    if not terms.scheme.facts.masked:
        sites = "may show this site's own sums"
    elif dataset.policy.show_own_sums:
        sites = "may show this site's own sums, as its policy has showOwnSums"
    else:
        sites = f"withhold groups and values of fewer than {terms.min_contributors} sites"
    return f"built-in types withhold what shows fewer than minCount persons, and {sites}; not so a modified controller"


def _training(terms: StudyTerms) -> str:
    training = terms.training
    amount = plural(training.steps, "step") if training.steps else plural(training.epochs_or_default, "epoch")
    if terms.protocol is ProtocolType.SEMI_SYNCHRONOUS:
        amount = "as many steps as the controller chooses"
    return f"{amount} in each round, in batches of {training.batch_size} or more"


def _noise(terms: StudyTerms) -> str:
    privacy = terms.differential_privacy
    values = {"unit": privacy.unit.lower(), "budget": f"ε {privacy.epsilon}, δ {privacy.delta}"} if privacy else {}
    return noise_of(privacy).facts.summary.format(**values, colluders=privacy and privacy.colluders)


def _row(label: str, text: str) -> str:
    return f"  {label}".ljust(LABEL_END) + f" {text}"
