"""Studies of public data, and the values of R on their pooled rows (tests/data/models).

An analysis is named after its key in expected.json, in lower case.
"""

import json
from pathlib import Path

import numpy as np
import pandas as pd
import yaml

DATA = Path(__file__).parents[1] / "data/models"
EXAMPLE = Path(__file__).parents[2] / "examples/published-study"
EXPECTED = json.loads((DATA / "expected.json").read_text())


def assert_values_of_r(study, name, result):
    """`result`: a regression, as in results.json. R's terms have the same order, with those of the sites among them."""
    models = EXPECTED[study] | EXPECTED[study].get("siteIsArm", {})
    (model,) = (each for key, each in models.items() if key.lower() == name)
    has_sites = any(term.startswith("site") for term in model["terms"])
    shared = [pair for term, pair in model["terms"].items() if not (has_sites and term.startswith(("site", "(Int")))]
    found = [[term["estimate"], term["standardError"]] for term in result["terms"]]
    assert found, result["problems"]
    np.testing.assert_allclose(found, shared, rtol=0, atol=1e-6, err_msg=name)
    assert result["rows"] == model["rows"]


def _columns(*names, **types):
    categories = [
        {"name": name, "type": "Category", "values": list(map(str, values))} for name, values in types.items()
    ]
    return [*({"name": name} for name in names), *categories]


def _glm(name, family, outcome, *terms, **fields):
    return {"name": name, "type": "Glm", "family": family, "outcome": outcome, "terms": list(terms), **fields}


def _cox(name, *terms, event="event", **fields):
    return {"name": name, "type": "Cox", "time": "days", "event": event, "terms": list(terms), **fields}


def _derived(**values):
    return [{"name": name, "value": value} for name, value in values.items()]


def _sites(folder, file, site_of, parameters=None):
    """Divides a file, without changing a cell. Returns the parameters of each site."""
    rows, sites = pd.read_csv(file, dtype=str), []
    for number, (_, own) in enumerate(rows.groupby(site_of(rows))):
        own.to_csv(path := folder / f"{file.stem}-{number}.csv", index=False)
        sites.append({**(parameters or {}), "data": str(path)})
    return sites


def _thirds(rows):
    return rows.index % 3


def heart(_):
    def logistic(name, *terms, **fields):
        return _glm(name, "Binomial", "disease", *terms, **{"sites": "Pooled"} | fields)

    analyses = [
        logistic("pooled", "fbs"),
        logistic("siteintercepts", "fbs", sites="Intercepts"),
        logistic("pooledadjusted", "fbs", "age", "sex"),
        logistic("siteinterceptsadjusted", "fbs", "age", "sex", sites="Intercepts"),
        logistic("interaction", "sex", "old", "sex:old", sites="Intercepts"),
        logistic("metafbs", "fbs", heterogeneity=True),
        logistic("metaoldpeak", "oldpeak", "age", heterogeneity=True),
    ]
    table = {"columns": _columns("age", "sex", "fbs", "oldpeak", "disease")}
    sites = [{"data": str(file)} for file in sorted(DATA.glob("heart/*.csv"))]
    return {"table": table, "derived": _derived(old="age >= 65"), "analyses": analyses}, sites


def breast(_):
    spec = yaml.safe_load((EXAMPLE / "federation.yaml").read_text())["spec"]
    groups = [group["parameters"] for group in spec.pop("learnerGroups")]
    spec["derived"] += _derived(old="age >= 65")
    spec["analyses"] = [
        _cox("stratified", "hormon", "age", "tumour", "log_nodes"),
        _cox("subgroup", "hormon", "log_nodes", where="age >= 65"),
        _cox("interaction", "hormon", "old", "log_nodes", "hormon:old"),
        _cox("spline", "hormon", "spline(age, 35, 48, 60, 75)"),
    ]
    return spec, [each | {"data": str(EXAMPLE / each["data"])} for each in groups]


def external_control(folder):
    """The treated women of the trial, and the untreated ones of Rotterdam. Each cohort is at three sites."""
    spec, cohorts = breast(folder)
    spec["where"] += " and hormon == (not missing(rfstime))"
    spec["analyses"] = [
        _cox(name, "hormon", "age", "tumour", "log_nodes", baseline={"cuts": list(map(str, cuts))})
        for name, cuts in (("yearlypieces", range(365, 1461, 365)), ("halfyearlypieces", range(183, 1648, 183)))
    ]
    return spec, [site for each in cohorts for site in _sites(folder, Path(each["data"]), _thirds, each)]


def jasa(_):
    dates = [{"name": name, "type": "Date"} for name in ("accept.dt", "fu.date")]
    spec = {
        "table": {"columns": [*dates, *_columns("fustat", "surgery", "age")]},
        "derived": _derived(days="`fu.date` - `accept.dt`"),
        "analyses": [_cox("cox", "surgery", "age", event="fustat")],
    }
    return spec, [{"data": str(DATA / "jasa.csv")}]


def sleepstudy(folder):
    spec = {
        "table": {"columns": _columns("Days", "Reaction"), "person": "Subject"},
        "analyses": [_glm("clustered", "Gaussian", "Reaction", "Days", errors="Clustered")],
    }
    return spec, _sites(folder, DATA / "sleepstudy.csv", lambda rows: rows.Subject.astype(int) % 3)


def cgd(folder):
    spec = {
        "table": {"columns": _columns("age", "tstart", "tstop", "status", treat=["placebo", "rIFN-g"]), "person": "id"},
        "derived": _derived(days="tstop - tstart"),
        "analyses": [_glm("clustered", "Poisson", "status", "treat", "age", exposure="days", errors="Clustered")],
    }
    return spec, _sites(folder, DATA / "cgd.csv", lambda rows: rows["hos.cat"])


def as_independent_rows(study, name):
    def without_persons(folder):
        spec, sites = study(folder)
        del spec["table"]["person"]
        spec["analyses"][0] |= {"name": name, "errors": "Model"}
        return spec, sites

    return without_persons


def nhefs(folder):
    squared = ("age", "smokeintensity", "smokeyrs", "wt71")
    terms = "sex race age age2 education smokeintensity smokeintensity2 smokeyrs smokeyrs2 exercise active wt71 wt712"
    categories = {"education": range(1, 6), "exercise": range(3), "active": range(3)}
    spec = {
        "table": {"columns": _columns("qsmk", "sex", "race", "wt82_71", *squared, **categories)},
        "derived": _derived(**{f"{name}2": f"{name} ** 2" for name in squared}),
        "analyses": [
            _glm("propensity", "Binomial", "qsmk", *terms.split()),
            _glm("crude", "Gaussian", "wt82_71", "qsmk"),
            _glm("weighted", "Gaussian", "wt82_71", "qsmk", weights={"from": "propensity"}),
        ],
    }
    return spec, _sites(folder, DATA / "nhefs_complete.csv", _thirds)
