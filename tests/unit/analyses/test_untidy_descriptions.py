"""Curves and baseline tables of untidy data agree with lifelines and NumPy, or name a problem that says why not."""

from itertools import combinations

import numpy as np
import pytest
from lifelines import KaplanMeierFitter
from lifelines.statistics import multivariate_logrank_test
from lifelines.utils import median_survival_times

from tests.support.analyses_in_memory import patients, reasons, run

pytestmark = pytest.mark.extended


def untidy(seed):
    """Typos, absent values, a site that is one arm, and tiny sites. Some studies have a rare stage, or one without
    events, or short times."""
    random = np.random.default_rng(seed)
    frame = patients(int(random.choice([90, 300, 1200])), seed, sites=5)
    frame.loc[frame.site == 0, "arm"] = "drug"
    frame.loc[:3, "site"] = [7, 8, 8, 8]
    frame["age"] = frame.age.round()
    if seed % 3 == 0:
        frame.loc[frame.stage == "II", "died"] = 0
    if seed % 4 == 1:
        frame.loc[(frame.stage == "III") & (frame.index > 30), "stage"] = "I"
    if seed % 5 == 2:
        frame["time"] /= 200
    frame.loc[random.choice(len(frame), 2), ["dose", "time"]] = 1e6, 1100
    for name in ("age", "dose", "stage", "time", "died"):
        frame.loc[random.choice(len(frame), random.choice([0, 3, 30])), name] = np.nan
    return frame


def named(result):
    return {name for problem in result.problems for name in problem.terms}


@pytest.mark.parametrize("seed", range(20))
def test_curves_agree_with_lifelines(seed):
    frame, min_count = untidy(seed), 1 if seed % 7 == 6 else 11
    result = run(frame, min_count, min_sites=3, type="KaplanMeier", time="time", event="died", by="stage")
    frame = frame.dropna(subset=["time", "died", "stage"])
    assert ("CoarseTimes" in reasons(result)) == (frame.time % 1).any()
    frame = frame.assign(time=np.ceil(frame.time))
    if result.log_rank is None:
        assert named(result)
    else:
        expected = multivariate_logrank_test(frame.time, frame.stage.cat.codes, frame.died)
        assert result.log_rank.p == pytest.approx(expected.p_value)
    for curve in result.curves:
        rows = frame[frame.stage == curve.name]
        if curve.points:
            check_curve(curve, rows, result.median_step)
        else:
            assert curve.name in named(result) or rows.empty or curve.rounded_points


def check_curve(curve, rows, step):
    fit = KaplanMeierFitter().fit(rows.time, rows.died)
    expected = fit.survival_function_.join(fit.confidence_interval_)
    for each in (*curve.points, *curve.at_times):
        survival, *interval = expected.loc[: each.time].iloc[-1]
        assert each.survival in (None, pytest.approx(survival))
        assert each.lower is None or [each.lower, each.upper] == pytest.approx(interval)
        assert each.at_risk in (None, (rows.time > each.time).sum())
    for each in curve.at_times:
        survival = expected.loc[: each.time].iloc[-1, 0]
        assert each.survival_least is None or each.survival_least - 1e-12 <= survival <= each.survival_most + 1e-12
        assert each.at_risk_least is None or each.at_risk_least <= (rows.time > each.time).sum() <= each.at_risk_most
    lower, upper = median_survival_times(fit.confidence_interval_).iloc[0]
    assert curve.median_lower is None or 0 <= lower - curve.median_lower <= step
    for status, found, exact in (
        (curve.median_status, curve.median, fit.median_survival_time_),
        (curve.median_upper_status, curve.median_upper, upper),
    ):
        assert (status == "NotReached") == np.isinf(exact)
        if status == "Reached":
            assert 0 <= found - exact <= step
        elif status == "Withheld":
            assert (rows.time > exact + step).sum() < 11


@pytest.mark.parametrize("seed", range(20))
def test_tables_agree_with_numpy(seed):
    frame, by = untidy(seed), "stage" if seed % 2 else "arm"
    columns = ["age", "dose", "pressure", "arm" if seed % 2 else "stage"]
    result = run(frame, restarts=seed < 3, min_sites=3, type="Table", by=by, columns=columns, medians=columns[:3])
    frame = frame.dropna(subset=by)
    for line in result.characteristics:
        values = frame[line.column]
        if line.kind != "Number":
            values = 1.0 * (values.isna() if line.kind == "Missing" else values == line.value)
        parts = [values[frame[by] == group.name].dropna() for group in result.groups]
        for cell, part in zip((*line.cells, line.total), (*parts, values.dropna()), strict=True):
            is_complete = check_cell(cell, part, line.kind)
            assert is_complete or named(result) & {line.column, *(group.name for group in result.groups)}
        if line.standardised_difference is not None:
            moments = [(part.mean(), part.var(ddof=int(line.kind == "Number"))) for part in parts if len(part)]
            pairs = [abs(a - b) / np.sqrt((v + w) / 2 or 1) for (a, v), (b, w) in combinations(moments, 2)]
            assert line.standardised_difference == pytest.approx(max(pairs))
        else:
            assert result.problems


def check_cell(cell, values, kind):
    """Returns whether nothing is withheld or rounded."""
    if kind != "Number":
        count = values.sum()
        assert not cell.rounded or cell.count_least <= count <= cell.count_most
        assert cell.count in (None, count)
        assert cell.percent == (None if cell.rounded or cell.count is None else pytest.approx(100 * values.mean()))
        return cell.count is not None
    assert cell.count in (None, len(values))
    if cell.mean is not None:
        margin = 10 * values.std() / len(values) if cell.rounded else 0
        assert (cell.mean, cell.deviation) == pytest.approx((values.mean(), values.std()), rel=1e-9, abs=margin)
    found = (cell.lower_quartile, cell.median, cell.upper_quartile)
    if cell.quartile_step is not None:
        method = "inverted_cdf" if cell.count is None or cell.rounded else "averaged_inverted_cdf"
        expected = np.quantile(values, [0.25, 0.5, 0.75], method=method)
        margin = min(cell.quartile_step, 0.06 * (expected[2] - expected[0]))
        assert all(each is None or abs(each - exact) <= margin for each, exact in zip(found, expected, strict=True))
    return None not in (cell.count, cell.mean, *found)


def test_a_median_that_is_small_beside_its_rounding_is_named():
    frame, random = patients(), np.random.default_rng(0)
    is_high = random.random(len(frame)) < 0.4
    frame["load"] = np.where(is_high, random.lognormal(12, 1, len(frame)), random.uniform(20, 50, len(frame)))
    frame["cost"], frame["change"] = frame["load"] * is_high, frame["age"] - frame["age"].median() + 0.01
    names = ["load", "cost", "change", "dose"]
    assert reasons(run(frame, type="Table", by="arm", columns=names, medians=names, restarts=True)) == {
        "CoarseBins": ["load"]
    }
