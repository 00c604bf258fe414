"""A site's ledger as text for a terminal."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator

from metisfl.display.formatting import number, size
from metisfl.sites.ledger import Entry
from metisfl.text import plural

_TERMS = ("federation", "learnerId", "entrypoint", "command", "parameters", "ownParameters", "analyses")
_UPLOADS = ("model", "update", "frozen")
_QUESTION_CHARACTERS = 100


def ledger_lines(entries: Iterable[Entry]) -> Iterator[str]:
    """One line for each entry, and one with the totals."""
    counts: Counter[str] = Counter()
    sent = 0
    for entry in entries:
        counts[entry["kind"]] += 1
        sent += entry.get("bytes", 0)
        action, details = _described(entry)
        # Terms contain the controller's text, which must not control the terminal.
        text = "".join(each if each.isprintable() else "?" for each in ", ".join(filter(None, details)))
        yield f"  {entry['time'][:19].replace('T', ' ')}Z  {action:<18} {text}".rstrip()
    work = f"{plural(counts['training'], 'training')}, {plural(counts['evaluating'], 'evaluation')}"
    yield f"  {work}, {plural(sum(counts[kind] for kind in _UPLOADS), 'upload')}, {size(sent)} sent"


def _described(entry: Entry) -> tuple[str, list[str]]:
    """What happened, and its details."""
    match kind := entry["kind"]:
        case "terms":
            protection = _fields(entry, "encryption", "secureAggregation", "differentialPrivacy")
            terms = _fields(_without_overridden(entry), *_TERMS)
            return "joined", [*terms, *(protection or ["updates in the clear"]), entry.get("confinement", "")]
        case "training":
            return "asked to train", _fields(entry, "round", "epochs", "steps", "batchSize", "learningRate")
        case "evaluating":
            return "asked to evaluate", [f"version {entry['modelVersion']}"]
        case "merging":
            return "asked to merge", [*_fields(entry, "round"), plural(entry["updates"], "update")]
        case "charge":
            noise = [f"noise {number(entry['noiseMultiplier'])}", f"rate {number(entry['samplingRate'])}"]
            return "spent privacy", [
                *_fields(entry, "purpose", "steps"),
                *noise,
                f"ε {number(entry['epsilon'])} so far",
                f"if the masks hold: the noise is divided into {entry['shares']} shares" if "shares" in entry else "",
            ]
        case "usage" if entry["observed"]:
            return "trained", [plural(entry["examples"], "different example"), *_fields(entry, "smallestStep")]
        case "usage":
            return "trained", ["steps not observed"]
        case "question":
            question, more = entry["question"][:_QUESTION_CHARACTERS], len(entry["question"]) > _QUESTION_CHARACTERS
            return "got a query", [*_fields(entry, "examples"), f"{question}…" if more else question]
        case "analysis":
            return "asked to analyse", [*(_fields(entry, "name", "step") or ["census"]), *_fields(entry, "examples")]
        case "similarRows":
            return "compared rows", [f"{entry['outcome']}: {entry['message']}"]
        case "ready":
            sizes = _fields(entry, "trainExamples", "testExamples")
            return "sent sizes", [*sizes, _listed("names of", entry.get("inputNames", []), "kind")]
        case "evaluation":
            sums = _listed("sums for", entry.get("sums", []), "name")
            return "sent metrics", [*_fields(entry, "examples"), *_metrics(entry), sums]
        case "leave":
            return "left", [entry.get("reason", "").lower(), entry["message"]]
        case "code":
            return "sent code digest", [*_fields(entry, "entrypoint"), f"sha256 {entry['sha256'][:12]}"]
        case "published":
            return "stored the model", _fields(entry, "version", "file", "sha256")
        case _ if kind in _UPLOADS:
            what = "initial model" if entry["initial"] and kind == "model" else ""
            content = [size(entry["bytes"]), f"sha256 {entry['sha256'][:12]}"]
            notes = [what, *(name for name in ("merged", "encrypted") if entry.get(name))]
            return f"sent {kind}", [*notes, *content, *_fields(entry, "examples"), *_metrics(entry)]
        case _:
            return f"sent {kind}", _fields(entry, *(name for name in entry if name not in ("time", "kind", "taskId")))


def _without_overridden(terms: Entry) -> Entry:
    """Without the federation's parameters that the site's own have replaced, and that were therefore not used."""
    if not isinstance(given := terms.get("parameters"), dict):
        return terms
    used = {name: value for name, value in given.items() if name not in terms.get("ownParameters", {})}
    return {name: value for name, value in (terms | {"parameters": used}).items() if value != {}}


def _fields(entry: Entry, *names: str) -> list[str]:
    values = ((name, entry[name]) for name in names if name in entry)
    return [
        f"{name} {value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)}" for name, value in values
    ]


def _listed(label: str, items: list[Entry] | str, key: str) -> str:
    """`items` is a digest if the list was too long."""
    names = items if isinstance(items, str) else " and ".join(item[key] for item in items)
    return names and f"{label} {names}"


def _metrics(entry: Entry) -> Iterator[str]:
    for field, prefix in (("metrics", ""), ("metricsForMeans", ""), ("localBaseline", "baseline ")):
        metrics = entry.get(field, [])
        if isinstance(metrics, str):  # too long, so only the digest was recorded
            yield f"{field} {metrics}"
        else:
            yield from (f"{prefix}{metric['name']} {number(float(metric.get('value', 0)))}" for metric in metrics)
