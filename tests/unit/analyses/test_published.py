"""Sites read public files, and the results have the values of R."""

import pytest

from metisfl_analyses.runner import AnalysisRunner
from metisfl_analyses.sums import Census, CensusOf, Step
from tests.support import published
from tests.support.derived_tables import federation, site_of, total
from tests.support.published import EXPECTED, assert_values_of_r

pytestmark = pytest.mark.parametrize("masked", [False, True], ids=["clear", "masked"])


def results_of(spec, parameters, masked):
    """Masks need three sites. A study of fewer still takes their path, without the rule on sites."""
    spec = federation(**spec | {"columns": (), "table": spec["table"] | {"minCount": 1}}).spec
    sites, results = [site_of(spec, each["data"], each, masked=masked) for each in parameters], {}
    min_sites, census = 3 if masked and len(sites) >= 3 else 1, total(sites, Census())
    for entry in spec.analyses:
        CensusOf(spec.analyses, spec.derived_table).contributors(census, entry, min_sites, judged=True)
        runner = AnalysisRunner(entry, spec.derived_table, masked=masked, min_sites=min_sites, study=spec.analyses)
        found = runner.first(results)
        while isinstance(found, Step):
            found = runner.after(found, total(sites, found))
        results[entry.name] = found
    return {name: result.model_dump(by_alias=True) for name, result in results.items()}


def reasons(result):
    return {problem["reason"]: problem["terms"] for problem in result["problems"]}


@pytest.mark.parametrize(
    ("key", "study"),
    [
        ("breast", published.breast),
        ("jasa", published.jasa),
        ("sleepstudy", published.sleepstudy),
        ("sleepstudy", published.as_independent_rows(published.sleepstudy, "independent")),
        ("cgd", published.cgd),
        ("cgd", published.as_independent_rows(published.cgd, "model")),
    ],
)
def test_coefficients_and_errors(tmp_path, masked, key, study):
    for name, result in results_of(*study(tmp_path), masked).items():
        assert_values_of_r(key, name, result)


@pytest.mark.extended
def test_four_hospitals_confound_a_pooled_model_and_differ_in_their_estimates(tmp_path, masked):
    results = results_of(*published.heart(tmp_path), masked)
    compared = {"metaFbs": results.pop("metafbs"), "metaOldpeak": results.pop("metaoldpeak")}
    if masked:  # Only two sites have older women.
        assert reasons(results.pop("interaction"))["FewSites"] == ["old", "sex"]
    for name, result in results.items():
        assert_values_of_r("heart", name, result)
    assert reasons(results["pooled"])["SitesConfound"] == ["fbs"]
    assert "SitesConfound" not in reasons(results["siteintercepts"])
    # All Swiss patients with high blood sugar are ill, so R's comparison has only the other three hospitals.
    assert compared["metaFbs"]["heterogeneity"][0]["sites"] == 4
    spec, sites = published.heart(tmp_path)
    spec["analyses"] = [entry for entry in spec["analyses"] if entry["name"] == "metafbs"]
    others = [site for site in sites if "switzerland" not in site["data"]]
    compared["metaFbs"] = results_of(spec, others, masked)["metafbs"]
    if masked:
        withheld = compared.pop("metaFbs")
        assert (withheld["heterogeneity"], reasons(withheld)["FewSites"]) == ([], ["fbs"])
    for name, result in compared.items():
        fixed, random = (EXPECTED["heart"][name][each] for each in ("fixed", "DerSimonianLaird"))
        fields = ("fixedEstimate", "fixedStandardError", "estimate", "standardError", "tauSquared", "q", "iSquared")
        expected = [*fixed["estimate"], *random["estimate"], random["tau2"], random["Q"], random["I2"]]
        assert [result["heterogeneity"][0][each] for each in fields] == pytest.approx(expected, rel=0, abs=1e-6)


@pytest.mark.extended
def test_a_trial_is_compared_with_an_external_control_arm(tmp_path, masked):
    for name, result in results_of(*published.external_control(tmp_path), masked).items():
        assert_values_of_r("breast", name, result)
        assert reasons(result)["SitesConfound"] == ["hormon"]


def test_weights_for_quitting_smoking(tmp_path, masked):
    results = results_of(*published.nhefs(tmp_path), masked)
    for name, result in results.items():
        assert_values_of_r("nhefs", name, result)
    weighting, expected = results["weighted"]["weighting"], EXPECTED["nhefs"]["weights"]
    assert (weighting["meanWeight"], weighting["effectiveRows"]) == pytest.approx(
        (expected["mean"], expected["effectiveRows"])
    )
