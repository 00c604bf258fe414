"""Which differences between sites are evidence of another unit."""

import numpy as np
import pandas as pd
import pytest

from metisfl.tables.rescaled import Comparison, rescaled_input
from metisfl.tables.units import Spread
from metisfl_analyses.regression.units import MOMENTS
from tests.support.analyses_in_memory import patients, reasons, run


def site(seed, rows=300):
    chance = np.random.default_rng(seed)
    columns = {"creatinine": chance.lognormal(0.1, 0.35, rows), "age": chance.normal(60, 12, rows)}
    return pd.DataFrame(columns | {"cost": chance.lognormal(5, 0.4, rows)})


def verdicts(first, *others):
    """Return the rescaled input of each site, by default of three. The outcome is the cost."""
    sites = [first, *(others or (site(1), site(2)))]
    pooled = pd.concat(sites)
    found = []
    for rows in sites:
        columns = {
            name: Comparison.of(rows[name].to_numpy(), Spread.of(pooled[name].to_numpy()), len(pooled)) for name in rows
        }
        outcome = columns.pop("cost")
        found.append(rescaled_input(columns, [outcome]))
    return found


@pytest.mark.parametrize("factor", [88.4, 1 / 88.4, 10, 0.1])
def test_only_the_site_with_another_unit_finds_it(factor):
    rows = site(0)
    assert verdicts(rows.assign(creatinine=factor * rows.creatinine)) == ["creatinine", None, None]


def workers(seed, rows=2000, *, years=20, months=1, inch=1):
    """Experience is as spread out as in PSID7682, with a deviation of 0.58 times its mean."""
    chance = np.random.default_rng(seed)
    experience = chance.gamma(3, years / 3, rows) * months
    return site(seed, rows).assign(experience=experience, height=chance.normal(170, 10, rows) / inch)


@pytest.mark.parametrize("months", [12, 1 / 12, 18, 1 / 18, 88.4, 1000])
@pytest.mark.parametrize("years", [16, 25])
@pytest.mark.parametrize("rows", [500, 8000], ids=["smallest", "largest"])
def test_a_spread_out_column_stops_only_its_site_even_if_that_differs_a_little(months, years, rows):
    odd = workers(0, rows, years=years, months=months)
    assert verdicts(odd, workers(1), workers(2)) == ["experience", None, None]


def test_cases_that_differ_a_little_do_not_explain_a_large_factor():
    odd = workers(0, months=12, inch=1.2).drop(columns="creatinine")
    assert verdicts(odd, workers(1)[odd.columns], workers(2)[odd.columns]) == ["experience", None, None]


@pytest.mark.parametrize("factor", [5, 10])
def test_a_larger_site_does_not_stop_although_its_skewed_outcome_overlaps_the_others(factor):
    """Like the listings and the sales of the largest cities in ggplot2's txhousing."""
    larger, *others = (site(seed).assign(cost=np.random.default_rng(seed).gamma(0.7, 300, 300)) for seed in range(3))
    larger = larger.assign(creatinine=10 * larger.creatinine, cost=factor * larger.cost)
    assert verdicts(larger, *others) == [None] * 3


def test_a_small_factor_is_evidence_if_the_values_do_not_overlap():
    assert verdicts(workers(0, inch=2.54), workers(1), workers(2)) == ["height", None, None]


def test_values_that_do_not_overlap_are_evidence_also_at_a_site_where_they_vary_more():
    """Like Beijing's air pressure in hPa beside that of four other cities in inHg, in mosaicData's Weather."""
    spreads = [(1016, 10.4), (30, 0.19), (30, 0.19)]
    sites = [site(n).assign(pressure=np.random.default_rng(n).normal(*each, 300)) for n, each in enumerate(spreads)]
    assert verdicts(*sites) == ["pressure", None, None]


def weather(seed, mean=59, deviation=12, *, is_metric=False):
    chance = np.random.default_rng(seed + 10)
    heat, dew = chance.normal(mean, deviation, 300), chance.normal(45, 10, 300)
    rows = site(seed).assign(heat=heat, dew=dew, rain=chance.gamma(4, 0.1, 300))
    return rows.assign(heat=(heat - 32) / 1.8, dew=(dew - 32) / 1.8, rain=25.4 * rows.rain) if is_metric else rows


def test_only_the_site_in_celsius_finds_it_also_beside_other_metric_units():
    assert verdicts(weather(0, is_metric=True), weather(1), weather(2)) == ["heat", None, None]
    assert verdicts(weather(0), *(weather(seed, is_metric=True) for seed in (1, 2))) == ["heat", None, None]


@pytest.mark.parametrize(
    "odd",
    [
        weather(0, 15, 11),
        weather(0, 8, 6.7),
        weather(0, 15, 6.7).assign(cost=lambda rows: 3 * rows.cost),
        weather(0, 15, 6.7).assign(age=lambda rows: rows.age - 40),
    ],
    ids=["another spread", "another mean", "another outcome", "other cases"],
)
def test_a_cold_site_is_not_taken_for_one_in_celsius(odd):
    assert verdicts(weather(0, 15, 6.7), weather(1), weather(2))[0] == "heat"
    assert verdicts(odd, weather(1), weather(2)) == [None] * 3


@pytest.mark.parametrize(("factor", "is_suspect"), [(1, False), (1.5, False), (5, True), (1 / 5, True)])
def test_a_smaller_factor_is_a_suspicion_in_both_directions(factor, is_suspect):
    own, others = workers(0, months=factor).experience.to_numpy(), workers(1).experience.to_numpy()
    comparison = Comparison.of(own, Spread.of(np.concatenate([own, others])), len(own) + len(others))
    assert (comparison.is_rescaled, comparison.is_suspect) == (False, is_suspect)


@pytest.mark.parametrize(
    ("own", "others", "is_suspect"),
    [
        ((12.5, 4.0), (55.6, 18.6), True),
        ((56.3, 20.5), (13.5, 11.4), True),
        ((98.6, 0.9), (37.0, 0.5), True),
        ((30, 10), (76.2, 25.4), True),
        ((12.65, 0.7), (17.3, 1.7), False),
        ((242, 98), (106, 24), False),
        ((791, 242), (5447, 4040), False),
        ((1.33, 0.37), (0.51, 0.2), False),
    ],
    ids=["Celsius", "Fahrenheit", "fever", "inches", "earlier hours", "larger engines", "cheap stones", "large stones"],
)
def test_only_what_a_unit_explains_is_a_suspicion(own, others, is_suspect):
    values = own[0] + own[1] * np.tile([-1.0, 1.0], 100)
    assert Comparison.of(values, Spread(*others), 1000, is_counted=False).is_suspect == is_suspect


@pytest.mark.parametrize(
    "change",
    [
        lambda rows: rows,
        lambda rows: rows * 20,
        lambda rows: rows.assign(creatinine=20 * rows.creatinine, cost=20 * rows.cost),
        lambda rows: rows.assign(creatinine=20 * rows.creatinine, age=rows.age - 40),
        lambda rows: rows.assign(creatinine=rows.creatinine + 50),
        lambda rows: rows.assign(creatinine=3 * rows.creatinine),
        lambda rows: rows.assign(creatinine=rows.creatinine.mask(rows.index < 5, 9999)),
        lambda rows: rows.assign(creatinine=0.0),
        lambda rows: rows.assign(creatinine=88 * rows.creatinine)[:20],
    ],
    ids=["alike", "larger", "outcome", "other cases", "shifted", "sicker", "outliers", "constant", "few rows"],
)
def test_other_differences_are_no_evidence(change):
    assert verdicts(change(site(0))) == [None] * 3


def test_sites_see_the_moments_only_of_a_model_that_has_passed_its_review_and_not_those_of_codes():
    frame = patients().assign(smokes=lambda rows: 1.0 * (rows.index % 3 == 0))
    entry = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["dose", "smokes"], "sites": "Pooled"}
    run(frame, min_sites=3, log=(log := []), **entry)
    dose, smokes, outcome = log[-1][0][MOMENTS]
    assert dose == pytest.approx([900, frame.dose.mean(), frame.dose.std(ddof=0)])
    assert (smokes.tolist(), outcome[1]) == ([0, 0, 0], round(frame.ill.mean(), 2))

    frame.loc[0, "dose"] = 1e6
    log.clear()
    assert "FewRowsDominate" in reasons(run(frame, min_sites=3, log=log, **entry))
    assert not any(MOMENTS in question for question, _ in log)
