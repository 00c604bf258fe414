"""Results of each type of analysis, with the texts and the gaps that are hardest to show."""

import math

from metisfl.api.analyses import AnalysesDocument

MARKUP = '<img src=x onerror="alert(1)"></script>&amp;'
FORMULA = '=HYPERLINK("x");@SUM(A1)'
ESCAPE = "stage\x1b[2J\x01"
LONG = "Größe_des_Primärtumors_in_der_letzten_Bildgebung_vor_Beginn_der_neoadjuvanten_Therapie_in_Millimetern"
Z = 1.959964


def term(column, estimate=None, error=None, value=None, reference=None, *, has_ratio=True):
    name = column if value is None else f"{column}={value}"
    found = {"name": name or "Intercept", "column": column, "value": value, "reference": reference}
    if estimate is None:
        return found
    bounds = {"": estimate, "Lower": estimate - Z * error, "Upper": estimate + Z * error}
    found |= {"estimate": estimate, "standardError": error, "lower": bounds["Lower"], "upper": bounds["Upper"]}
    ratios = {f"ratio{end}": math.exp(bound) for end, bound in bounds.items() if has_ratio}
    return found | ratios | {"p": math.erfc(abs(estimate / error) / math.sqrt(2))}


def curve(name, *steps, **fields):
    points = [
        {"time": t, "survival": s, "lower": s - 0.1, "upper": s + 0.05, "atRisk": 40, "events": 11} for t, s in steps
    ]
    return {"name": name, "rows": 90, "events": 11 * len(steps), "points": points, **fields}


def results():
    cells = [{"count": 30, "percent": 33.333}, {}]
    change = {"count": 90, "mean": -2.5, "deviation": 0.0123, "median": -3, "lowerQuartile": -4.5, "quartileStep": 0.1}
    chosen = [{"time": 100, "survival": 0.8, "atRisk": 70}, {"time": 250, "atRiskLeast": 40, "atRiskMost": 50}]
    chosen[1] |= {"survivalLeast": 0.259, "survivalMost": 0.501}
    halves = {"cells": [{"count": 50, "percent": 31.25}, {"count": 0, "percent": 0}], "standardisedDifference": 0.625}
    constants = [{"count": 90, "mean": mean, "deviation": 0} for mean in (0.0625, 0.125)]
    median = {"median": 200, "medianStatus": "Reached", "medianLower": 150, "medianUpperStatus": "NotReached"}
    rounded = {"mean": 140.6, "deviation": 25.0, "rounded": True}
    return AnalysesDocument.model_validate(
        {
            "baseline": {
                "type": "Table",
                "by": "arm",
                "rows": 180,
                "minCount": 11,
                "groups": [{"name": MARKUP, "rows": 90}, {"name": "-1", "rows": 90}],
                "characteristics": [
                    {
                        "column": "change",
                        "kind": "Number",
                        "cells": [change] * 2,
                        "hasMedian": True,
                        "total": change | {"count": 180},
                        "standardisedDifference": 0,
                    },
                    {"column": "pulse", "kind": "Number", "cells": [rounded, {}], "total": {}},
                    {"column": ESCAPE, "kind": "Value", "value": FORMULA, "cells": cells, "total": {}},
                    {"column": ESCAPE, "kind": "Missing", "cells": cells, "total": {}},
                    {"column": "smokes", "kind": "Value", "value": "yes", "total": {}, **halves},
                    {"column": "dose", "kind": "Number", "cells": constants, "total": {}},
                ],
            },
            "odds": {
                "type": "Glm",
                "method": "Logistic regression",
                "outcome": "ill",
                "ratioName": "Odds ratio",
                "rows": 180,
                "events": 66,
                "terms": [
                    term(None, -1.25, 0.3),
                    term(MARKUP, math.log(2), 0.2),
                    term(ESCAPE, math.log(0.5), 0.35, "II", "I") | {"rows": 90, "events": 40, "referenceRows": 90},
                    term(ESCAPE, value=FORMULA, reference="I"),
                    term(LONG, math.log(8), 4),
                ],
                "problems": [{"reason": "Separation", "message": f"{FORMULA} cannot be estimated"}],
            },
            "linear": {
                "type": "Glm",
                "method": "Linear regression",
                "outcome": "change",
                "terms": [term("age", -0.004, 0.001, has_ratio=False)],
            },
            "curves": {
                "type": "KaplanMeier",
                "time": "days",
                "event": "died",
                "by": "arm",
                "timeStep": 1,
                "minCount": 11,
                "curves": [
                    curve(MARKUP, (100, 0.8), (200, 0.5), (400, 0.25), atTimes=chosen, **median),
                    curve("b", (300, 0.7), medianStatus="NotReached"),
                    curve("c", medianStatus="Withheld"),
                ],
                "labels": {"days": {"label": "Follow-up", "unit": "days"}, "died": {"unit": f"{MARKUP}\u202e"}},
                "times": [100, 250],
                "medianStep": 10,
                "logRank": {"chiSquare": 10.33, "degreesOfFreedom": 2, "p": 0.0057},
                "stratifiedLogRank": {"chiSquare": 20, "degreesOfFreedom": 2, "p": 0.00005},
            },
            "empty": {"type": "Cox", "method": "Cox regression", "outcome": "died"},
            "risk": {
                "type": "BoostedTrees",
                "outcome": "ill",
                "trees": 50,
                "importance": {"age": 0.25, MARKUP: 0.75},
                "metrics": {"auc": 0.884},
                "model": {"learner": {"feature_names": ["age"]}},
            },
            "mine": {"type": "Custom", "values": {"+total": -3, "nested": {MARKUP: [1, None]}}},
        }
    )
