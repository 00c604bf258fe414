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


def verdicts(first):
    """Return the rescaled input of each of three sites. The outcome is the cost."""
    sites = [first, site(1), site(2)]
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
