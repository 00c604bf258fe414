"""Runs an analysis on data frames, without a controller."""

import numpy as np
import pandas as pd

from metisfl.disclosure.sites import KEYS, OWN_PREFIX, PREFIX, key_of, own_slot
from metisfl.disclosure.sites import consenting as with_consent
from metisfl.extensions.analysis import Question, Rows
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.table import TableSpec
from metisfl_analyses.building import build_analysis
from metisfl_analyses.built_in import COUNTS_CELLS, MIN_SITES
from metisfl_analyses.regression.site_estimates import with_site_names


def table_of(frame, min_count=11):
    """Columns of pandas' type category are categories. `site`, `held_out` and `person` are not declared."""
    columns = []
    for name, column in frame.drop(columns=["site", "held_out", "person"], errors="ignore").items():
        if isinstance(column.dtype, pd.CategoricalDtype):
            columns.append({"name": name, "type": "Category", "values": list(map(str, column.cat.categories))})
        else:
            columns.append({"name": name} | ({"max": "1100"} if name == "time" else {}))
    return TableSpec(columns=columns, min_count=min_count, person="person" if "person" in frame else None)


def rows_of(frame, names):
    def numbers(column):
        is_category = isinstance(column.dtype, pd.CategoricalDtype)
        return (column.cat.codes.where(column.notna()) if is_category else column).to_numpy(float)

    held_out = frame["held_out"].to_numpy() if "held_out" in frame else np.zeros(len(frame), bool)
    persons = frame["person"].to_numpy() if "person" in frame else None
    return Rows({name: numbers(frame[name]) for name in names}, held_out, persons)


def analysis_of(frame, min_count=11, masked=True, propensity=None, curves=None, **entry):
    """`propensity`: the entry of the analysis that `weights` names. `curves`: an earlier KaplanMeier."""
    study = [AnalysisSpec(name="propensity", **propensity)] if propensity else []
    study += [AnalysisSpec(name="curves", **curves)] if curves else []
    return build_analysis(AnalysisSpec(name="it", **entry), table_of(frame, min_count), masked=masked, study=study)


def run(frame, min_count=11, masked=True, restarts=False, log=None, min_sites=1, consenting=(), details=True, **entry):
    """The column `site` divides the rows. `restarts`: all objects and caches are new in each step. `log`: a list that
    gets each question with its totals. `min_sites`: as in `AnalysisRunner`. `consenting`: indices of sites. Without
    `details`, the questions are those of a study with an aggregator."""
    analysis = analysis_of(frame, min_count, masked, **entry)
    parts = [part for _, part in frame.groupby("site")] if "site" in frame else [frame]
    sites = [rows_of(part, analysis.columns) for part in parts]
    for site in sites:
        analysis.check(site, min_count)
    question = analysis.first()
    if model := entry.get("propensity"):
        fitted = run(frame, min_count, masked, min_sites=min_sites, consenting=consenting, **model)
        question = analysis.first_after({"propensity": fitted})
    if curves := entry.get("curves"):
        question = analysis.first_after({"curves": run(frame, min_count, masked, min_sites=min_sites, **curves)})
    question = question.replace(**{MIN_SITES: min_sites})
    if details:
        question = question.replace(**{COUNTS_CELLS: 1})
    learners = [f"site-{index}" for index in range(len(sites))]
    if entry.get("heterogeneity") and details:
        question = question.replace(**{KEYS: list(map(key_of, learners))})
    while isinstance(question, Question):
        if restarts:
            analysis = analysis_of(frame, min_count, masked, **entry)
            for site in sites:
                site.cache.clear()
        answers = [dict(analysis.contribute(each, question)) for each in (Rows.empty(analysis.columns), *sites)]
        for answer in (answers[1 + index] for index in consenting):
            answer.update({name: with_consent(part) for name, part in answer.items() if name.startswith(PREFIX)})
        for index, answer in enumerate(answers, -1):
            learner = learners[index] if index in consenting else None
            own = [name for name in answer if name.startswith(OWN_PREFIX)]
            answer.update({name: own_slot(answer[name], question[KEYS], learner) for name in own})
        totals = {name: _total([np.asarray(answer[name]) for answer in answers]) for name in answers[0]}
        if log is not None:
            log.append((question, totals))
        question = analysis.step(question, totals)
    return with_site_names(question, {name: name for name in learners}) if entry.get("heterogeneity") else question


def _total(parts):
    assert len({(part.shape, part.dtype.kind) for part in parts}) == 1
    total = np.asarray(sum(parts))
    assert not parts[0].any()
    assert (np.abs(total) < 1e60).all() if total.dtype.kind == "f" else ((total >= 0) & (total < 2**30)).all()
    return total


def patients(count=900, seed=0, sites=4):
    """Unlike sites, with outcomes of each kind. Times are whole days, so many are tied."""
    random = np.random.default_rng(seed)
    site = random.integers(sites, size=count)
    age, dose = random.normal(55 + 4 * site, 9), random.lognormal(0, 0.5, count)
    arm, stage = random.integers(2, size=count), random.choice(3, count, p=[0.5, 0.3, 0.2])
    effect, days = 0.03 * (age - 60) - 0.5 * arm + 0.4 * stage + 0.2 * dose, random.uniform(0.5, 3, count)
    death, end = random.exponential(300 * np.exp(-effect)), random.uniform(0, 1000, count)
    return pd.DataFrame(
        {
            "site": site,
            "age": age,
            "dose": dose,
            "arm": pd.Categorical.from_codes(arm, ["placebo", "drug"]),
            "stage": pd.Categorical.from_codes(stage, ["I", "II", "III"]),
            "ill": 1.0 * (random.logistic(size=count) < effect),
            "falls": 1.0 * random.poisson(days * np.exp(effect - 1)),
            "days": days,
            "pressure": 120 + 10 * effect + random.normal(0, 5 + 3 * arm),
            "time": np.ceil(np.minimum(death, end)),
            "died": 1.0 * (death <= end),
        }
    )


def reasons(result):
    return {problem.reason.value: problem.terms for problem in result.problems}
