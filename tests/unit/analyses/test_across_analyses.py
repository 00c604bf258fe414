"""The rules that need all analyses of a study."""

from types import SimpleNamespace

import pytest

from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl.spec import studies
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.table import TableSpec
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.analyses import check_analyses
from metisfl_learner.privacy.site_rules import resolve

COLUMNS = [{"name": "age"}, {"name": "died"}, {"name": "days", "max": "999"}, {"name": "stay", "max": "999"}]
CURVES = {"type": "KaplanMeier", "time": "days", "event": "died"}


def study(*entries, min_count=11):
    analyses = [AnalysisSpec(name=f"a{index}", **entry) for index, entry in enumerate(entries)]
    return analyses, TableSpec(columns=COLUMNS, min_count=min_count)


def join(analyses, table, policy=None):
    text = studies.analyses_json(analyses)
    terms = SimpleNamespace(analyses=text, table_spec=table, differential_privacy=None, encryption=None)
    check_analyses(terms, resolve(SiteSettings(policy)))


@pytest.mark.parametrize("other", [{"times": ["366"]}, {}, {"times": ["365", "730"], "event": "age"}])
def test_curves_of_one_time_column_need_the_same_times(other):
    entries = (CURVES | {"times": ["365"]}, CURVES | other)
    (problem,) = studies.problems(*study(*entries))
    assert "'a0' and 'a1' have different times of 'days'" in problem
    with pytest.raises(FatalError, match="different times"):
        join(*study(*entries))
    assert not list(studies.problems(*study(*entries, min_count=1)))


@pytest.mark.parametrize("other", [{"times": ["730", "365.0"]}, {"time": "stay"}])
def test_equal_times_and_other_columns_are_allowed(other):
    assert not list(studies.problems(*study(CURVES | {"times": ["365", "730"]}, CURVES | other)))


@pytest.mark.parametrize(
    "model",
    [
        CURVES | {"timeStep": "7"},
        CURVES | {"type": "Cox", "terms": ["age"]},
        {"type": "Glm", "family": "Poisson", "outcome": "died", "terms": ["age"], "exposure": "days"},
    ],
)
def test_min_time_step_refuses_the_medians_of_a_time(model):
    policy = PolicySpec(analyses=["Table", model["type"]], min_time_step="7")
    join(*study({"type": "Table", "medians": ["age"]}, model), policy)
    with pytest.raises(FatalError, match=r"minTimeStep.*'days'"):
        join(*study({"type": "Table", "medians": ["age", "days"]}, model), policy)
