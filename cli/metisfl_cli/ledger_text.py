"""A site's ledger as text for a terminal."""

import json
from collections import Counter
from collections.abc import Iterable, Iterator

from metisfl.display.formatting import printable, size
from metisfl.sites.ledger import Entry
from metisfl.text import number, plural

_TERMS = ("federation", "learnerId", "entrypoint", "command", "parameters", "ownParameters", "analyses")
_UPLOADS = ("model", "update", "frozen")
_QUESTION_CHARACTERS = 100


def ledger_lines(entries: Iterable[Entry]) -> Iterator[str]:
    """Yield one line for each ledger entry, and a last one with the totals."""
    counts: Counter[str] = Counter()
    sent_bytes = 0
    for entry in entries:
        counts[entry["kind"]] += 1
        sent_bytes += entry.get("bytes", 0)
        action, details = _action_and_details(entry)
        # Terms contain the controller's text, which must not control the terminal.
        text = printable(", ".join(filter(None, details)))
        time = entry["time"][: len("YYYY-MM-DDTHH:MM:SS")].replace("T", " ")
        yield f"  {time}Z  {action:<18} {text}".rstrip()

    uploads = sum(counts[kind] for kind in _UPLOADS)
    work = f"{plural(counts['training'], 'training')}, {plural(counts['evaluating'], 'evaluation')}"
    yield f"  {work}, {plural(uploads, 'upload')}, {size(sent_bytes)} sent"


def _action_and_details(entry: Entry) -> tuple[str, list[str]]:
    """Return a phrase for what a ledger entry records, and a list of its details. Some details may be empty."""
    match kind := entry["kind"]:
        case "terms":
            return "joined", _terms_details(entry)
        case "training":
            settings = _fields(entry, "round", "epochs", "steps", "batchSize", "learningRate")
            return "asked to train", [*settings, *_model_and_values(entry.get("instruction", {}))]
        case "evaluating":
            return "asked to evaluate", [
                f"version {entry['modelVersion']}",
                *_model_and_values(entry.get("instruction", {})),
            ]
        case "merging":
            return "asked to merge", [*_fields(entry, "round"), plural(entry["updates"], "update")]
        case "charge":
            return "spent privacy", _charge_details(entry)
        case "usage" if entry["observed"]:
            return "trained", [plural(entry["examples"], "different example"), *_fields(entry, "smallestStep")]
        case "usage":
            return "trained", ["steps not observed"]
        case "question":
            return "got a query", [*_fields(entry, "examples"), _shortened(entry["question"])]
        case "analysis":
            step = _fields(entry, "name", "step") or ["census"]
            return "asked to analyse", [*step, *_fields(entry, "examples")]
        case "estimates":
            terms = plural(entry["terms"], "term")
            return "sent own estimates", [f"analysis {entry['name']}", terms, "to be shown with this site's name"]
        case "similarRows":
            return "compared rows", [f"{entry['outcome']}: {entry['message']}"]
        case "ready":
            sizes = _fields(entry, "trainExamples", "testExamples", "usableRows", "partitions")
            return "sent sizes", [*sizes, _listed("names of", entry.get("inputNames", []), "kind")]
        case "total":
            sites = f"over {entry['sites']} sites"
            return "asked for a total", [f"version {entry['modelVersion']}", *entry["names"], sites]
        case "maskedMetrics":
            return "sent masked sums", [size(entry["bytes"]), f"sha256 {entry['sha256'][:12]}"]
        case "vote":
            versions = f"version {entry['modelVersion']} against {entry['rival']}"
            return "asked for a vote", [versions, f"by {entry['metric']}", f"over {entry['sites']} sites"]
        case "maskedVote":
            return "sent a masked vote", [size(entry["bytes"]), f"sha256 {entry['sha256'][:12]}"]
        case "evaluation" if "held" in entry and not (entry.get("metrics") or entry.get("sums")):
            return "sent metric names", [
                *_fields(entry, "examples"),
                *sorted(entry["held"].get("sizes", ())),
                "no values",
            ]
        case "evaluation":
            sums = _listed("sums for", entry.get("sums", []), "name")
            kept = " ".join(sorted(entry.get("held", {}).get("sizes", ())))
            details = [*_fields(entry, "examples"), *_metric_details(entry), *_token_details(entry), sums]
            return "sent metrics", [*details, kept and f"kept the counts behind {kept}"]
        case "leave":
            return "left", [entry.get("reason", "").lower(), entry["message"]]
        case "code":
            return "sent code digest", [*_fields(entry, "entrypoint"), f"sha256 {entry['sha256'][:12]}"]
        case "published":
            return "stored the model", _fields(entry, "version", "file", "sha256")
        case _ if kind in _UPLOADS:
            return f"sent {kind}", _upload_details(entry)
        case _:
            names = [name for name in entry if name not in ("time", "kind", "taskId")]
            return f"sent {kind}", _fields(entry, *names)


def _terms_details(entry: Entry) -> list[str]:
    """Return the details of a "terms" entry: what the site has joined, and how its updates are protected."""
    protection = _fields(entry, "encryption", "secureAggregation", "differentialPrivacy") or ["updates in the clear"]
    return [*_fields(_without_overridden(entry), *_TERMS), *protection, entry.get("confinement", "")]


def _charge_details(entry: Entry) -> list[str]:
    details = [
        *_fields(entry, "purpose", "steps"),
        f"noise {number(entry['noiseMultiplier'])}",
        f"rate {number(entry['samplingRate'])}",
        f"ε {number(entry['epsilon'])} so far",
    ]
    if "shares" in entry:
        details.append(f"if the masks hold: the noise is divided into {entry['shares']} shares")
    return details


def _upload_details(entry: Entry) -> list[str]:
    details = []
    if entry["initial"] and entry["kind"] == "model":
        details.append("initial model")
    details += [name for name in ("merged", "encrypted") if entry.get(name)]
    details += [size(entry["bytes"]), f"sha256 {entry['sha256'][:12]}"]
    return [*details, *_fields(entry, "examples"), *_metric_details(entry), *_model_and_values(entry)]


def _model_and_values(entry: Entry) -> list[str]:
    """Return the named model and the names of the values in an instruction or an upload."""
    return [*_fields(entry, "model"), _listed("values", entry.get("values", []), "name")]


def _shortened(question: str) -> str:
    return f"{question[:_QUESTION_CHARACTERS]}…" if len(question) > _QUESTION_CHARACTERS else question


def _without_overridden(terms: Entry) -> Entry:
    """Return the terms without the federation's parameters that the site's own have replaced."""
    federation_parameters = terms.get("parameters")
    if not isinstance(federation_parameters, dict):
        return terms
    used_parameters = {
        name: value for name, value in federation_parameters.items() if name not in terms.get("ownParameters", {})
    }
    return {name: value for name, value in (terms | {"parameters": used_parameters}).items() if value != {}}


def _fields(entry: Entry, *names: str) -> list[str]:
    """Return "name value" for each of these fields that the entry has."""
    return [f"{name} {_as_text(entry[name])}" for name in names if name in entry]


def _as_text(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def _listed(label: str, items: list[Entry] | str, key: str) -> str:
    """Return the label followed by the field `key` of each item, or an empty string without items.

    `items` is a digest if the list was too long for the ledger.
    """
    if not isinstance(items, str):
        items = " and ".join(item[key] for item in items)
    return f"{label} {items}" if items else ""


def _token_details(entry: Entry) -> list[str]:
    """Return the numbers of tokens that an evaluation has sent."""
    tokens = entry.get("tokens", {})
    if isinstance(tokens, str):  # too long, so only the digest was recorded
        return [f"tokens {tokens}"]
    return [f"tokens of {name} {count}" for name, count in sorted(tokens.items()) if int(count)]


def _metric_details(entry: Entry) -> Iterator[str]:
    """Yield "name value" for each metric in a ledger entry."""
    for field, prefix in (("metrics", ""), ("metricsForMeans", ""), ("localBaseline", "baseline ")):
        metrics = entry.get(field, [])
        if isinstance(metrics, str):  # too long, so only the digest was recorded
            yield f"{field} {metrics}"
        else:
            for metric in metrics:
                value = float(metric.get("value", 0))
                yield f"{prefix}{metric['name']} {number(value)}"
