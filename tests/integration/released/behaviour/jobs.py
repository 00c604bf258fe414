"""Runs ordinary jobs with whichever release is on the search path, and writes what programs read to `seen.json`.

It runs in an empty folder, apart from `policies.json`. Except for the operator's status and its reasons, it uses
only public names.
"""

import json
import shutil
import sys
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

import metisfl
from tests.integration.released.behaviour import studies
from tests.integration.released.behaviour.processes import Study, command, preload, study

_REST_PATHS = ("federation", "rounds", "evaluations", "statistics", "analyses", "models", "models/99")
_NO_CONTENT = {"terms", "training", "evaluating", "masking", "warning", "failure", "leave", "model"}
"""The kinds of a ledger's entries that are not answers. Any one site sends the initial `model`."""

Seen = Iterator[tuple[str, Any]]


def commands() -> Seen:
    Path("federation.yaml").write_text(json.dumps(studies.training()))
    Path("analyses.yaml").write_text(json.dumps(studies.analyses(privacy=studies.MASKS)))
    Path("invalid.yaml").write_text(json.dumps(studies.training(unknown=1)))
    for line in (
        "validate federation.yaml",
        "validate invalid.yaml",
        "run invalid.yaml",
        "run federation.yaml --output trained --json",
        "status ./trained --json",
        "statistics ./trained --json",
        "evaluate trained a.csv --json",
        "predict trained b.csv -o predictions.csv",
        "predict trained missing.csv",
        "export ./trained -o archive.tar",
        "run analyses.yaml --output analysed --json",
        "results ./analysed --publication -o public",
        "results ./trained --json",
    ):
        yield f"metisfl {line}", command(line)
        # With these, `evaluate` would refuse a site's own file, and its output could not be compared.
        shutil.rmtree("trained/row-hashes", ignore_errors=True)
    for file in ("trained/summary.json", "analysed/results.json", "public/results.json"):
        yield file, json.loads(Path(file).read_text())
    yield "predictions.csv", described(pd.read_csv("predictions.csv"))


def python_calls() -> Seen:
    yield "metisfl.predict", described(metisfl.predict("trained", "b.csv"))
    yield "metisfl.evaluate", described(metisfl.evaluate("trained", "a.csv"))
    yield "metisfl.read_model", described(metisfl.read_model(metisfl.find_model("trained")))
    without_statistics = studies.training({"statistics": "Disabled", "scaling": "Range"})
    simulated = metisfl.simulate(without_statistics, output="simulated", workers=1, progress=False)
    # This result has all attributes that the result of `metisfl.run` has.
    yield "metisfl.simulate", described(simulated)


def rest_and_status() -> Seen:
    federation = studies.training()
    with study(Path("served"), federation, {}) as served:
        for path in _REST_PATHS:
            response = served.get(f"/v1/{path}")
            yield f"GET /v1/{path}", {"status": response.status_code, "json": response.json()}
        yield "Federation.status", _status(federation, served.get("/v1/federation").json())
    yield "metisfl ledger", command("ledger served/a")


def _status(federation: dict[str, Any], document: dict[str, Any]) -> Any:
    """The status that the operator writes when its controller answers with this document."""
    from metisfl.api import FederationDocument
    from metisfl.spec import Federation
    from metisfl.spec.status import FederationStatus
    from metisfl_operator.reconcile.lifecycle import Lifecycle
    from metisfl_operator.reconcile.observe import Observed
    from metisfl_operator.reconcile.situation import Situation
    from metisfl_operator.reconcile.status import status_of
    from metisfl_operator.resources.metadata import Owner

    situation = Situation(
        owner=Owner("trial", "lab", "uid"),
        federation=Federation.model_validate(federation),
        stage=Lifecycle.FINISHED,
        observed=Observed({}, document=FederationDocument.model_validate(document)),
        awaited=len(studies.SITES),
        previous=FederationStatus(),
        now=datetime.now(UTC),
    )
    return status_of(situation).model_dump(mode="json", by_alias=True)


def reasons() -> Seen:
    """Users' alerts name the reasons of conditions, and ordinary jobs meet only a few of them."""
    from metisfl.api.reasons import RunReason
    from metisfl_operator.reconcile.reasons import Reason

    yield "reasons of conditions", dict.fromkeys(sorted([*Reason, *RunReason]))


def answers_under(policies: Mapping[str, Any]) -> Seen:
    for number, (source, policy) in enumerate(policies.items()):
        for name, federation in studies.studies_for(policy):
            with study(Path(f"policy-{number}", name), federation, policy) as done:
                yield f"{source}, {name}", {"exit": done.exit, "sends": sorted(set(_answers(done)))}


def _answers(done: Study) -> Iterator[str]:
    """Yield the kinds of answer in a site's ledger: its messages, their metrics, and the arrays of its sums."""
    asked = []
    for entry in done.ledger:
        kind = entry["kind"]
        if kind in ("question", "analysis"):
            question = json.loads(entry["question"])
            asked = [f"{question['analysis']}/{part}" for part in question.get("parts", ())] or [question["kind"]]
        elif kind in ("statistics", "sums"):
            yield from asked
        elif kind not in _NO_CONTENT:
            yield kind
            yield from (f"{field}/{each['name']}" for field in ("metrics", "sums") for each in entry.get(field, ()))


def described(value: Any) -> Any:
    """Convert a Python value to JSON that keeps the kinds of arrays, and the public attributes of objects."""
    if isinstance(value, pd.DataFrame):
        return {str(name): described(column.to_numpy()) for name, column in value.items()}
    if isinstance(value, np.ndarray):
        return {"dtype": value.dtype.kind, "shape": list(value.shape), "values": described(value.ravel()[:20].tolist())}
    if isinstance(value, np.generic):
        return value.item()
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, Path | datetime):
        return f"{type(value).__name__} {value}"
    if isinstance(value, Mapping):
        return {str(key): described(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [described(each) for each in value]
    if hasattr(value, "model_dump"):
        return described(value.model_dump())
    attributes = {name: getattr(value, name) for name in dir(value) if not name.startswith("_")}
    return {name: described(each) for name, each in attributes.items() if not callable(each)}


def main() -> None:
    home = Path.cwd()
    shutil.copy(Path(__file__).with_name("learner.py"), home)
    sys.path.insert(0, str(home))
    studies.write_tables(home)
    preload()
    seen = dict(commands())
    seen |= rest_and_status()
    seen |= reasons()
    seen |= answers_under(json.loads(Path("policies.json").read_text()))
    # These calls may start threads, after which this process must not fork.
    seen |= python_calls()
    Path("seen.json").write_text(json.dumps(seen, indent=1).replace(str(home), "."))


if __name__ == "__main__":
    main()
