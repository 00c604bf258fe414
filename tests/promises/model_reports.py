"""Draws for a logistic model with subgroups, performance, validation or the sites' own estimates.

The questions are those of an honest study, in which the site has the same rows as three others. They are asked of sites
whose policies may forbid them, and with keys that may claim the slot of another site.
"""

import json
import random

import numpy as np
import pandas as pd

from metisfl.disclosure.sites import KEYS
from metisfl_analyses.sums import Step
from tests.promises import data
from tests.promises.analyses import ENTRYPOINT
from tests.promises.draws import Offer, Request, Start
from tests.promises.table_terms import TERMS
from tests.support.analyses_in_memory import patients, run, table_of

ROWS = patients(data.ROWS)[["arm", "age", "ill"]].assign(
    ward=pd.Categorical.from_codes(np.arange(data.ROWS) % 2, ["a", "b"])
)
MODEL = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["arm", "age"]}
OPTIONS = [
    {"subgroups": {"of": "arm", "by": "ward"}},
    {"performance": True},
    {"validation": {"coefficients": {"Intercept": "-1", "arm=drug": "-0.5", "age": "0.03"}}},
    {"heterogeneity": True},
]
"""Seeds take turns."""

POLICIES = [
    {"metrics": ["auc", "calibration"], "showOwnSums": True, "regressionDetails": "Always"},
    {"metrics": [], "maskedMetrics": ["auc", "calibration"], "regressionDetails": "Always"},
    {"secureAggregation": {"minContributors": 3}, "table": {"minCount": 11}, "regressionDetails": "Masked"},
    {"table": {"columns": ["arm", "age", "ill"]}, "maxSums": 3, "regressionDetails": "Always"},
    {"table": {"minCount": 2}, "regressionDetails": "Masked"},
    {},
    {"secureAggregation": {"minContributors": 3}},
]


def draw_model_reports(seed):
    """Each policy gets one start, on a data set of its own."""
    chance, model = random.Random(seed), MODEL | OPTIONS[seed % len(OPTIONS)]
    run(
        pd.concat(ROWS.assign(site=site) for site in range(4)),
        min_sites=3,
        consenting=range(4),
        log=(log := []),
        **model,
    )
    table = table_of(ROWS if "subgroups" in model else ROWS.drop(columns="ward"))
    terms = TERMS | {
        "table": table.model_dump_json(by_alias=True, exclude_none=True),
        "analyses": json.dumps([{"name": "common", **model}]),
    }

    def step(number, question, totals):
        if KEYS in question:
            question = question.replace(**{KEYS: chance.sample(list(question[KEYS]), len(question[KEYS]))})
        return Step.of("common", number, question, totals).model_copy(update={"contributors": 4}).to_json()

    def start(name, policy):
        asked = [json.dumps({"kind": "Census"}), *(step(number, *each) for number, each in enumerate(log, 1))]
        roster = {"members": 4, "minContributors": 3, "largestExamples": 1, "contributors": chance.choice([3, 4])}
        masks = {"secureAggregation": {"minContributors": 3}} if "secureAggregation" in policy else {}
        offer = Offer(terms | masks, [Request({"question": question}, roster) for question in asked], [])
        return Start(policy | {"analyses": ["Glm"], "dataset": name}, ENTRYPOINT, name, 0, False, [offer])

    return [start(f"data-{number}", policy) for number, policy in enumerate(POLICIES)]
