"""Says what a regression lacks if not all sites send the details that a policy's `regressionDetails` allows. Pure."""

from metisfl.api.analyses import Problem, ProblemReason, RegressionResult
from metisfl.spec.analyses import AnalysisSpec


def requirement(*, masked: bool | None = None) -> str:
    """Return what the sites need to send the details. `masked` is None if it is not known whether a study has masks."""
    value = {True: "Masked", False: "Always", None: "Always (or Masked, in a study with masks)"}[masked]
    return f"regressionDetails: {value} in each site's policy, and no aggregator"


def with_missing_details(result: RegressionResult, spec: AnalysisSpec, *, masked: bool) -> RegressionResult:
    """Return the result of a model that was fitted without the details, with its field `lacks`."""
    lacking = []
    if spec.reports_performance:
        lacking += ["the Brier score", "exact deciles"]
    if result.terms and result.min_count > 1:
        lacking.append("the check for small cells")

    def is_small_subgroup(problem: Problem) -> bool:
        by = spec.subgroups and spec.subgroups.by
        return problem.reason is ProblemReason.SMALL_GROUP and any(by in name.split(":") for name in problem.terms)

    if not result.terms and any(map(is_small_subgroup, result.problems)):
        lacking.append("the effects in the larger subgroups")
    if not lacking:
        return result
    return result.model_copy(update={"lacks": f"{', '.join(lacking)}; this needs {requirement(masked=masked)}"})
