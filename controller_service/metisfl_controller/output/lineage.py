"""The lineage file, which describes how each model was created: rounds, contributors and spec."""

import hashlib
import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any

from metisfl import __version__
from metisfl.api import BestVersion
from metisfl.spec import FederationSpec
from metisfl_controller.custom_classes import load_all
from metisfl_controller.rounds.values.evaluation import Mean
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.state.learner_code import LearnerCode
from metisfl_controller.state.records import Outcome, RoundRecord, StoredVersion
from metisfl_controller.state.sources import CodeRevision

LINEAGE_FILE = "lineage.json"


def lineage(
    name: str,
    uid: str,
    spec: FederationSpec,
    versions: Iterable[StoredVersion],
    rounds: Iterable[RoundRecord],
    metrics: Mapping[int, Mapping[str, Mean]],
    outcome: Outcome | None,
    delivered: Iterable[int],
    best: BestVersion | None = None,
    epsilons: Mapping[int, float] = MappingProxyType({}),
    sources: Iterable[CodeRevision] = (),
    unknown_privacy: str = "",
    learner_code: Iterable[LearnerCode] = (),
    result: int | None = None,
    *,
    named_models: Callable[[int], Mapping[str, StoredVersion]],
) -> bytes:
    """Return the content of the lineage file, as JSON.

    The `delivered` versions get the key `file`. With differential privacy, `epsilons` has the ε that was spent up to
    each version, and `unknown_privacy` says why more may have been spent.
    """
    at_destination = set(delivered)
    document: dict[str, Any] = {
        "federation": name,
        "uid": uid,
        "controllerVersion": __version__,
        "specSha256": spec_digest(spec),
    }
    if code_digests := load_all(spec):
        document["codeSha256"] = code_digests
    if spec.differential_privacy:
        document["differentialPrivacy"] = spec.differential_privacy.model_dump(mode="json", by_alias=True)
    if unknown_privacy:
        document["epsilonUnknown"] = unknown_privacy
    document |= {
        "sources": [{"firstRound": source.first_round, "sha256": source.sha256 or None} for source in sources],
        "learnerCode": [
            {"learner": code.learner, "firstRound": code.first_round, "sha256": code.sha256} for code in learner_code
        ],
        "published": outcome.published_version if outcome else None,
        "best": best and best.model_dump(),
        "result": result,
        "outcome": outcome and {"state": outcome.state, "reason": outcome.reason, "message": outcome.message},
        "versions": [
            _version_entry(version, metrics, version.version in at_destination, epsilons)
            | _named_entries(named_models(version.version))
            for version in versions
        ],
        "rounds": [_round_entry(record) for record in rounds],
    }
    return json.dumps(document, indent=1, ensure_ascii=False).encode() + b"\n"


def delivered_by(text: bytes | None, uid: str) -> set[int]:
    """Return the versions that an existing lineage file lists as delivered.

    The result is empty if the file is invalid, or belongs to a federation with another `uid`.
    """
    try:
        document = json.loads(text or b"{}")
        is_same_federation = document.get("uid") == uid
        return {
            int(version["version"])
            for version in document.get("versions", [])
            if is_same_federation and "file" in version
        }
    except ValueError, TypeError, KeyError, AttributeError:
        return set()


def spec_digest(spec: FederationSpec) -> str:
    """SHA-256 of the spec as JSON with sorted keys and defaults filled in."""
    document = spec.model_dump(mode="json", by_alias=True, exclude_none=True)
    return hashlib.sha256(json.dumps(document, sort_keys=True, separators=(",", ":")).encode()).hexdigest()


def _version_entry(
    version: StoredVersion, metrics: Mapping[int, Mapping[str, Mean]], is_delivered: bool, epsilons: Mapping[int, float]
) -> dict[str, Any]:
    entry: dict[str, Any] = {"version": version.version}
    if is_delivered:
        entry["file"] = version.file
    entry["sha256"] = version.published.sha256
    entry["bytes"] = version.published.bytes
    entry["createdAt"] = _iso_timestamp(version.created_at)
    if version.version in epsilons:
        entry["epsilon"] = epsilons[version.version]
    means = metrics.get(version.version, {})
    entry["metrics"] = {name: asdict(mean) for name, mean in sorted(means.items())}
    return entry


def _named_entries(models: Mapping[str, StoredVersion]) -> dict[str, Any]:
    """Describe the named models of a stored version. If it has any, its metrics are theirs."""
    entries = {name: {"file": model.file, **asdict(model.published)} for name, model in models.items()}
    return {"namedModels": entries} if entries else {}


def _round_entry(record: RoundRecord) -> dict[str, Any]:
    """Describe a round. Round r creates version r from version r − 1 and the contributors' updates."""
    entry: dict[str, Any] = {
        "number": record.number,
        "version": record.version,
        "startedAt": _iso_timestamp(record.started_at),
        "endedAt": _iso_timestamp(record.ended_at),
        "attempts": record.attempts,
        "contributors": {learner: _report_entry(report) for learner, report in sorted(record.contributed.items())},
        "lost": list(record.lost),
    }
    if record.merger:
        entry["merger"] = record.merger
    return entry


def _report_entry(report: TrainingReport) -> dict[str, Any]:
    """Describe a learner's report, without what only serves to open or to aggregate the round."""
    return {name: value for name, value in asdict(report).items() if name not in ("attestation", "undefined_metrics")}


def _iso_timestamp(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
