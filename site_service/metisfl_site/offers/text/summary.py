"""An offer in plain words, for `metisfl site show`. Pure. Every line must pass through `escaped`."""

from __future__ import annotations

import difflib
import re
import shlex
from collections.abc import Iterator, Mapping

from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.protocol import ProtocolType
from metisfl.text import plural
from metisfl_site.offers.format.offer import Offer

ONLY_BUILT_IN = "The study runs only MetisFL's built-in statistics and analyses, which keep to this site's policy."

_MAX_DIFFED_LINES = 5000
LABEL_END = 14
"""Where the label of a row ends."""


def escaped(text: str) -> str:
    """One line without characters that move the cursor, change the direction of text, or are invisible."""
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text.expandtabs())


def asked(offer: Offer, own_parameters: Mapping[str, str]) -> Iterator[str]:
    terms = offer.terms
    yield row("data set", terms.dataset)
    if terms.script is None:
        yield row("class", terms.entrypoint)
    else:
        yield row("script", f"{shlex.join([terms.script.file, *terms.script.arguments])}, after spec.scriptLauncher")
    for name, value in sorted({**terms.parameters, **own_parameters}.items()):
        yield row("parameter", f"{name} = {value!r}, set by {'this site' if name in own_parameters else 'the study'}")
    if (table := terms.table) is None:
        yield row("columns", "not declared: the code decides what it reads")
    else:
        yield row("columns", ", ".join(repr(column.name) for column in table.columns))
        for each in terms.derived or ():
            values = f", with the values {each.values!r}" if each.values else ""
            yield row("derived", f"{each.name!r} = {each.value}{values}")
        if terms.where:
            yield row("only rows", f"where {terms.where}")
        if table.target:
            yield row("predicts", repr(table.target) + (f", the time until {table.event!r}" if table.event else ""))
        if table.person:
            yield row("person", f"{table.person!r}, whose values stay here")
    for entry in terms.analyses or ():
        fields = entry.model_dump(mode="json", by_alias=True, exclude_none=True, exclude={"name", "type"})
        yield row("analysis", ", ".join([f"{entry.name}: {entry.type}", *(f"{k} {v!r}" for k, v in fields.items())]))
    if terms.kind.facts.has_model:
        yield row("rounds", f"at most {terms.rounds}" + ("" if terms.trains else ", in which this site only evaluates"))
        if terms.trains:
            yield row("training", _training(terms))
        yield row("result", f"the final model is {'withheld' if terms.withhold_model else 'stored at this site'}")
    else:
        yield row("result", f"{terms.kind.facts.result}, which the coordinator gets; no model is trained")
    yield row("connects to", offer.bundle.spec.endpoint)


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


def _training(terms: StudyTerms) -> str:
    training = terms.training
    amount = plural(training.steps, "step") if training.steps else plural(training.epochs_or_default, "epoch")
    if terms.protocol is ProtocolType.SEMI_SYNCHRONOUS:
        amount = "as many steps as the controller chooses"
    return f"{amount} in each round, in batches of {training.batch_size} or more"


def row(label: str, text: str) -> str:
    """Return a line whose text begins after LABEL_END."""
    return f"  {label}".ljust(LABEL_END) + f" {text}"
