"""Notices when site.yaml protects data less than before, whatever has changed the file.

The site keeps the settings that it has last served in `served.json`, and records each weaker one in its journal.
"""

import json
import logging
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

from metisfl.host.files import write_private
from metisfl.sites import floors
from metisfl.sites.record import limits_of
from metisfl.spec.table import MIN_TEXTS
from metisfl_site.offers.folder import DamageError, SiteFolder
from metisfl_site.offers.journal import Entry, Event
from metisfl_site.offers.settings import Site
from metisfl_site.offers.text.summary import escaped

FILE = "served.json"

_log = logging.getLogger(__name__)

_MAX_SHOWN = 200

_Settings = Mapping[str, Any]
_IsWeaker = Callable[[Any, Any], bool]
"""A function that returns whether a change makes a setting weaker.

It takes the earlier and the present value, which differ. A value that is not set is None.
"""


def _lower(old: Any, new: Any) -> bool:
    """Return whether a minimum has become lower. One that is not set counts as 0."""
    return Decimal(new or 0) < Decimal(old or 0)


def _fewer_texts(old: Any, new: Any) -> bool:
    """Return whether `minTexts` allows more. Without it, hashed words have a floor, but encoders are not ruled out."""
    if new is None:
        return (old or 1) > 1
    return bool(new < (old or MIN_TEXTS))


def _higher(old: Any, new: Any) -> bool:
    """Return whether a maximum has become higher, or was removed."""
    return old is not None and (new is None or Decimal(new) > Decimal(old))


def _with_floor(rule: _IsWeaker, floor: int) -> _IsWeaker:
    """Return the rule for a limit that has this floor while it is not set."""
    return lambda old, new: rule(floor if old is None else old, floor if new is None else new)


def _adds(old: Any, new: Any) -> bool:
    """Return whether the `new` list has an entry that the `old` one lacks."""
    return not set(new or ()) <= set(old or ())


def _allows_more(old: Any, new: Any) -> bool:
    """Return whether a list allows more than before. A list that is not set allows everything."""
    return old is not None and (new is None or _adds(old, new))


def _allows_more_values(old: Any, new: Any) -> bool:
    """Return whether any parameter may have more values than before. A mapping that is not set allows everything."""
    if old is None or new is None:
        return new is None
    return any("*" not in old.get(name, ()) and _adds(old.get(name), values) for name, values in new.items())


def _was(*strict: object) -> _IsWeaker:
    """Return a rule by which any change is weaker if the earlier value was one of the `strict` values."""
    return lambda old, _: old in strict


def _was_set(old: Any, _: Any) -> bool:
    return bool(old)


def _is_set(_: Any, new: Any) -> bool:
    return bool(new)


def _never(*_: Any) -> bool:
    return False


RULES: Mapping[str, _IsWeaker] = {
    **dict.fromkeys(("inbox", "maxRunning", "pollSeconds", "parameters", "modelKey", "policy.dataset"), _never),
    **dict.fromkeys(("coordinator", "launcher", "record", "identity.key", "identity.peers"), _was_set),
    "notify": lambda _, new: not new,
    "confinement": _was("Required"),
    **dict.fromkeys(("acceptedGaps", "variables", "readable"), lambda old, new: old is not None and _adds(old, new)),
    **dict.fromkeys(("scriptLauncher", "environments"), _never),
    "accept": _adds,
    "approval": _was("EachStudy"),
    **dict.fromkeys(("shareErrors", "shareMetrics", "shareSums"), _was(False)),
    **{f"policy.{name}": _was(False) for name in ("showOwnSums", "sendInitialModel", "sendStatistics", "merge")},
    **{f"policy.{name}": _allows_more for name in ("entrypoints", "metrics", "table.columns")},
    **{f"policy.{name}": _adds for name in ("analyses", "rowSetExceptions", "maskedMetrics")},
    **{f"policy.{name}": _adds for name in ("receivedValues", "sentValues")},
    **{f"policy.min{name}": _lower for name in ("BatchSize", "TimeStep")},
    # The floor does not concern masked updates, so a value that is removed is always weaker.
    "policy.minExamples": lambda old, new: _lower(floors.MIN_EXAMPLES if old is None else old, new),
    **{f"policy.max{name}": _higher for name in ("Trainings", "Evaluations", "Statistics", "Sums")},
    "policy.table.maxColumns": _with_floor(_higher, floors.MAX_COLUMNS),
    "policy.table.maxValues": _with_floor(_higher, floors.MAX_VALUES),
    "policy.plainUpdates": lambda old, new: old is False or new is True,
    "policy.metricDetails": _is_set,
    "policy.modelStatistics": _is_set,
    "policy.parameters": _allows_more_values,
    **{f"policy.{name}": _is_set for name in ("expressions", "maskedVotes", "gradientSteps")},
    **{f"policy.{name}": _is_set for name in ("intervals", "fineScores", "subgroups")},
    **{f"policy.table.{name}": _is_set for name in ("otherValues", "reportUnits", "splitByTime", "texts")},
    **{f"policy.{name}": _is_set for name in ("table.fineTuning", "languageModels", "unrelatedTexts")},
    "policy.regressionDetails": lambda old, new: not old or new == "Always",
    "policy.rowSets": lambda old, new: old == "Distinct" or new == "Warn",
    "policy.table.person": _was_set,
    "policy.table.minCount": _with_floor(_lower, floors.MIN_COUNT),
    "policy.table.minTexts": _fewer_texts,
    "policy.secureAggregation.minContributors": _lower,
    "policy.secureAggregation.requireAttestations": _was(True),
    "policy.differentialPrivacy.maxEpsilon": _higher,
    "policy.differentialPrivacy.delta": _higher,
    "policy.differentialPrivacy.unit": _was("Person"),
    "policy.differentialPrivacy.metrics": _was("Private"),
    "policy.differentialPrivacy.sharedNoise.minColluders": lambda old, new: bool(new) and (not old or new < old),
}
"""The rule for each setting of a site or a data set, by its path. Without a rule, every change is reported."""


def weaker(old: _Settings, new: _Settings, prefix: str = "") -> Iterator[str]:
    """Yield a phrase for each setting that protects less in `new` than in `old`.

    A setting without a rule in `RULES` counts if it has changed at all. Sections are compared recursively, and
    `prefix` is the path of the current one, with a trailing dot.
    """
    for key in dict.fromkeys([*old, *new]):
        path = prefix + key
        before = old.get(key)
        after = new.get(key)
        # Adding a privacy budget where there was none is never weaker, whatever its values are.
        if before == after or (before is None and path == "policy.differentialPrivacy"):
            continue
        if path not in RULES and isinstance(before or after, dict):
            if not before:
                # The fields of a section that was empty count as not set, and those of a new section as new.
                before = dict.fromkeys(after or ()) if key in old else {}
            yield from weaker(before, after or {}, f"{path}.")
        elif path not in RULES:
            # A release that adds a setting does not make the site weaker.
            if key in old:
                yield f"{path} has changed"
        elif RULES[path](before, after):
            # Commands may contain tokens.
            is_command = path in ("launcher", "notify")
            yield (
                f"{path} has changed" if is_command else f"{path} was {_value_text(before)} and is {_value_text(after)}"
            )


def _value_text(value: object) -> str:
    text = "not set" if value is None else json.dumps(value, ensure_ascii=False)
    return text if len(text) <= _MAX_SHOWN else f"{text[:_MAX_SHOWN]}…"


def record(folder: SiteFolder, site: Site) -> None:
    """Record the settings that have become weaker, before a learner gets them. Raises OfferError and OSError."""
    file = folder.root / FILE
    current = _settings(folder, site)
    try:
        stored = json.loads(file.read_bytes())
        since = stored["since"]
        changes = list(_changes(stored, current))
    except FileNotFoundError:
        stored = {"datasets": {}}
        since = ""
        changes = []
    except (ValueError, KeyError, TypeError, AttributeError, ArithmeticError) as error:
        raise DamageError(f"{file} is damaged; check the limits in site.yaml, and then remove this file") from error

    # Log the changes, and add them to the journal.
    now_utc = datetime.now(UTC)
    entries = []
    for dataset, phrases in changes:
        subject = f"the limits of data set {dataset}" if dataset else "the site's settings"
        text = f"{subject} are weaker than before: {'; '.join(phrases)}"
        _log.warning("%s", escaped(text))
        entries.append(Entry(kind=Event.WEAKENED, key=f"{since} {text}", at=now_utc, dataset=dataset, text=text))
    if entries:
        folder.record(entries=entries)

    # Data that is no longer served is remembered, because it may come back with weaker limits.
    replaced = {
        f"{name} as it was for {_data_identity(earlier)}": earlier
        for name, earlier in stored["datasets"].items()
        if _data_identity(earlier) and _data_identity(earlier) != _data_identity(current["datasets"].get(name, earlier))
    }
    datasets = stored["datasets"] | replaced | current["datasets"]
    if (stored.get("site"), stored["datasets"]) != (current["site"], datasets):
        write_private(
            file, json.dumps({"since": now_utc.isoformat(), "site": current["site"], "datasets": datasets}).encode()
        )


def _settings(folder: SiteFolder, site: Site) -> dict[str, Any]:
    """Return the site's own settings and those of each data set as JSON values, in the form that is compared."""
    spec = site.spec.model_dump(mode="json", by_alias=True)
    datasets = spec.pop("datasets")
    for name, dataset in datasets.items():
        policy = site.spec.policy(name)
        # Under the name of another record, the limits begin again from zero.
        dataset["record"] = policy.dataset if limits_of(policy) else None
        if policy.refuses_similar_rows:
            dataset["policy"]["rowSets"] = "Distinct"  # It can also be the default.
        if data := dataset["parameters"].get("data"):
            dataset["parameters"]["data"] = str((folder.root / data).resolve())

    if not site.spec.confines:  # Everything is open then, so that requiring confinement with gaps is not weaker.
        spec["acceptedGaps"] = spec["variables"] = None
        for dataset in datasets.values():
            dataset["readable"] = None

    # Only whether there are commands matters for `notify`.
    return {"site": spec | {"notify": bool(spec["notify"])}, "datasets": datasets}


def _data_identity(dataset: _Settings) -> str:
    """What identifies the data: its path or, if a learner finds it in another way, all parameters."""
    parameters = dataset["parameters"]
    return str(parameters.get("data") or (json.dumps(parameters, sort_keys=True) if parameters else ""))


def _changes(old: _Settings, new: _Settings) -> Iterator[tuple[str, list[str]]]:
    """Yield the name of each data set that has weaker settings than before, with phrases that describe them.

    The name is empty for the site's own settings.

    Limits protect the data, whatever its name is. So a data set that is new, or now has other data, is also compared
    with the earlier data sets that had this data.
    """
    if phrases := list(weaker(old["site"], new["site"])):
        yield "", phrases

    for name, dataset in new["datasets"].items():
        data = _data_identity(dataset)
        same_name = old["datasets"].get(name)
        phrases = list(weaker(same_name, dataset)) if same_name else []
        if data and (same_name is None or _data_identity(same_name) != data):
            for earlier_name, earlier in old["datasets"].items():
                if _data_identity(earlier) == data:
                    phrases += [f"compared with {earlier_name}, {phrase}" for phrase in weaker(earlier, dataset)]
        if phrases:
            yield name, phrases
