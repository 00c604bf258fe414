"""Printable pages for readers who do not program: what one study asks, and the account of all studies. Pure.

Markup is only made by `_tag`, which escapes all that it has not made itself. The pages run and load nothing.
They quote no message of a learner and no cell of a table.
"""

import html
import re
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from metisfl.sites.language_models import has_language_model
from metisfl.sites.messages import Message
from metisfl.sites.study_terms import StudyTerms
from metisfl.text import plural
from metisfl_site.confinement.gaps import NOT_CONFINED, Gap
from metisfl_site.offers import limits
from metisfl_site.offers.accounts import SiteAccount, StudyAccount, what, when, who
from metisfl_site.offers.format.offer import SHORT_DIGEST, Offer
from metisfl_site.offers.journal import Entry
from metisfl_site.offers.settings import Dataset
from metisfl_site.offers.studies import State
from metisfl_site.offers.text import summary
from metisfl_site.offers.text.leaving import in_plain_words, leaving
from metisfl_site.offers.text.reading import Reading

_STYLE = """
@page { margin: 12mm 14mm }
body { font: 14px/1.4 system-ui, sans-serif; color: #111; background: #fff; max-width: 52em; margin: 2em auto;
  padding: 0 1em; overflow-wrap: anywhere }
h1 { font-size: 1.6em; margin: 0 } h2 { font-size: 1.2em; margin: 1.1em 0 .3em; border-bottom: 1px solid #888 }
h3 { font-size: 1.05em; margin: 1em 0 .2em } h2, h3 { break-after: avoid } p, ul { margin: .3em 0 }
table { border-collapse: collapse; width: 100%; margin: .3em 0 } tr { break-inside: avoid }
th, td { text-align: left; vertical-align: top; padding: .12em .8em .12em 0; border-bottom: 1px solid #ddd }
thead + tbody td { min-width: 6em } th { overflow-wrap: normal }
td { overflow: hidden; unicode-bidi: plaintext } li { overflow-y: clip }
tbody th { width: 9.5em; font-weight: 600 } small { color: #444 }
@media print { body { font-size: 8.5pt; line-height: 1.2; margin: 0; padding: 0; max-width: none }
  h2 { margin-top: .6em } th, td { padding-block: .06em } }
"""
_JOINER = re.compile(r"(?<=[\u0600-\u0dff])([\u200c\u200d])(?=[\u0600-\u0dff])")
_POLICY = "default-src 'none'; style-src 'unsafe-inline'"
_STATES = {
    State.WAITING: "It waits for this site's decision.",
    State.EXPIRED: "The offer has expired, and the study cannot begin here.",
    State.WITHDRAWN: "The coordinator has withdrawn it.",
    State.APPROVED: "It is approved, and is not running at the moment.",
    State.RUNNING: "It is approved, and is running.",
    State.UNREACHABLE: "It is approved, but the coordinator's server does not answer.",
    State.PAUSED: "This site has paused it.",
    State.DECLINED: "This site has declined it.",
    State.LEFT: "This site has left it. What was sent before cannot be taken back.",
    State.REVOKED: "This site has revoked its approval. What was sent before cannot be taken back.",
    State.ENDED: "It has ended.",
    State.FAILED: "It has stopped because of an error.",
    State.REFUSED: "It was stopped, because this site's rules or the coordinator's server refused something.",
}
_ASKED_FOR = (Message.SUMS, Message.UPDATE, Message.STATISTICS, Message.EVALUATION, Message.MASKED_METRICS)
"""The kinds of message that the account of all studies describes."""
_LIMITS = {
    "maxTrainings": "Times that a model was trained",
    "maxEvaluations": "Times that a model was tested",
    "maxStatistics": "Times that columns were summarised",
    "maxSums": "Queries answered for analyses",
    limits.EPSILON: "Privacy budget (ε)",
}
_STATED = {"purpose": "Purpose", "investigator": "Investigator", "contact": "Contact", "ethics": "Ethics reference"}
_TRUST = (
    "This holds only if the study's program does what it says. An approved program can read whatever its account on "
    "this computer can read, and can open connections of its own."
)
_TRUST_IF_CONFINED = (
    "This holds only if the study's program does what it says. An approved program is confined, but it can read its "
    "data set and could send its rows to the coordinator."
)
_TRUST_IN_REPORT = (
    "This holds only if the study's program does what it says. A confined program could send rows of its data set "
    "to the coordinator, and use the gaps that are named above. Any other program can read whatever its account on "
    "this computer can read, and can open connections of its own."
)
_ROWS_STAY = "The rows themselves stay here. The number of rows is sent."
_DIGEST = (
    "A digest is a fingerprint of the program, the settings and the stated purpose. It changes if any of them does."
)


class _Markup(str):
    __slots__ = ()


def study_page(reading: Reading, now: datetime) -> str:
    """Return the HTML page that tells a steward what one study asks, what it would send, and what speaks against it."""
    offer = reading.study.offer
    site = reading.site.metadata.name
    terms = offer.terms
    problems = [f"It breaks a rule of this site: {problem.summary}" for problem in reading.conflicts]
    problems += [f"The data do not fit: {problem.summary}" for problem in reading.lacking]
    problems += [f"Software is missing: {problem}" for problem in reading.packages]
    comparisons = (*reading.similar_rows, *reading.preview.lines(), *reading.preview.similar_rows)
    problems += [f"Compared with earlier analyses: {problem}" for problem in comparisons]
    if count := len(reading.preview.table_warnings):
        problems.append(f"Reading the data causes {plural(count, 'warning')}, which `metisfl site show` lists.")
    problems += [f"A limit may not last: {demand.text}" for demand in reading.demands if demand.is_too_large]
    problems += [f"Consider: {warning.summary}" for warning in reading.warnings]
    # A site's own parameters can contain passwords.
    asked = summary.asked(offer, dict.fromkeys(reading.dataset.parameters, "…"))
    return _page(
        f"Study {reading.label}: what it asks of {site}",
        now,
        _tag(
            "p",
            _tag("strong", _STATES[reading.state]),
            f" It was offered on {offer.issued:%Y-%m-%d}",
            f", and can be approved until {offer.expires:%Y-%m-%d}." if reading.can_approve else ".",
        ),
        _tag("h2", "Who asks, and why"),
        _facts(_statement_rows(offer)),
        _tag("p", _tag("small", "The coordinator has written and signed this. Nobody has checked it for you.")),
        _tag("h2", "What is asked"),
        _facts([("Task", _task(terms)), ("Data", _data(terms)), ("Program", _program(offer))]),
        _tag("h2", "What would leave this site"),
        _list([_ROWS_STAY, *in_plain_words(terms, reading.dataset)]),
        _tag("p", summary.ONLY_BUILT_IN if offer.is_built_in else _trust(reading.gaps)),
        _tag("h2", "What speaks against it"),
        _list(problems) if problems else _tag("p", "No conflict with this site's rules, data or software was found."),
        _tag("h2", "Decisions about this name or this program"),
        _history(reading.decisions, named=True) if reading.decisions else _tag("p", "None so far."),
        _tag("h2", "Details for technical staff"),
        _facts([*_rows(asked), ("digest", offer.digest)]),
        _tag("h3", "What is sent"),
        _facts(_rows(leaving(terms, reading.dataset))),
        _tag("p", " ".join(reading.rights)),
        _tag("p", _tag("small", _DIGEST)),
    )


def report_page(account: SiteAccount) -> str:
    """Return the HTML page with a site's account of all its studies and limits."""
    parts = []
    if account.period.is_limited:
        parts.append(_tag("p", account.coverage))
    if account.problems:
        parts += [_tag("h2", "This account is incomplete"), _list(account.problems)]
    parts += [_tag("h2", "Overview"), _overview(account)]
    parts.extend(_limits_section(account))
    parts.append(_tag("h2", "Who decided what, and what was sent"))
    for study in account.studies:
        parts.extend(_study_section(study))
    footnote = f"What was sent is taken from each study's ledger. {_TRUST_IN_REPORT} {_DIGEST}"
    parts.append(_tag("p", _tag("small", footnote)))
    title = f"Studies at {account.site.metadata.name} {account.period}".rstrip()
    return _page(title, account.at, *parts)


def _overview(account: SiteAccount) -> _Markup:
    if not account.studies:
        return _tag("p", "No study was active." if account.period.is_limited else "No study has been offered.")
    rows = [(item.label, item.study.offer.terms.dataset, item.state, item.has_sent) for item in account.studies]
    return _table(("Study", "Data set", "State", "Was anything sent?"), rows)


def _limits_section(account: SiteAccount) -> Iterator[_Markup]:
    rows = [
        (dataset, _LIMITS.get(limit.name, limit.name), limit.text, _remaining(limit))
        for dataset, dataset_limits in account.limits.items()
        for limit in dataset_limits
    ]
    yield _tag("h2", "What remains of each limit")
    yield _tag("p", "This site's limits hold for a data set, over all studies together.")
    yield _table(("Data set", "Limit", "Use", "Remaining"), rows)
    if account.weakened:
        yield _tag("h2", "Limits that were weakened")
        yield _list(f"{when(entry)}: {entry.text}" for entry in account.weakened)


def _study_section(account: StudyAccount) -> Iterator[_Markup]:
    """Yield a study's section. It describes each approved version, because the newest offer may never have run."""
    yield _tag("h3", account.label)
    yield _tag("p", _STATES[account.state])
    for offer in account.approved or [account.study.offer]:
        version = ("Approved digest" if account.approved else "Offered digest", offer.short_digest)
        stated = [row for row in _statement_rows(offer) if offer.statement or row[0] == "Purpose"]
        # What a study has asked for does not depend on today's policy.
        protection = " ".join(in_plain_words(offer.terms, Dataset(), _ASKED_FOR))
        yield _facts(
            [
                version,
                *stated,
                ("Task", _task(offer.terms)),
                ("Data", _data(offer.terms)),
                ("Asked to send", protection),
            ]
        )
    yield _facts([("Was sent", "; ".join(account.sent) or "Nothing.")])
    if account.study.has_started and (progress := account.study.progress) is not None:
        yield _facts([("Has run", "; and ".join(progress.confinements or [NOT_CONFINED]))])
    yield _history(account.entries, named=False)


def _trust(gaps: Sequence[Gap] | None) -> str:
    """Return the caveat about what a study's program can do. `gaps` is None if it is not confined."""
    if gaps is None:
        return _TRUST
    return " ".join([_TRUST_IF_CONFINED, *(f"On this computer, it can also {gap.effect}." for gap in gaps)])


def _remaining(limit: limits.Limit) -> str:
    if limit.most is None:
        return "–"
    if limit.name == limits.EPSILON:  # Values of ε do not add up, so their difference is not what remains.
        return f"{limit.share_left:.0%}"
    left = max(0, limit.most - (limit.used or 0))
    return f"{left:.0f}"


def _statement_rows(offer: Offer) -> list[tuple[str, str]]:
    stated = dict(offer.statement.rows()) if offer.statement else {}
    return [(label, stated.get(name, "Not stated.")) for name, label in _STATED.items()]


def _task(terms: StudyTerms) -> str:
    if terms.analyses:
        return (
            f"Compute statistics together with other sites: {', '.join(analysis.name for analysis in terms.analyses)}."
        )
    target = f" that predicts “{terms.table.target}”" if terms.table and terms.table.target else ""
    model = f"the language model “{terms.parameters['base']}”" if has_language_model(terms.parameters) else "a model"
    if terms.trains:
        return f"Train {model}{target} together with other sites, in up to {plural(terms.rounds, 'round')}."
    return f"Test {model}{target} on this site's data." if terms.kind.facts.has_model else "Summarise columns."


def _data(terms: StudyTerms) -> str:
    """Describe in plain words which columns and rows the study reads."""
    if terms.table is None:
        return f"The data set “{terms.dataset}”. The study names no columns, so its program decides what it reads."
    person = f" The column “{terms.table.person}” tells persons apart, and stays here." if terms.table.person else ""
    dates = [column for column in terms.table.columns if column.parts]
    derived = "".join(
        f" The study uses these parts of “{date.name}”: {', '.join(part.noun for part in date.parts or ())}."
        for date in dates
    )
    derived += "".join(f" The column “{column.name}” is computed as {column.value}." for column in terms.derived or ())
    where = f" Only rows are used where {terms.where}." if terms.where else ""
    if time := terms.time:
        where += f" Rows with “{time.label}” before {time.held_out_from} train the model, and later ones test it."
    for analysis in terms.analyses or ():
        if analysis.where:
            where += f" “{analysis.name}” uses only rows where {analysis.where}."
    names = ", ".join(column.name for column in terms.table.columns)
    return f"These columns of the data set “{terms.dataset}”: {names}.{person}{derived}{where}"


def _program(offer: Offer) -> str:
    if not offer.files:
        return "Only software that is already installed at this site."
    names = ", ".join(offer.files)
    return f"{plural(len(offer.files), 'file')} from the coordinator, for somebody here to read: {names}."


def _history(entries: Sequence[Entry], *, named: bool) -> _Markup:
    """Return a table of journal entries. With `named`, each event begins with the name of its study."""
    rows = []
    for entry in entries:
        event = f"{entry.name}: {what(entry)}" if named else what(entry)
        rows.append((when(entry), event, who(entry), entry.offer[:SHORT_DIGEST]))
    return _table(("When", "What", "Who", "Digest"), rows)


def _rows(lines: Iterable[str]) -> list[tuple[str, str]]:
    """Split each line that `summary.row` has made into its label and its text."""
    return [(line[: summary.LABEL_END].strip(), line[summary.LABEL_END :].strip()) for line in lines]


def _facts(rows: Iterable[tuple[str, str]]) -> _Markup:
    """Return a table with a label and a text in each row."""
    body = [_tag("tr", _tag("th", label), _tag("td", text)) for label, text in rows]
    return _tag("table", _tag("tbody", *body))


def _table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> _Markup:
    head = _table_row("th", headings)
    body = [_table_row("td", row) for row in rows]
    return _tag("table", _tag("thead", head), _tag("tbody", *body))


def _table_row(cell_tag: str, cells: Sequence[str]) -> _Markup:
    return _tag("tr", *(_tag(cell_tag, cell) for cell in cells))


def _list(items: Iterable[str]) -> _Markup:
    return _tag("ul", *(_tag("li", item) for item in items))


def _tag(name: str, *content: str) -> _Markup:
    """Return an HTML element with this content. Content that is not already markup is escaped."""
    inner = "".join(map(_as_markup, content))
    return _Markup(f"<{name}>{inner}</{name}>")


def _as_markup(content: str) -> str:
    return content if isinstance(content, _Markup) else _text(content)


def _text(text: str) -> str:
    """Escape text for HTML. The invisible joiners between the letters of Persian and Indic words are kept."""
    parts = _JOINER.split(text)
    # The joiners are at the odd indices, and the text between them at the even ones.
    parts[::2] = map(summary.escaped, parts[::2])
    return html.escape("".join(parts))


def _page(title: str, now: datetime, *parts: _Markup) -> str:
    head = (
        '<meta charset="utf-8"><meta name="viewport" content="width=device-width">'
        f'<meta http-equiv="Content-Security-Policy" content="{_POLICY}">{_tag("title", title)}<style>{_STYLE}</style>'
    )
    body = "\n".join([_tag("h1", title), _tag("p", _tag("small", f"As of {now:%Y-%m-%d %H:%M} UTC")), *parts])
    return f'<!doctype html>\n<html lang="en"><head>{head}</head><body>\n{body}\n</body></html>\n'
