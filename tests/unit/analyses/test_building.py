"""Entries of `spec.analyses` that do not fit their table, and the results of users' analyses."""

import numpy as np
import pytest

from metisfl.api.analyses import AnalysesDocument
from metisfl.extensions import Analysis, AnalysisError, Question
from metisfl.spec.analyses import TYPES, AnalysisSpec, AnalysisType
from metisfl.spec.derived import read_table
from metisfl.spec.table import TableSpec
from metisfl_analyses.building import build_analysis, document_of
from metisfl_analyses.types import IMPLEMENTATIONS
from tests.support.analyses_in_memory import patients, run

TABLE = TableSpec(
    columns=[
        *({"name": name} for name in ("age", "ill")),
        {"name": "time", "max": "1000"},
        {"name": "stage", "type": "Category", "values": ["I", "II", "III"]},
        {"name": "town", "type": "Category", "values": list(map(str, range(200)))},
    ]
)
GLM = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age"]}
CURVES = {"type": "KaplanMeier", "time": "time", "event": "ill"}


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ({"type": "Glm", "outcome": "ill"}, "an analysis of type Glm needs family, outcome, terms"),
        (GLM | {"entrypoint": "os:system"}, "may have only these optional fields"),
        (GLM | {"exposure": "time"}, "exposure requires family Poisson"),
        (GLM | {"terms": ["Age"]}, "'Age' is not the name of one of table.columns"),
        (GLM | {"terms": ["ill"]}, "uses the column 'ill' twice"),
        (GLM | {"outcome": "stage"}, "a category of two values, and 'stage' has 3"),
        (GLM | {"outcome": "stage", "family": "Gaussian"}, "outcome must be a column of type Number"),
        (GLM | {"terms": ["stage", "town"]}, "it has 201 terms"),
        (CURVES | {"by": "age"}, "by must be a column of type Category"),
        (CURVES | {"time": "age"}, "'age' needs a max"),
        (CURVES | {"timeStep": "0.001"}, "raise timeStep"),
        ({"type": "BoostedTrees", "outcome": "ill", "maxDepth": 6}, "205 features.* 1 to 97 are allowed"),
        ({"type": "BoostedTrees", "outcome": "ill", "family": "Poisson"}, "is Binomial or Gaussian"),
    ],
)
def test_an_entry_that_does_not_fit_is_refused(entry, message):
    with pytest.raises(AnalysisError, match=f"analysis 'it': .*{message}"):
        build_analysis(AnalysisSpec(name="it", **entry), TABLE, masked=True)


class Mean(Analysis):
    def first(self):
        return Question()

    def contribute(self, rows, question):
        return {"rows": len(rows), "sum": rows[self.parameters["of"]].sum()}

    def step(self, question, totals):
        return {"mean": totals["sum"] / totals["rows"], "others": np.array([1, np.nan])}


def test_results_are_read_back_from_their_json():
    frame = patients()
    results = {
        "mine": run(frame, type="Custom", entrypoint=f"{__name__}:Mean", parameters={"of": "age"}),
        "odds": run(frame, **GLM),
        "curves": run(frame, **CURVES),
        "baseline": run(frame, type="Table"),
        "trees": run(frame, type="BoostedTrees", outcome="ill", trees=1),
    }
    document = AnalysesDocument({name: document_of(result) for name, result in results.items()})
    assert document.root["mine"].values == {"mean": pytest.approx(frame.age.mean()), "others": [1, None]}
    # Only the controller has the curve for later Cox models.
    curves = results["curves"].model_copy(update={"pooled_survival": []})
    assert AnalysesDocument.model_validate_json(document.to_json()).root == document.root | {"curves": curves}


@pytest.mark.parametrize("result", [None, {"set": {1}}])
def test_a_result_that_is_not_a_plain_dictionary_is_refused(result):
    with pytest.raises(TypeError, match="dictionar"):
        document_of(result)


class DropsReference(Analysis):
    def first(self):
        self.table.columns[0].values.pop(0)
        return Question(terms=len(self.table.columns[0].values))

    contribute = step = None


def test_a_custom_analysis_cannot_change_the_table_of_later_readers():
    text = '{"columns": [{"name": "arm", "values": ["a", "b", "c"]}]}'
    spec = AnalysisSpec(name="it", type="Custom", entrypoint=f"{__name__}:DropsReference", columns=["arm"])
    terms = [build_analysis(spec, read_table(text), masked=True).first()["terms"] for _ in range(2)]
    assert (terms, read_table(text).columns[0].values) == ([2, 2], ["a", "b", "c"])


def test_each_type_has_its_facts_and_its_code():
    assert set(TYPES) == set(IMPLEMENTATIONS) == set(AnalysisType)
