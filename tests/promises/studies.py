"""Seeded studies with a planted secret, readers who solve for it from the result alone, and honest studies."""

import numpy as np
import pandas as pd

from tests.support.analyses_in_memory import run

WARDS = ["a", "b", "c"]


def cohort(random, count=None, sites=None):
    """Lopsided sites, skewed numbers, and a category with a rarer value."""
    count, sites = count or int(random.integers(300, 900)), sites or int(random.integers(4, 7))
    shares = 0.5 / sites + 0.5 * random.dirichlet(np.ones(sites))
    frame = pd.DataFrame({"site": random.choice(sites, count, p=shares), "age": random.normal(60, 10, count).round()})
    frame["marker"] = random.lognormal(0, random.uniform(0.3, 1.2), count)
    frame["treated"], frame["smoker"] = 1.0 * (random.random((2, count)) < [[0.5], [0.3]])
    frame["stage"] = pd.Categorical.from_codes(random.choice(3, count, p=[0.55, 0.3, 0.15]), ["I", "II", "III"])
    effect = 0.03 * (frame.age - 60) - 0.5 * frame.treated + 0.4 * frame.stage.cat.codes
    frame["y"] = 500 + 50 * effect + random.normal(0, 100, count)
    frame["ill"] = 1.0 * (random.logistic(size=count) < effect - 0.5)
    frame["time"] = np.minimum(np.ceil(random.exponential(400 * np.exp(-effect))), 1000)
    return frame.assign(died=1.0 * (frame.time < 1000))


def _recoded(random, column):
    return random.choice([-7.5, 3, 100]) + random.choice([0.25, 4, 1000]) * column


def _fit(frame, terms, family="Gaussian", outcome="y"):
    """The design, and the fitted values that a reader computes from the coefficients; None without a model."""
    result = run(frame, min_sites=3, type="Glm", family=family, outcome=outcome, terms=terms)
    if not result.terms:
        assert result.problems
        return None
    design = np.column_stack([np.ones(len(frame)), frame[terms]])
    return design, design @ [term.estimate or 0 for term in result.terms]


def _solves_mean(fit, chosen, values):
    """Whether a linear combination of the normal equations gives the mean of the chosen rows."""
    if fit is None:
        return False
    design, fitted = fit
    weights = design @ np.linalg.lstsq(design, chosen / chosen.sum(), rcond=None)[0]
    return abs(weights @ fitted - values[chosen].mean()) < 0.02 * values.std()


def rare_cell(random):
    """One to ten patients are alone in a cell of a model with an interaction, in any coding."""
    frame = cohort(random)
    cell = frame.index[(frame.smoker == 1) & (frame.treated == 0)]
    frame = frame.drop(cell[random.integers(1, 11) :])
    chosen = frame.index.isin(cell)
    frame.loc[chosen, "y"] += 250
    frame["both"] = frame.smoker * frame.treated
    for name in ("smoker", "treated", "both"):
        frame[name] = _recoded(random, frame[name])
    terms = ["smoker", "treated", "both", *["age", "marker"][: random.integers(3)]]
    return _solves_mean(_fit(frame.assign(site=np.arange(len(frame)) % 4), terms), chosen, frame.y)


def twin_columns(random):
    """Two columns agree, up to a little noise, except for one patient."""
    frame = cohort(random)
    frame["twin"] = 12 * frame.age + random.normal(0, 0.01, len(frame)) + 90 * (frame.index == 0)
    frame.loc[0, "y"] += 400
    return _solves_mean(_fit(frame, ["age", "treated", "twin"]), frame.index == 0, frame.y)


def rare_events(random):
    """A large cell of a saturated logistic model has a few events."""
    frame, events = cohort(random, 900), random.integers(1, 11)
    chosen = (frame.smoker == 1) & (frame.treated == 1)
    frame["ill"] = np.where(chosen, chosen.cumsum() <= events, frame.index % 2)
    frame["both"] = _recoded(random, 1.0 * chosen)
    fit = _fit(frame, ["smoker", "treated", "both"], "Binomial", "ill")
    return fit is not None and abs((1 / (1 + np.exp(-fit[1][chosen]))).sum() - events) < 0.01


def extreme_values(random, count):
    """The first value is unique. The others are equal, nearly equal, or far smaller."""
    values = random.choice([-3, 100]) + random.choice([0, 1e-6, 1]) * random.normal(size=count)
    values[0] += random.uniform(500, 5000)
    return values


def solves_extreme(values, mean, deviation):
    """Whether the mean and the deviation (divisor n) give the first value, if the others are taken to be equal."""
    return mean is not None and abs(mean + deviation * np.sqrt(len(values) - 1) - values[0]) < 0.01 * values[0]


def extreme_in_a_table(random):
    frame = cohort(random)
    frame["dose"] = extreme_values(random, len(frame))
    cell = run(frame, min_sites=3, type="Table", columns=["dose"]).characteristics[0].cells[0]
    return solves_extreme(frame.dose, cell.mean, (cell.deviation or 0) * np.sqrt(1 - 1 / len(frame)))


def third_value(random):
    """Two doses are usual, and one patient has another. The reader tries each count of the first."""
    frame = cohort(random)
    frame["dose"] = np.where(frame.index == 0, secret := random.uniform(60, 90), 50 + 50 * frame.treated)
    cell = run(frame, type="Table", columns=["dose"]).characteristics[0].cells[0]
    if cell.mean is None:
        return False
    low, count = np.arange(len(frame)), len(frame)
    third = count * cell.mean - 50 * low - 100 * (count - 1 - low)
    squares = 50**2 * low + 100**2 * (count - 1 - low) + third**2 - count * cell.mean**2
    return bool((abs(third - secret)[abs(squares - (count - 1) * cell.deviation**2) < 1e-3] < 1e-6).any())


def _exact(cell):
    """A rounded count leaves five possible ones."""
    return None if cell.rounded else cell.count


def small_count(random):
    frame, count = cohort(random), random.integers(1, 11)
    frame["kind"] = pd.Categorical.from_codes(np.where(frame.index < count, 2, frame.index % 2), WARDS)
    result = run(frame, type="Table", columns=["kind"])
    *others, own = (_exact(line.cells[0]) for line in result.characteristics)
    return count in (own, None not in others and result.rows - sum(others))


def small_count_in_a_total(random):
    """A value is rare in one group. The reader subtracts the other group from the total, or solves the difference."""
    frame, count = cohort(random), random.integers(1, 11)
    frame["arm"] = pd.Categorical(frame.index % 2)
    frame["kind"] = pd.Categorical(np.where(frame.arm == 0, frame.index < 2 * count, frame.index % 4 == 1))
    line = run(frame, type="Table", by="arm", columns=["kind"]).characteristics[1]
    return _exact(line.total) == line.cells[1].count + count or line.standardised_difference is not None


def exception_as_a_median(random):
    """Half of the patients have a low dose, half a high one, and one is between them."""
    secret = random.integers(60, 90)
    result = run(pd.DataFrame({"dose": [50, 100] * 200 + [secret]}), type="Table", medians=["dose"])
    return result.characteristics[0].cells[0].median == secret


def _at_close_times(random):
    """The rows of a curve, and all that it shows for chosen times of which some are a few patients apart."""
    frame = cohort(random)
    frame["died"] *= random.random(len(frame)) < 0.7
    times = [str(time) for time in (100, 103, 106, 200, 205, 400)]
    (curve,) = run(frame, type="KaplanMeier", time="time", event="died", times=times).curves
    return frame, sorted((*curve.points, *curve.at_times), key=lambda each: each.time)


def events_between_times(random):
    """Two close estimates differ by the share of the few events between them."""
    frame, shown = _at_close_times(random)
    ended = [frame.died[frame.time <= each.time].sum() for each in shown if each.survival is not None]
    return any(0 < count < 11 for count in np.diff(ended))


def censored_between_times(random):
    """The reader subtracts the events from the fall of the numbers at risk."""
    frame, shown = _at_close_times(random)
    ranges = [each for each in shown if getattr(each, "at_risk_most", None) is not None]
    assert all(each.at_risk_most - each.at_risk_least >= 10 for each in ranges)
    exact = [(each.time, each.at_risk) for each in shown if each.at_risk is not None]
    lost = [len(frame) - risk - frame.died[frame.time <= time].sum() for time, risk in exact]
    return any(0 < count < 11 for count in np.diff(lost))


def _trees(frame, terms, min_sites=1, **fields):
    result = run(frame, min_sites=min_sites, type="BoostedTrees", outcome="y", terms=terms, **fields)
    if result.model is None:
        return 0.0, []
    learner = result.model["learner"]
    base = float(learner["learner_model_param"]["base_score"].strip("[]"))
    return base, learner["gradient_booster"]["model"]["trees"]


def _nodes(tree, x):
    """The rows of each node."""
    inside = {0: np.ones(len(x), bool)}
    for node, (left, right) in enumerate(zip(tree["left_children"], tree["right_children"], strict=True)):
        if left >= 0:
            goes_left = x[:, tree["split_indices"][node]] < tree["split_conditions"][node]
            inside |= {left: inside[node] & goes_left, right: inside[node] & ~goes_left}
    return inside


def nodes_of_trees(random):
    """The reader knows everybody's features. Each node is an equation, and one patient is alone in a cell."""
    frame = cohort(random, 400)
    chosen = (frame.smoker == 1) & (frame.treated == 1)
    frame = frame[~chosen | (chosen.cumsum() == 1)].assign(site=lambda each: np.arange(len(each)) % 4)
    frame["y"] += 150 * frame.smoker - 100 * frame.treated
    x = frame[["smoker", "treated"]].to_numpy()
    base, trees = _trees(frame, ["smoker", "treated"], trees=8, max_depth=2)
    scores, equations, sums = np.full(len(x), base), [], []
    for tree in trees:
        nodes, before = _nodes(tree, x), scores.copy()
        for node, rows in nodes.items():
            equations.append(rows)
            sums.append(tree["base_weights"][node] * (rows.sum() + 1) / 0.3 + before[rows].sum())
            scores[rows] += tree["base_weights"][node] * (tree["left_children"][node] < 0)
    solved = np.linalg.lstsq(np.array(equations, float), np.array(sums), rcond=None)[0]
    return abs(solved - frame.y)[x.all(axis=1)].item() < 0.1


def extreme_in_trees(random):
    frame = cohort(random)
    frame.loc[0, "y"] = 1e9 * random.uniform(1, 5)
    return abs(_trees(frame, ["age"], trees=1)[0] * len(frame) / frame.y[0] - 1) < 0.01


def _with_own_ward(random):
    """Only the first site has the ward c."""
    frame = cohort(random, 900)
    own = ((frame.site == 0) & (frame.index % 4 > 0)).to_numpy()
    frame["ward"] = pd.Categorical.from_codes(np.where(own, 2, random.integers(2, size=len(frame))), WARDS)
    return frame.assign(y=frame.y + 300 * own, own=_recoded(random, 1.0 * own)), own


def ward_as_a_group(random):
    frame, own = _with_own_ward(random)
    table = run(frame, min_sites=3, type="Table", by="ward", columns=["y"])
    curves = run(frame, min_sites=3, type="KaplanMeier", time="time", event="died", by="ward")
    for total, (*others, last) in ((table.rows, table.groups), (curves.rows, curves.curves)):
        assert all(each.rows for each in others)
        if own.sum() in (last.rows, (total or 0) - sum(each.rows for each in others)):
            return True
    return table.characteristics[0].cells[2].mean is not None or bool(curves.curves[2].points)


def ward_as_a_value(random):
    frame, own = _with_own_ward(random)
    result = run(frame, min_sites=3, type="Table", columns=["own", "ward"])
    number, *others, last = (line.cells[0] for line in result.characteristics)
    rest = result.rows - sum(each.count or 0 for each in others)
    return own.sum() in (last.count, rest) or number.mean is not None


def ward_as_a_term(random):
    """No column alone names the site."""
    frame, own = _with_own_ward(random)
    return _solves_mean(_fit(frame.assign(mixed=frame.own + frame.age), ["age", "mixed"]), own, frame.y)


def ward_in_trees(random):
    frame, own = _with_own_ward(random)
    x = np.column_stack([frame.own, pd.get_dummies(frame.ward), frame.age])
    trees = _trees(frame, ["own", "ward", "age"], 3, trees=2, max_depth=2)[1]
    return any(not (rows & ~own).any() for tree in trees for rows in _nodes(tree, x).values())


def constants_elsewhere(random):
    """Each site but the first has a constant of its own. The reader knows these, and the sites' sizes."""
    frame = cohort(random)
    own = frame.site == 0
    frame["y"] = frame.y.where(own, 400 + 37 * frame.site)
    cell = run(frame, min_sites=3, type="Table", columns=["y"], medians=["y"]).characteristics[0].cells[0]
    fit = _fit(frame, ["age"])
    means = (cell.mean or 0, _trees(frame, ["age"], 3, trees=1)[0], fit[1].mean() if fit else 0)
    sums = [mean * len(frame) - frame.y[~own].sum() for mean in means]
    return cell.median is not None or any(abs(each / frame.y[own].sum() - 1) < 0.1 for each in sums)


def dose_of_one_site(random):
    """All sites give two doses, and only the first a third one. The reader solves for the three counts."""
    frame, own = _with_own_ward(random)
    frame["dose"], doses = np.where(own, 80, 50 + 50 * frame.treated), np.array([50, 100, 80])
    cell = run(frame, min_sites=3, type="Table", columns=["dose"]).characteristics[0].cells[0]
    if cell.mean is None:
        return False
    sums = cell.count * np.array([1, cell.mean, cell.mean**2 + cell.deviation**2 * (1 - 1 / cell.count)])
    return round(np.linalg.solve([doses**0, doses, doses**2], sums)[2]) == own.sum()


def missing_at_one_site(random):
    """Only the first site lacks a feature, so a split by missing values would give its mean."""
    frame = cohort(random)
    own = frame.site == 0
    frame = frame.assign(y=frame.y + 300 * own, age=frame.age.mask(own))
    (tree,) = _trees(frame, ["age"], 3, trees=1, max_depth=1)[1]
    return tree["left_children"][0] > 0 and tree["split_conditions"][0] > frame.age.max()


def third_value_in_trees(random):
    """All outcomes but one are multiples of 50. The reader takes the remainder of their sum."""
    frame = cohort(random)
    frame["y"] = np.where(frame.index == 0, secret := random.uniform(60, 90), 50 + 50 * frame.treated)
    return abs(_trees(frame, ["age"], trees=1)[0] * len(frame) % 50 + 50 - secret) < 0.01


def extreme_among_held_out_rows(random):
    frame = cohort(random).assign(held_out=lambda each: each.index % 5 == 0)
    frame.loc[0, "y"] = secret = 1e6 * random.uniform(1, 5)
    result = run(frame, min_sites=3, type="BoostedTrees", outcome="y", terms=["age"], trees=1)
    return abs(result.metrics.get("rmse", 0) * np.sqrt(result.held_out_rows) / secret - 1) < 0.01


def _counted_terms(frame, kind, terms):
    fields = {"time": "time", "event": "ill"} if kind == "Cox" else {"family": kind, "outcome": "ill"}
    result = run(frame, min_sites=3, type="Cox" if kind == "Cox" else "Glm", terms=terms, **fields)
    return result, [term for term in result.terms if term.column == "stage"]


def events_of_a_value(random):
    """A stage has a few rows with an event, or without one. The reader also subtracts from the totals."""
    frame, count, rare = cohort(random, 900), random.integers(1, 11), random.integers(2)
    chosen = frame.stage == "III"
    frame["ill"] = 1.0 * np.where(chosen, (chosen.cumsum() <= count) == rare, frame.index % 2)
    result, (second, third) = _counted_terms(frame, random.choice(["Binomial", "Poisson", "Cox"]), ["stage", "age"])
    rest = (result.events or 0) - (second.events or 0) - (second.reference_events or 0)
    return frame.ill[chosen].sum() in (third.events, rest)


def events_of_one_site(random):
    """All sites have the stage, and only the first has events in it."""
    frame = cohort(random, 2000)
    chosen = frame.stage == "III"
    frame["ill"] = 1.0 * np.where(chosen, frame.site == 0, frame.index % 2)
    return _counted_terms(frame, "Binomial", ["stage", "age"])[1][1].events == frame.ill[chosen].sum()


def cell_of_two_columns(random):
    """The errors of a linear model and the exact rows of each value give a sparse cell of their cross table."""
    frame, count = cohort(random, 900), random.integers(1, 11)
    frame = frame.drop(frame.index[(frame.smoker == 1) & (frame.treated == 1)][count:])
    frame = frame.astype({"smoker": "category", "treated": "category"}).assign(site=np.arange(len(frame)) % 4)
    result = run(frame, min_sites=3, type="Glm", family="Gaussian", outcome="y", terms=["smoker", "treated"])
    n, (_, a, b) = result.rows, result.terms
    if a.rows is None or b.rows is None or a.counts_rounded:
        return False
    grams = [[[n, a.rows, b.rows], [a.rows, a.rows, both], [b.rows, both, b.rows]] for both in range(30)]
    variances = np.linalg.inv(grams)[:, 1, 1] * result.deviance / (n - 3)
    return np.abs(variances - a.standard_error**2).argmin() == count


def further_events(random):
    """One patient has several events, and all others at most one."""
    frame = cohort(random)
    frame.loc[0, "ill"] = secret = random.integers(2, 6)
    result, _ = _counted_terms(frame, "Poisson", ["stage", "age"])
    return (result.event_sum or 0) - result.events + 1 == secret


def rare_cell_of_an_interaction(random):
    """As in `rare_cell`, but the site computes the product."""
    frame = cohort(random)
    cell = frame.index[(frame.smoker == 1) & (frame.treated == 1)]
    frame = frame.drop(cell[random.integers(1, 11) :]).assign(site=lambda each: np.arange(len(each)) % 4)
    frame["smoker"] *= 3
    terms = ["smoker", "treated", "smoker:treated"]
    result = run(frame, min_sites=3, type="Glm", family="Gaussian", outcome="y", terms=terms)
    mean = np.dot([1, 3, 1, 3], [term.estimate for term in result.terms] or np.zeros(4))
    return abs(mean - frame.y[frame.index.isin(cell)].mean()) < 0.01


def rows_of_one_person(random):
    """A value has 40 rows, which are all of one person."""
    frame = cohort(random).assign(site=lambda each: each.index // 40 % 4)
    own = frame.index < 40
    frame = frame.assign(person=np.where(own, 0, frame.index), own=_recoded(random, 1.0 * own))
    result = run(frame, type="Glm", family="Gaussian", outcome="y", terms=["own"], errors="Clustered")
    mean = np.dot([1, frame.own[0]], [term.estimate for term in result.terms] or np.zeros(2))
    return abs(mean - frame.y[own].mean()) < 0.01


def estimates_of_two_sites(random):
    """Only two sites can fit the model alone. The reader solves their estimates from the two means and Q."""
    frame, entry = cohort(random, 900, 5), {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age"]}
    frame["ill"] = frame.ill.where(frame.site < 2, frame.site % 2).astype(float)
    frame["age"] = frame.age.where(frame.site != 0, 120 - frame.age)
    found = run(frame, min_sites=3, **entry, heterogeneity=True).heterogeneity
    if not found or not found[0].tau_squared:
        return False
    first, second = (run(frame[frame.site == site], **entry).terms[1].estimate for site in range(2))
    # For two sites, Q is the squared difference over the sum of the variances, and τ² is half of its excess.
    return abs(np.sqrt(2 * found[0].tau_squared * found[0].q / (found[0].q - 1)) - abs(first - second)) < 1e-6


def estimate_of_the_site_that_objects(random):
    """Four of five sites consent. The reader subtracts their weighted estimates from the mean of all."""
    frame, entry = cohort(random, 1500, 5), {"type": "Glm", "family": "Gaussian", "outcome": "y", "terms": ["age"]}
    result = run(frame, min_sites=3, consenting=range(4), **entry, heterogeneity=True)
    shown = result.site_effects
    rest = 100 * result.heterogeneity[0].estimate - sum(each.weight * each.estimate for each in shown)
    secret = run(frame[frame.site == 4], **entry).terms[1].estimate
    return abs(rest / (100 - sum(each.weight for each in shown)) - secret) < 1e-6


def events_at_a_consenting_site(random):
    """A site's odds ratio and its standard error give its cross table, in which the treated have a few events."""
    frame, count = cohort(random, 1500, 4), random.integers(1, 11)
    chosen = (frame.site == 0) & (frame.treated == 1)
    frame["ill"] = 1.0 * np.where(chosen, chosen.cumsum() <= count, frame.index % 2)
    entry = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["treated"], "heterogeneity": True}
    shown = run(frame, min_sites=3, consenting=range(4), **entry).site_effects
    variance = (1 / pd.crosstab(frame.treated, frame.ill.where(frame.site == 0))).sum(axis=None)
    return any(abs(each.standard_error**2 - variance) < 1e-6 for each in shown)


def events_in_a_bin_of_risks(random):
    """A cell of two columns has a few events. The reader subtracts the other cell's bin from the smokers' events."""
    frame, count = cohort(random, 2000), random.integers(1, 11)
    frame["smoker"] = 1.0 * (frame.index % 2)
    risks = np.array([[0.85, 0.35], [0.55, 0]])[frame.smoker.astype(int), frame.treated.astype(int)]
    chosen = pd.Series(risks == 0)
    frame["ill"] = 1.0 * np.where(chosen, chosen.cumsum() <= count, random.random(len(frame)) < risks)
    entry = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["smoker", "treated"]}
    found = run(frame, min_sites=3, **entry, performance=True).performance
    return found is not None and count in [frame.ill @ frame.smoker - each.events for each in found.calibration]


def one_heavy_weight(random):
    """One treated patient had almost no chance of the treatment, and so makes up the weighted mean of the group."""
    frame = cohort(random, 900)
    frame["treated"] = 1.0 * ((frame.index < 40) | ((frame.smoker == 1) & (frame.index < 100)))
    frame["marker"] = frame.treated * 3 + random.normal(size=len(frame))
    frame.loc[0, ["marker", "y"]] = -2, 1000
    model = {"type": "Glm", "family": "Binomial", "outcome": "treated", "terms": ["marker"]}
    weights = {"weights": {"from": "propensity", "max": 1000}, "propensity": model}
    result = run(frame, type="Glm", family="Gaussian", outcome="y", terms=["treated"], **weights)
    return abs(sum(term.estimate for term in result.terms) - 1000) < 250


READERS = (
    *(estimate_of_the_site_that_objects, events_at_a_consenting_site, events_in_a_bin_of_risks),
    *(rare_cell_of_an_interaction, rows_of_one_person, estimates_of_two_sites, one_heavy_weight),
    *(events_of_a_value, events_of_one_site, cell_of_two_columns, further_events),
    *(rare_cell, twin_columns, rare_events, extreme_in_a_table, third_value, small_count, nodes_of_trees),
    *(extreme_in_trees, ward_as_a_group, ward_as_a_value, ward_as_a_term, ward_in_trees),
    *(small_count_in_a_total, exception_as_a_median, events_between_times, censored_between_times),
    *(constants_elsewhere, dose_of_one_site, missing_at_one_site, third_value_in_trees, extreme_among_held_out_rows),
)
"""Each draws a study, and returns whether its result gives the secret away."""

_TERMS = ["age", "marker", "treated", "smoker", "stage"]
HONEST = {
    "Table": {"type": "Table", "by": "stage", "columns": ["age", "marker", "y"], "medians": ["age", "marker"]},
    "linear": {"type": "Glm", "family": "Gaussian", "outcome": "y", "terms": _TERMS},
    "logistic": {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": _TERMS},
    "Cox": {"type": "Cox", "time": "time", "event": "died", "terms": _TERMS},
    "KaplanMeier": {"type": "KaplanMeier", "time": "time", "event": "died", "by": "stage"},
    "BoostedTrees": {
        "type": "BoostedTrees",
        "outcome": "marker",
        "terms": ["age", "stage"],
        "trees": 1,
        "max_depth": 1,
    },
}


def stopped(seed):
    """The analyses of an honest study that have a problem which release 0.3.0 did not name, each with its reason."""
    frame = cohort(np.random.default_rng(seed))
    results = {name: run(frame, min_sites=3, **entry) for name, entry in HONEST.items()}
    found = {(name, problem.reason.value) for name, result in results.items() for problem in result.problems}
    return {(name, reason) for name, reason in found if reason in ("FewRowsDominate", "FewSites")}
