"""Write docs/reference/compatibility.md: which features work together, by validating a Federation with each pair."""

from dataclasses import dataclass
from typing import Any

from metisfl.spec import SpecError, parse_federation
from metisfl.user_code.script_command import ENTRYPOINT

from . import ROOT

TARGET = ROOT / "docs" / "reference" / "compatibility.md"
_HEAD = """\
# Features that work together

Each row of the table names a feature, and lists the features that cannot be combined with it. All other pairs work
together. `metisfl validate` and the Kubernetes API server refuse an incompatible pair, and say why. The table omits
pairs that are alternative values of one setting, such as two aggregation rules or two codecs.

`hack/compatibility-docs` generates the table by validating every pair. Other settings have further restrictions, which
the [Federation reference](api.md) lists. The
[combination tests](../internals/testing.md#testing-whole-federations) check the results of pairs that are
accepted. A simulation [refuses further features](../training/simulation.md#what-is-refused).

| feature | cannot be combined with |
|---|---|
"""


@dataclass(frozen=True)
class Feature:
    name: str
    page: str
    """The name of its guide, without folder and suffix."""
    fields: dict[str, Any]
    """What it sets in `spec`, by path. Features that set the same first field are alternatives."""

    def conflicts_with(self, other: Feature) -> bool:
        """Whether they need different values in one field, or are refused together."""
        differ = any(other.fields.get(path, value) != value for path, value in self.fields.items())
        return differ or bool(problems(self, other))

    @property
    def choice(self) -> str:
        return next(iter(self.fields))


def _rule(name: str, rule: str, page: str = "aggregation") -> Feature:
    return Feature(name, page, {"aggregation.rule": rule})


_GROUP = {"name": "a", "replicas": 8, "storage": {"size": "1Gi"}}
_BASE = {"learner.entrypoint": "module:Class", "learnerGroups": [_GROUP], "termination.maxRounds": 10}
_COLUMNS = [{"name": name, "type": "Number", "min": "0", "max": "1"} for name in ("x", "y")]
_TABLE = {"table.columns": _COLUMNS, "table.target": "y"}
_PRIVATE = {"privacy.differentialPrivacy.epsilon": "3", "privacy.differentialPrivacy.noiseMultiplier": "1"}
_PERSONS = {"privacy.differentialPrivacy.unit": "Person"}
_HIDDEN_LEARNERS = {
    "privacy.differentialPrivacy.unit": "Learner",
    "aggregation.weighting": "Participants",
    "selection.type": "Poisson",
    "selection.poisson.probability": "0.5",
}

FEATURES = (
    Feature("semi-synchronous rounds", "protocols", {"protocol.type": "SemiSynchronous"}),
    Feature("asynchronous training", "protocols", {"protocol.type": "Asynchronous"}),
    Feature(
        "asynchronous buffers", "protocols", {"protocol.type": "Asynchronous", "protocol.asynchronous.bufferSize": 2}
    ),
    Feature("overlap", "slow-lines", {"protocol.synchronous.overlap": True}),
    *(_rule(rule, rule) for rule in ("FedAvg", "FedStride", "FedNova", "FedRec", "Scaffold")),
    *(_rule(rule, rule, "aggregation") for rule in ("Median", "TrimmedMean", "Bulyan", "Krum", "MultiKrum")),
    *(_rule(rule, rule, "aggregation") for rule in ("GeometricMedian", "CenteredClip")),
    Feature("your own rule", "aggregation", {"aggregation.rule": "Custom", "aggregation.custom.entrypoint": "m:C"}),
    Feature("scripts", "scripts", {"learner.command": ["python", "train.py"], "learner.entrypoint": ENTRYPOINT}),
    Feature("server optimisers", "aggregation", {"aggregation.serverOptimizer.type": "Adam"}),
    Feature("clipping", "aggregation", {"aggregation.clipNorm": "1"}),
    Feature("deterministic mode", "aggregation", {"aggregation.deterministic": True}),
    Feature("selection", "protocols", {"selection.type": "RoundRobin", "selection.roundRobin.learners": 7}),
    Feature("16-bit, Int8 and Int4 codecs", "slow-lines", {"transport.codec": "Int8"}),
    Feature("TopK", "slow-lines", {"transport.codec": "TopK"}),
    Feature("aggregators", "topologies", {"learnerGroups": [_GROUP | {"aggregator": {"learners": 8}}]}),
    Feature("swarm", "encryption", {"topology.type": "Swarm"}),
    Feature("local baseline", "sites", {"evaluation.localBaseline": True}),
    Feature("tables with statistics", "columns", _TABLE),
    Feature(
        "tables without statistics", "columns", _TABLE | {"table.statistics": "Disabled", "table.scaling": "Range"}
    ),
    Feature("masks", "masks", {"privacy.secureAggregation.type": "Masks"}),
    Feature("masked metrics", "masks", {"privacy.secureAggregation.metrics": "Masked"}),
    Feature("CKKS", "encryption", {"privacy.secureAggregation.type": "Ckks"}),
    Feature("differential privacy for examples", "differential-privacy", _PRIVATE),
    Feature("differential privacy for persons", "differential-privacy", _PRIVATE | _PERSONS),
    Feature("private metrics", "private-studies", _PRIVATE | {"privacy.differentialPrivacy.metrics": "Private"}),
    Feature("differential privacy with noise from the controller", "differential-privacy", _PRIVATE | _HIDDEN_LEARNERS),
)


def problems(*features: Feature) -> list[str]:
    """Why a Federation with these features is refused; empty if it is valid."""
    fields = dict(_BASE)
    for feature in features:
        fields |= feature.fields
    spec: dict[str, Any] = {}
    for path, value in fields.items():
        *parents, name = path.split(".")
        section = spec
        for key in parents:
            section = section.setdefault(key, {})
        section[name] = value
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "pair"}}
    try:
        parse_federation(head | {"spec": spec})
    except SpecError as error:
        return list(error.problems)
    return []


def compatibility_docs() -> str:
    """The whole page. Raises ValueError if a feature is refused on its own, as it would then conflict with all."""
    rows = []
    for feature in FEATURES:
        if found := problems(feature):
            raise ValueError(f"the settings for '{feature.name}' in FEATURES are not valid: {'; '.join(found)}")
        refused = [other.name for other in FEATURES if other.choice != feature.choice and feature.conflicts_with(other)]
        pages = TARGET.parents[1].glob(f"*/{feature.page}.md")
        (page,) = (each for each in pages if each.parent.name != "measurements")
        rows.append(f"| [{feature.name}](../{page.parent.name}/{page.name}) | {', '.join(refused)} |\n")
    return _HEAD + "".join(rows)


def main() -> None:
    TARGET.write_text(compatibility_docs(), encoding="utf-8")
