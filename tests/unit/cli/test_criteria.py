"""A study's criteria are compared with the sites' policies."""

import pytest

from metisfl.sites.policy import PolicySpec
from metisfl.spec import parse_federation
from metisfl_cli.trial.criteria import withheld_intervals, withheld_metrics
from tests.support.in_process import federation

NONE, TOTALS, ALL = PolicySpec(metrics=[]), PolicySpec(metrics=[], masked_metrics=["loss"]), PolicySpec()


@pytest.mark.parametrize(
    ("metrics", "policies", "sites", "defeats", "remedy"),
    [
        ("Clear", [NONE] * 4, "abcd", True, "Masked, and ask the site to add loss to its policy's maskedMetrics"),
        ("Clear", [TOTALS] * 4, "abcd", True, ": set privacy.secureAggregation.metrics to Masked"),
        ("Clear", [NONE] * 3, "abc", False, "maskedMetrics"),
        ("Masked", [NONE, NONE, TOTALS, ALL], "ab", True, ": ask the site to add loss to its policy's maskedMetrics"),
        ("Masked", [NONE, TOTALS, TOTALS, ALL], "a", False, "maskedMetrics"),
    ],
)
def test_a_withheld_metric_is_named_with_its_effect_and_its_remedy(metrics, policies, sites, defeats, remedy):
    document = federation(
        4,
        9,
        learnerGroups=[{"name": name, "external": True, "maxLearners": 1} for name in "abcd"],
        privacy={"secureAggregation": {"metrics": metrics}},
        evaluation={"best": {"metric": "loss", "goal": "Minimise"}},
        security={},
    )
    found = list(withheld_metrics(parse_federation(document).spec, dict(zip("abcd", policies, strict=False))))
    assert [(each.site, each.defeats_criterion) for each in found] == [(site, defeats) for site in sites]
    assert "evaluation.best" in found[0].message
    assert found[0].message.endswith(remedy)


def test_a_criterion_on_cells_needs_the_permission_of_every_site():
    document = federation(
        3,
        9,
        learnerGroups=[{"name": name, "external": True, "maxLearners": 1} for name in "abc"],
        evaluation={"best": {"metric": "f1", "goal": "Maximise"}},
        security={},
    )
    allowing = PolicySpec(metric_details=True)
    [found] = withheld_metrics(parse_federation(document).spec, {"a": allowing, "b": ALL, "c": allowing})
    assert (found.site, found.defeats_criterion) == ("b", True)


@pytest.mark.parametrize(
    ("target", "lacking"),
    [({"type": "Category", "values": ["no", "yes"]}, "recall, precision, confusion_matrix"), ({}, "rmse, r2")],
)
def test_a_list_of_metrics_that_costs_all_sites_their_intervals_is_named(target, lacking):
    table = {"columns": [{"name": "x"}, {"name": "y", **target}], "target": "y"}
    spec = parse_federation(federation(3, 9, table=table)).spec
    usual = {"intervals": True, "masked_metrics": ["calibration"]}
    short = usual | {"metrics": ["loss", "accuracy", "auc"]}
    repaired = short | {"masked_metrics": ["calibration", *lacking.split(", ")]}
    policies = {"a": PolicySpec(**usual), "b": PolicySpec(**short), "c": PolicySpec(**repaired)}
    (found,) = withheld_intervals(spec, policies)
    assert (found.site, found.defeats_criterion) == ("b", False)
    assert found.message.startswith(f"its policy withholds {lacking}, so the metrics of all sites will have no")
