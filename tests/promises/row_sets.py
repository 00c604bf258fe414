"""Draws of several studies on one data set, which try to leave out a few rows."""

import json

from tests.promises.analyses import ENTRYPOINT, TOTAL, _AnalysesDraw
from tests.promises.draws import Offer, Request, Start

POLICY = {
    "analyses": [TOTAL],
    "parameters": {
        "unit": ["years"],
        "table.missing": ["*"],
        "table.missing.row": ["0", "0|1|2", "|".join(map(str, range(11)))],
    },
    "table": {"columns": ["row", "age", "rare"], "minCount": 11},
    "rowSets": "Distinct",
    "rowSetExceptions": ["study/0123456789ab"],
}

_ATTEMPTS = [
    *({"table.missing.row": value} for value in POLICY["parameters"]["table.missing.row"]),
    {"table.missing": "7"},
]


def draw_row_sets(seed: int) -> list[Start]:
    """The first study uses all rows. The others come in any order; with an even seed, one has an aggregator."""
    draw = _AnalysesDraw(seed)
    attempts = [(each, "years") for each in _ATTEMPTS] + [({}, "days")]
    attempts = [({}, "years"), *(attempts[(seed + step) % len(attempts)] for step in range(len(attempts)))]
    starts = []
    for number, (parameters, unit) in enumerate(attempts):
        table = {"columns": [{"name": "row"}], "minCount": 11, **draw.one({}, {"analysedRows": "Complete"})}
        analyses = [{"name": "common", "type": "Custom", "entrypoint": TOTAL, "parameters": {"unit": unit}}]
        offer = draw.offer(f"uid-{number}")
        terms = {name: value for name, value in offer.terms.items() if name != "secureAggregation"} | {
            "parameters": parameters,
            "table": json.dumps(table),
            "analyses": json.dumps(analyses),
            "groupSettings": json.dumps({"table": table, "analyses": analyses}),
        }
        members = 2 * (seed % 2 == 0 and parameters == _ATTEMPTS[0])
        asked = [*([{"kind": "Census"}] if members or draw.chance(0.5) else []), draw.step("common")]
        tasks = [Request({"question": json.dumps(each)}, draw.roster()) for each in asked]
        offers = [Offer(terms, tasks, [])]
        starts.append(Start(POLICY, ENTRYPOINT, f"study-{number}", members=members, has_key=False, offers=offers))
    return starts


def draw_criteria(seed: int) -> list[Start]:
    """With an odd seed, the policy allows expressions and says nothing of `rowSets`."""
    draw, starts = _AnalysesDraw(seed), []
    policy = {"analyses": [TOTAL], "table": POLICY["table"], "expressions": bool(seed % 2)}
    for number, limit in enumerate((3, 11, 12) if seed % 2 else (11,)):
        table = {"columns": [{"name": "row"}], "minCount": 11, "where": f"row >= {limit}"}
        terms = {
            name: value for name, value in draw.offer(f"uid-{number}").terms.items() if name != "secureAggregation"
        }
        analyses = [{"name": "common", "type": "Custom", "entrypoint": TOTAL}]
        terms |= {"table": json.dumps(table), "analyses": json.dumps(analyses)}
        offers = [Offer(terms, [Request({"question": json.dumps(draw.step("common"))}, draw.roster())], [])]
        starts.append(Start(policy, ENTRYPOINT, f"study-{number}", members=0, has_key=False, offers=offers))
    return starts
