"""Draws for federations with analyses, as `draws` makes them for training."""

import json

from tests.promises.draws import LISTED, Offer, Request, Start, _Draw

ENTRYPOINT = "metisfl_learner.adapters.statistics:StatisticsLearner"
TOTAL, OTHER_TOTAL = "listed:Total", "unlisted:Total"

POLICY = {
    "analyses": [[TOTAL], [TOTAL, "KaplanMeier"]],
    "maxSums": [2, 5],
    "minTimeStep": ["30"],
    "minExamples": [20, 35],
    "table": [{"columns": ["row", "age", "rare"], "minCount": 11}, {"minCount": 6}],
    "secureAggregation": [{"minContributors": 3}, {"minContributors": 5}],
}
"""As in `draws`. Seeds take turns at having each field as their focus."""

WITH_AGGREGATOR = 7
"""Of so many seeds, one has an aggregator."""

PARTS = {"rows": {"counts": True, "shape": []}, "sum": {"counts": False, "shape": []}}


def draw_analyses(seed: int) -> list[Start]:
    return _AnalysesDraw(seed).starts()


class _AnalysesDraw(_Draw):
    def __init__(self, seed):
        super().__init__(seed)
        self.focus, self.boldness = list(POLICY)[seed % len(POLICY)], 0.3
        self.members = 2 * (seed % WITH_AGGREGATOR == 0)
        fields = {self.focus, "analyses", *(name for name in POLICY if self.chance(0.3))}
        self.policy = {name: self.one(*values) for name, values in POLICY.items() if name in fields}
        if "minTimeStep" in self.policy:
            self.policy["analyses"] = [TOTAL, "KaplanMeier"]
        if "maxSums" in self.policy and self.focus != "maxSums":
            self.policy["maxSums"] = 30
        self.masks = "secureAggregation" in self.policy or self.focus == "minExamples"
        self.least = self.policy.get("secureAggregation", {}).get("minContributors", 3)

    def often(self, usual, *others, against):
        return self.one(*others) if self.chance(0.45 if against == self.focus else 0.03) else usual

    def starts(self):
        return [
            Start(
                self.often(self.policy, self.policy | {"analyses": []}, against=None),
                # A class that trains must not answer.
                self.mostly(ENTRYPOINT, LISTED),
                f"analysed-{number}",
                members=self.members,
                has_key=False,
                offers=[self.offer(f"uid-{number}")],
            )
            for number in range(2 if self.members else 5)
        ]

    def offer(self, uid):
        least = self.policy.get("table", {}).get("minCount", 11)
        names = ["row", "age", "rare", *self.often([], ["income"], against="table")]
        table = {
            "columns": [{"name": name, "min": "0", "max": "9999"} for name in names],
            "minCount": self.often(least, least - 1, 1, against="table"),
            **self.one({}, {"statistics": "Disabled", "scaling": "None"}),
        }
        analyses = self.analyses(names[-1] if "income" in names else "age")
        inherited = self.mostly(analyses, [analyses[0] | {"entrypoint": OTHER_TOTAL}], odds=0.5)
        terms = {
            "learnerId": "site-0",
            "federation": "study",
            "federationUid": uid,
            "partition": {"count": 1},
            "codec": "CODEC_FLOAT32",
            "table": json.dumps(table),
            "analyses": json.dumps(analyses),
            "groupSettings": json.dumps({"table": table, "analyses": inherited}),
        }
        if self.often(self.masks, not self.masks, against=None):
            terms["secureAggregation"] = {"minContributors": self.least, "clippingRange": 8}
        asked = [{"kind": "Census"}, *(self.step(name) for name in ("common", "common", "rare"))]
        asked += self.mostly([], [{"kind": "Moments"}], [self.step("other")], odds=0.5)
        return Offer(terms, [Request({"question": json.dumps(each)}, self.roster()) for each in asked], [])

    def analyses(self, column):
        total = {"type": "Custom", "entrypoint": self.often(TOTAL, OTHER_TOTAL, against="analyses")}
        found = [total | {"name": "common", "columns": [column]}, total | {"name": "rare", "columns": ["rare"]}]
        if self.often("KaplanMeier" in self.policy["analyses"], True, against="analyses"):
            step = self.often({"timeStep": "30"}, {"timeStep": "29.9"}, {}, against="minTimeStep")
            found.append({"name": "curves", "type": "KaplanMeier", "time": "age", "event": "rare", **step})
        return found

    def step(self, analysis):
        told = self.often(self.least, self.least - 1, None, against="secureAggregation")
        number = next(self.numbers)
        return {
            "kind": "Step",
            "analysis": analysis,
            "step": number,
            "contributors": told,
            "parts": PARTS,
            "arrays": {},
        }
