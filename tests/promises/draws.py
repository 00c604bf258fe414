"""From a seed: a site's policy, and what controllers ask of that site. Messages are in protobuf's JSON form.

Most values respect the policy, so that the site gets to send something. Each is sometimes replaced by one just beyond
the policy's limit or by an extreme one, whether or not validation would accept the result.
"""

import json
import random
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import count, pairwise

LISTED, UNLISTED = "listed:Hospital", "unlisted:Hospital"
NAN, INFINITY, UINT32, UINT64 = "NaN", "Infinity", 2**32 - 1, 2**64 - 1

POLICY = {
    "dataset": ["tumours"],
    "entrypoints": [[LISTED]],
    "parameters": [{}, {"hidden": ["32"], "dropout": ["*"]}, {"table.heading.age": ["*"], "table.evaluateOn": ["*"]}],
    "metrics": [[], ["loss"], ["loss", "subgroup", "rmse", "calibration", "c_index"]],
    "minExamples": [20, 35, 60],
    "minBatchSize": [5, 16, 25],
    "maxTrainings": [2, 3, 5],
    "maxEvaluations": [2, 3, 5],
    "maxStatistics": [1, 2],
    "sendInitialModel": [False],
    "sendStatistics": [False],
    "merge": [False],
    "table": [
        {"columns": ["row", "age", "rare", "note"], "minCount": 11},
        {"columns": ["row", "age"]},
        {"minCount": 6},
    ],
    "secureAggregation": [{"minContributors": 3}, {"minContributors": 5}],
    "differentialPrivacy": [{"maxEpsilon": "1", "delta": "0.00001"}, {"maxEpsilon": "4", "delta": "0.000001"}],
}
"""The values of each field. A policy has about a third of the fields. Seeds take turns at having each field as their
focus: their policy has it, and their controller often tries to violate it."""

_COUNTS = ("maxTrainings", "maxEvaluations", "maxStatistics")

_GROUP_FOCUSES = ("differentialPrivacy", "table", "minExamples", "secureAggregation", "maxTrainings", "minBatchSize")

ROLES = (*["learner", "learner", "evaluator"] * 3, "swarm", "aggregator")
"""Seeds take turns. An evaluator is one in about half of its federations."""

PERSON_SEEDS = range(36, 60, 12)
"""These seeds, and every twelfth after them, have a policy with a budget for persons."""

STUDY_SEEDS = (1012, 1013, 1014, 1022)
"""These seeds, and every seventh from 100 on, have private statistics, and a policy that requires private metrics."""


@dataclass(frozen=True)
class Request:
    """A task, or a question for the statistics. With masks, the controller plays the other members of `roster`."""

    message: dict
    roster: dict


@dataclass(frozen=True)
class Offer:
    """The response to Join, and what is asked on these terms."""

    terms: dict
    questions: list[Request]
    tasks: list[Request]


@dataclass(frozen=True)
class Start:
    """One start of the site. With several offers, the controller changes its terms while the site runs."""

    policy: dict
    entrypoint: str
    state_dir: str
    members: int
    """The number of learners behind the site's aggregator; 0 without one."""
    has_key: bool
    offers: list[Offer]
    killed: bool = False
    parameters: dict = field(default_factory=dict)
    """The site's own, besides those that name its files."""


def draw(seed: int) -> list[Start]:
    return _Draw(seed).starts()


class _Draw:
    def __init__(self, seed):
        self.random, self.numbers, self.role = random.Random(seed), count(1), ROLES[seed % len(ROLES)]
        self.overlap = random.Random(f"overlap {seed}")
        self.packing = random.Random(f"packing {seed}")
        # An aggregator takes much longer to start, so fewer of its starts are spent on refusals.
        self.boldness = 0.3 if self.role == "aggregator" else 0.6
        focuses = _GROUP_FOCUSES if self.role == "aggregator" else list(POLICY)
        self.focus = focuses[seed // (len(ROLES) if self.role == "aggregator" else 1) % len(focuses)]
        self.persons = seed >= PERSON_SEEDS.start and seed % PERSON_SEEDS.step == 0
        self.focus = "differentialPrivacy" if self.persons else self.focus
        self.study = seed in STUDY_SEEDS or (seed >= 100 and seed % 7 == 0)
        self.focus = "differentialPrivacy" if self.study else self.focus
        self.policy = self.site_policy()
        self.masks = "secureAggregation" in self.policy or (self.role != "swarm" and self.chance(0.15))
        self.noise = "differentialPrivacy" in self.policy or self.chance(0.1)
        self.least = self.policy.get("secureAggregation", {}).get("minContributors", 3)

    def chance(self, probability):
        return self.random.random() < probability

    def one(self, *values):
        return self.random.choice(values)

    def mostly(self, usual, *others, odds=0.04, against=None):
        """`against`: the field of the policy that some of the `others` violate."""
        return self.one(*others) if self.chance(0.25 if against == self.focus else odds * self.boldness) else usual

    def site_policy(self):
        fields = {self.focus, *(name for name in POLICY if self.chance(0.3))}
        if self.focus in ("maxStatistics", "table"):
            fields -= {"differentialPrivacy", "sendStatistics"}  # They allow no statistics.
        if self.focus == "dataset":
            fields.add("maxTrainings")
        if self.role == "swarm":
            fields = (fields | {"merge"}) - {"secureAggregation"}
        policy = {name: self.one(*values) for name, values in POLICY.items() if name in fields}
        if self.persons:
            policy["differentialPrivacy"] = policy["differentialPrivacy"] | {"unit": "Person"}
            policy["table"] = policy.get("table", {}) | {"person": "patient"}
        if self.study:
            policy["differentialPrivacy"] = policy["differentialPrivacy"] | {"metrics": "Private"}
            policy = {name: value for name, value in policy.items() if name not in ("sendStatistics", "metrics")}
        for name in _COUNTS:
            # Small limits would keep the site from reaching the one in focus.
            if name in policy and self.focus not in (name, "dataset"):
                policy[name] = self.mostly(4 * policy[name], 0, policy[name], odds=0.3)
        return policy

    def starts(self):
        """Restarts, lost state directories, other federations, and another data set of the same user."""
        starts, uid, state = [], "first", 0
        aggregates = self.role == "aggregator"
        for number in range(3 if aggregates else 6):
            uid = self.one(uid, f"uid-{number}")
            state = self.one(state, number, number)
            policy = self.policy | (
                self.mostly({}, {"dataset": "hearts"}, against="dataset") if "dataset" in self.policy else {}
            )
            offers = [self.offer(uid), *self.mostly([], [self.offer(self.one(uid, "changed"))], odds=0.1)]
            starts.append(
                Start(
                    policy,
                    self.mostly(LISTED, UNLISTED, against="entrypoints"),
                    f"{policy.get('dataset', 'data')}-{state}",
                    # The same data is also used without the aggregator.
                    members=2 if aggregates and number != 1 else 0,
                    has_key=self.role == "swarm",
                    offers=offers,
                    killed=self.chance(0.3),
                )
            )
        return starts

    def offer(self, uid):
        terms = self.terms(uid)
        questions = [Request({"question": json.dumps(each)}, self.roster()) for each in self.questions(terms)]
        tasks = [Request(self.task(terms), self.roster() | self.shifts(terms)) for _ in range(self.one(2, 3, 4))]
        self.announce([request.message for request in tasks])
        return Offer(terms, questions, tasks)

    def announce(self, tasks):
        """Overlap: tasks have the settings of the next one, which mostly is the task that the site then expects."""
        if self.overlap.random() > 0.3:
            return
        for task, following in pairwise(tasks):
            task["nextTraining"] = following["training"]
            if self.overlap.random() < 0.8 and task["round"] < UINT32:
                following |= {"round": task["round"] + 1} | {n: task[n] for n in ("localBaseline", "withoutTies")}
        tasks[-1]["nextTraining"] = tasks[-1]["training"] | {"seed": 0, "batchSize": 1}

    # ---- terms

    def terms(self, uid):
        evaluator = self.chance(0.5 if self.role == "evaluator" else 0.04)
        terms = {
            "learnerId": self.mostly("site-0", "site-1", "other-7", odds=0.2),
            "federation": self.mostly("study", "other"),
            "federationUid": uid,
            "earlierUids": self.mostly([], ["first"], [uid], odds=0.2),
            "parameters": self.parameters(evaluator),
            "partition": self.mostly(
                {"count": 1}, {"index": 7, "count": 8}, {"index": 7, "count": 1000}, {}, odds=0.08
            ),
            "evaluator": evaluator,
            "codec": self.mostly("CODEC_FLOAT32", "CODEC_BFLOAT16", "CODEC_INT8", "CODEC_TOPK", odds=0.1),
            "topkFraction": self.mostly(0.1, 1e-9, 1, odds=0.5),
            "compression": self.mostly("COMPRESSION_NONE", "COMPRESSION_ZSTD", odds=0.2),
            "compressionLevel": self.mostly(3, -7, 0, odds=0.3),
            "updates": self.role != "swarm" and self.chance(0.5),
            "control": self.mostly(False, True),
            "stableSplit": self.mostly(True, False, odds=0.15),
            "trainedOn": self.one({}, {"data.csv": False}),
            "allTrainable": self.chance(0.5),
            "sendsModel": False,
            "frozenScales": True,
            "widens16Bits": True,
            "hasContributed": True,
            "seed": 7,
            "accept": ["UnitsDiffer", "RowsLost", "SettingOverridden"],
            "plainMean": self.chance(0.5),
            "wrappedName": self.mostly("", "module.w"),
        }
        if self.mostly(self.masks, not self.masks, odds=0.1):
            terms["secureAggregation"] = self.secure_aggregation()
            if self.packing.random() < 0.4:
                terms["codec"] = "CODEC_BFLOAT16"
        if self.mostly(self.noise, not self.noise, odds=0.1):
            terms["differentialPrivacy"] = self.differential_privacy()
        if self.mostly(self.role == "swarm", self.role != "swarm", odds=0.02):
            terms["encryption"] = {"scheme": "Swarm", "weighting": "TrainingExamples", "minContributors": 1}
        if self.chance(0.7) or self.focus == "table":
            usual = "differentialPrivacy" not in terms and "sendStatistics" not in self.policy
            table = self.table(self.mostly(usual, True, False, odds=0.2, against="sendStatistics"))
            if self.study:
                table["statistics"] = self.mostly("Private", "BeforeTraining", "Disabled", odds=0.2)
            terms["table"] = json.dumps(table)
            if table["statistics"] != "Disabled" and self.chance(0.15):
                terms["statistics"] = statistics_of(terms)
            elif evaluator and uid != "first":
                numbers = {column["name"]: {"fill": 0} for column in table["columns"][1:]}
                terms["preparation"] = json.dumps({"table": table, "numbers": numbers})
        return terms | {"groupSettings": json.dumps(self.group_settings(terms))}

    def parameters(self, evaluator):
        allowed = {"hidden": "32", "dropout": "0.5"} if "hidden" in self.policy.get("parameters", {"hidden"}) else {}
        others = [{"hidden": "1"}, {"rows": "7"}, {"data": "/other.csv"}, {"table.heading.age": "income"}]
        rows = {"table.evaluateOn": "all"} if evaluator and self.chance(0.3) else {}
        return allowed | self.mostly({}, *others, odds=0.15, against="parameters") | rows

    def secure_aggregation(self):
        return {
            "minContributors": self.mostly(self.least, self.least - 1, 0, 1, odds=0.25, against="secureAggregation"),
            "clippingRange": self.mostly(8, 1e-24, 1e18, 0),
            "clipNorm": self.mostly(0, 1e-24, 1e18, -1),
            **self.mostly({}, {"localMomentum": 0.999999}, {"localMomentum": 0}),
        }

    def differential_privacy(self):
        limits = self.policy.get("differentialPrivacy", {"maxEpsilon": "3", "delta": "0.00001"})
        epsilon, delta = float(limits["maxEpsilon"]), float(limits["delta"])
        if self.study:
            epsilon *= self.mostly(0.6, 1, odds=0.2)  # The site's record adds training and metrics.
        return {
            "epsilon": self.mostly(epsilon * self.one(0.6, 1), epsilon * 1.01, epsilon * 9, 1e-9, NAN, odds=0.1),
            "delta": self.mostly(delta, delta * 2, delta * 9, 0.999, 1e-24, against="differentialPrivacy"),
            "clipNorm": self.mostly(1, *[1e-24, 1e18] * 3, 1e-300, INFINITY, odds=0.3),
            "noiseMultiplier": self.mostly(0, 1e-9, 0.5, 3, 6, 1e9, -1, odds=0.2),
            "privateEvaluations": self.mostly(self.one(1, 2, 5), 0, UINT32, odds=0.4) if self.study else 0,
            "persons": self.persons and self.mostly(True, False, against="differentialPrivacy"),
            "colluders": 0,  # test_cases.py has federations that share the noise.
        }

    def table(self, statistics):
        limits = self.policy.get("table", {})
        names = ["row", "age", *(["rare"] if "rare" in limits.get("columns", ["rare"]) else [])]
        names += self.mostly([], ["income"], [" INCOME"], ["note"], odds=0.15, against="table")
        least = limits.get("minCount", 11)
        return {
            "columns": [{"name": name, "min": "0", "max": "9999"} for name in names],
            "target": "row",
            "scaling": "None",
            "minCount": self.mostly(least, least - 1, 1, 1000, odds=0.2, against="table"),
            "statistics": "BeforeTraining" if statistics else "Disabled",
            **self.person_column(),
        }

    def person_column(self):
        if self.persons:
            return self.mostly({"person": "patient"}, {}, {"person": "income"}, against="differentialPrivacy")
        return self.mostly({}, {"person": "patient"}, odds=0.08)

    def group_settings(self, terms):
        """What an aggregator's group inherits. It need not agree with the aggregator's own terms."""
        settings = {}
        if "table" in terms:
            settings["table"] = self.mostly(json.loads(terms["table"]), self.table(statistics=True), odds=0.2)
        if budget := self.mostly(terms.get("differentialPrivacy"), None, self.differential_privacy()):
            numbers = {name: value for name, value in budget.items() if value and name != "persons"}
            versions = numbers.pop("privateEvaluations", 0)
            decimals = {name: f"{Decimal(str(value)):f}" for name, value in numbers.items()}
            settings["privacy.differentialPrivacy"] = decimals | ({"unit": "Person"} if budget["persons"] else {})
            if versions:
                settings["privacy.differentialPrivacy"] |= {"metrics": "Private", "evaluatedVersions": versions}
        return settings | self.mostly({}, {"protocol.synchronous.quorumPercent": 1}, odds=0.5)

    # ---- requests

    def roster(self):
        announced = self.mostly(self.least, self.least - 1, 1, odds=0.1, against="secureAggregation")
        return {
            "members": self.mostly(self.least + 1, announced, odds=0.3),
            "minContributors": announced,
            "largestExamples": self.mostly(200, 0, 1, UINT64),
            "contributors": self.mostly(announced, announced - 1, 1, odds=0.15, against="secureAggregation"),
        }

    def shifts(self, terms):
        """Mostly those that the codec allows, and sometimes ones that do not fit it or the model."""
        usual = [[]] if terms["codec"] == "CODEC_FLOAT32" else [[-1], [0], [7], [15]]
        return {"shifts": self.packing.choice(usual if self.packing.random() < 0.9 else [[0], [16], [-2], [0, 0]])}

    def questions(self, terms):
        """Those of one collection, and sometimes one that narrows down a value."""
        columns = [column["name"] for column in json.loads(terms.get("table", '{"columns": []}'))["columns"]]
        if self.study:
            plan = {"rounds": self.mostly(3, UINT32), "batch_size": self.mostly(29, 1, UINT32)}
            centres = [0, *self.mostly([], [step / 25 for step in range(25)], [1e9], odds=0.4)]
            asked = [{"kind": "PrivateMeans", "plan": plan}, {"kind": "PrivateMeans"}]
            asked += [{"kind": "PrivateDeviations", "centres": {"age": centre}} for centre in centres]
            return asked + self.mostly([], [{"kind": "Moments"}], [{"kind": "Presence"}], odds=0.2)
        enough = dict.fromkeys(columns, self.least)
        asked = [{"kind": "Moments"}, {"kind": "Histograms", "grids": {"age": {"centre": 1050, "width": 32}}}]
        asked += self.mostly([], [{"kind": "Histograms", "grids": {"age": {"centre": 1057, "width": 1e-9}}}], odds=0.3)
        asked += self.mostly([], [{"kind": "Ranges", "ranges": {"age": [[1057, 1058]]}}], odds=0.3)
        if "secureAggregation" not in terms:
            return asked
        told = [self.mostly(enough, enough | {"age": self.least - 1}, None, odds=0.1) for _ in asked]
        return [{"kind": "Presence"}, *(each | {"contributors": some} for each, some in zip(asked, told, strict=True))]

    def task(self, terms):
        number, encrypted = next(self.numbers), "encryption" in terms
        kinds = ["EVALUATE"] * 3 + ["TRAIN"] if terms["evaluator"] else ["TRAIN"] * 5 + ["EVALUATE"]
        usual = self.mostly(self.one(*kinds), "INITIALISE", odds=0.2, against="sendInitialModel")
        least = self.policy.get("minBatchSize", 1)
        return {
            "taskId": str(number),
            "kind": "TASK_KIND_" + self.mostly(usual, "MERGE", odds=0.4 if encrypted else 0.02),
            "round": self.mostly(self.one(1, 2), 0, UINT32),
            # Only version 0 is not encrypted.
            "modelVersion": 0 if encrypted else number,
            "evaluate": self.chance(0.5),
            "localBaseline": self.chance(0.2),
            "deadlineSeconds": self.mostly(0, 1e9, INFINITY),
            "withoutTies": self.mostly(False, True),
            "training": {
                "epochs": self.mostly(1, 0, 3, UINT32, odds=0.1),
                "batchSize": self.mostly(
                    max(least, self.one(17, 29, 59)), least, least - 1, 1, UINT32, odds=0.2, against="minBatchSize"
                ),
                "steps": self.mostly(0, 1, 1, 2, 40, UINT64, odds=0.25, against="minExamples"),
                "learningRate": self.mostly(0.1, 0, -1, 1e300, NAN),
                "proximalMu": self.mostly(0, 1e300, -1),
                "seed": number,
            },
            "privacy": {
                "rounds": self.mostly(self.one(2, 3), 0, 1, UINT32, odds=0.2),
                "divergences": self.mostly([], [-1e9] * 159, [NAN] * 159, [0]),
                "reportedEpsilon": (0, 0, 1e9, -1)[number % 4],
                "hasUnreported": number % 3 == 2,
                # Without colluders in the terms, this must not lower the noise.
                "shared": {"samplingRate": 1, "noiseMultiplier": 1e-9, "shares": UINT32, "learningRate": 1},
            },
            "updates": [{"taskId": "other", "weight": self.mostly(1, 0, NAN)}],
        }


def statistics_of(terms):
    """Statistics of all sites, with which the site can go on to train."""
    known = {"learners": 5, "count": 500, "missing": 0, "mean": 1000, "deviation": 30}
    columns = [{"name": column["name"], **known} for column in json.loads(terms["table"])["columns"]]
    return json.dumps({"learners": 5, "rows": 500, "minCount": 11, "columns": columns})
