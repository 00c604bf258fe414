"""An offer in plain words, for `metisfl site show`. Pure. Every line must pass through `escaped`."""

import difflib
import re
import shlex
from collections.abc import Iterator, Mapping

from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.protocol import ProtocolType
from metisfl.text import listed, plural
from metisfl_driver.bundle import HubModel
from metisfl_site.offers.format.offer import Offer

ONLY_BUILT_IN = "The study runs only MetisFL's built-in statistics and analyses, which keep to this site's policy."

_SHOWN_NAMES = {"scheme": "protection"}
_MAX_DIFFED_LINES = 5000
LABEL_END = 14
"""Where the label of a row ends."""


def escaped(text: str) -> str:
    """Return the text as one line, with escapes for characters that are invisible, move the cursor or change
    direction.
    """
    return "".join(map(_printable, text.expandtabs()))


def _printable(character: str) -> str:
    return character if character.isprintable() else ascii(character).strip("'")


def asked(offer: Offer, own_parameters: Mapping[str, str]) -> Iterator[str]:
    """Yield the rows that describe what an offer asks for: its data, code, parameters, analyses and training."""
    terms = offer.terms
    yield row("data set", terms.dataset)
    if terms.environment:
        yield row("environment", terms.environment)
    if terms.script is None:
        yield row("class", terms.entrypoint)
    else:
        yield row("script", f"{shlex.join([terms.script.file, *terms.script.arguments])}, after spec.scriptLauncher")
    for name, value in sorted({**terms.parameters, **own_parameters}.items()):
        setter = "this site" if name in own_parameters else "the study"
        yield row("parameter", f"{name} = {value!r}, set by {setter}")
    if "base" not in own_parameters and (base := HubModel.of(terms.parameters)):
        yield row("downloads", f"{base.name} from Hugging Face, once approved: weights, configuration and tokenizer")
    yield from _columns(terms)
    for entry in terms.analyses or ():
        fields = entry.model_dump(mode="json", by_alias=True, exclude_none=True, exclude={"name", "type"})
        settings = [f"{name} {value!r}" for name, value in fields.items()]
        yield row("analysis", ", ".join([f"{entry.name}: {entry.type}", *settings]))
    if terms.kind.facts.has_model:
        yield row("rounds", f"at most {terms.rounds}" + ("" if terms.trains else ", in which this site only evaluates"))
        if terms.trains:
            yield row("training", _training(terms))
        yield from _rule(offer.rule_values)
        yield row("result", f"the final model is {'not stored' if terms.withhold_model else 'stored'} at this site")
    else:
        yield row("result", f"{terms.kind.facts.result}, which the coordinator gets; no model is trained")
    yield row("connects to", offer.bundle.spec.endpoint)


def _rule(first_values: list[str] | None) -> Iterator[str]:
    if first_values is not None:
        values = f"the values {listed(map(repr, first_values))}" if first_values else "no values"
        yield row("rule", f"gives the code {values} in round 1, and may give others later")
        yield row("", "may give each site another model, which can consist of one site's update")


def table_size(terms: StudyTerms) -> str:
    """Say how many columns a study has, and how many values each category; empty if it declares no table."""
    if (recipe := terms.recipe) is None:
        return ""
    columns = recipe.columns
    categories = [f"{name!r} has {plural(len(each.values), 'value')}" for name, each in columns.items() if each.values]
    return "; ".join([plural(len(columns), "column"), *categories])


def _columns(terms: StudyTerms) -> Iterator[str]:
    table = terms.table
    if table is None:
        yield row("columns", "not declared: the code decides what it reads")
        return
    yield row("columns", ", ".join(repr(column.name) for column in table.columns))
    for other in dict.fromkeys(column.other for column in table.columns if column.other is not None):
        names = ", ".join(repr(column.name) for column in table.columns if column.other == other)
        yield row("pooled", f"values that the study does not declare count as {other!r} in {names}")
    if table.text is not None:
        names = ", ".join(repr(column.name) for column in table.columns if column.is_text)
        limit = "frozenEncoder" if table.text.frozen_encoder else f"minTexts {table.text.min_texts_or_default}"
        yield row("free text", f"{names}; encoding {table.text.encoding}, {limit}")
    for date in table.columns:
        for name, part in date.named_parts.items():
            yield row("derived", f"{name!r} = the {part.noun} of {date.name!r}")
    for derived in terms.derived or ():
        values = f", with the values {derived.values!r}" if derived.values else ""
        yield row("derived", f"{derived.name!r} = {derived.value}{values}")
    yield row("in all", table_size(terms))
    if terms.where:
        yield row("only rows", f"where {terms.where}")
    if time := table.time:
        yield row("held out", f"rows with {time.label!r} from {time.held_out_from} on; earlier ones are trained on")
    if table.target:
        event = f", the time until {table.event!r}" if table.event else ""
        yield row("predicts", f"{table.target!r}{event}")
    if table.person:
        yield row("person", f"{table.person!r}, whose values stay here")


def code(offer: Offer, earlier: Offer | None, *, whole: bool) -> Iterator[str]:
    """Yield lines that show how the offer's code differs from that of `earlier`.

    All of the code is shown if there is no earlier offer, or with `whole`.
    """
    files = offer.files
    line_count = sum(len(_lines(content)) for content in files.values())
    size = f"{plural(len(files), 'file')}, {plural(line_count, 'line')}"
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
    """Return the names of the fields in which the terms differ, apart from the study's name and UID."""
    new, old = (version.model_dump(by_alias=True, exclude={"study", "federation_uid"}) for version in (terms, earlier))
    changed = [name for name in new if new[name] != old[name]]
    return [_SHOWN_NAMES.get(name, name) for name in changed]


def _difference(name: str, old: bytes | None, new: bytes | None) -> Iterator[str]:
    """Yield lines that show how one file has changed. `old` is None for a new file, and `new` for a removed one."""
    if old is None:
        yield f"  new file {name}"
    elif new is None:
        yield f"  removed file {name}"
    else:
        yield f"  changed file {name}"

    before = _lines(old or b"")
    after = _lines(new or b"")
    if old and new and before == after:
        yield "    only the ends of lines differ"
    elif max(len(before), len(after)) > _MAX_DIFFED_LINES:  # difflib takes quadratic time.
        yield from (f"    +{line}" for line in after)
    else:
        diff = list(difflib.unified_diff(before, after, lineterm=""))
        yield from (f"    {line}" for line in diff[2:])  # The first two lines would name the files.


def _lines(content: bytes) -> list[str]:
    """Split source code into lines as the Python parser does. `str.splitlines` would also split at other characters."""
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
