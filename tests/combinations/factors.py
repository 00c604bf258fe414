"""The features that are combined, and the pairs of them that the product refuses.

To add a factor, add an entry to FACTORS. If it changes models or metrics, add its formula to the oracle, too.
"""

import sys
from collections.abc import Iterator, Mapping
from itertools import combinations
from pathlib import Path
from typing import Any

Level = tuple[str, str]
"""A factor and one of its values."""
Pair = frozenset[Level]
Row = Mapping[str, str]
"""A value for each factor."""

MEANS = ("FedAvg", "FedStride", "FedNova", "FedRec", "Scaffold")
ROBUST = ("Median", "TrimmedMean", "Krum", "MultiKrum", "Bulyan", "GeometricMedian", "CenteredClip")
_IMPORT = f"import sys; sys.path.append({str(Path(__file__).parents[2])!r}); from tests.combinations import script"
SCRIPT = [sys.executable, "-c", f"{_IMPORT}; script.main()"]
_SCRIPT_LEARNER = "metisfl_learner.script.learner:ScriptLearner"  # Spelled out, because the oracle imports this module.
ASYNCHRONOUS = ("Asynchronous", "Buffered")


def _field(path: str, *values: str) -> dict[str, dict[str, Any]]:
    return {value: {path: value} for value in values}


def _outside_of_spec(*values: str) -> dict[str, dict[str, Any]]:
    """Values that the plan, the learner or the runner acts on."""
    return {value: {} for value in values}


# With the default tau, a step is about the sign of the mean update, whatever the weights of the learners are.
_ADAPTIVE = {"learningRate": "2", "tau": "0.25"}

FACTORS: dict[str, dict[str, dict[str, Any]]] = {
    "protocol": {
        **_field("protocol.type", "Synchronous", "SemiSynchronous"),
        "Asynchronous": {"protocol.type": "Asynchronous"},
        "Buffered": {"protocol.type": "Asynchronous", "protocol.asynchronous.bufferSize": 2},
    },
    "overlap": {"no": {}, "yes": {"protocol.synchronous.overlap": True}},
    "rule": {
        **_field("aggregation.rule", *MEANS, *ROBUST),
        "Custom": {"aggregation.rule": "Custom", "aggregation.custom.entrypoint": "tests.combinations.custom:Rule"},
    },
    "optimizer": {
        "no": {},
        "Momentum": {"aggregation.serverOptimizer": {"type": "Momentum", "momentum": "0.5"}},
        "Nesterov": {"aggregation.serverOptimizer": {"type": "Momentum", "momentum": "0.5", "nesterov": True}},
        **{name: {"aggregation.serverOptimizer": {"type": name, **_ADAPTIVE}} for name in ("Adagrad", "Adam", "Yogi")},
    },
    "clipping": {"no": {}, "yes": {"aggregation.clipNorm": "5"}},
    "codec": {
        **_field("transport.codec", "Float32", "BFloat16", "Float16", "Int8", "Int4"),
        "TopK": {"transport.codec": "TopK", "transport.topK.fraction": "0.25"},
    },
    "selection": _field("selection.type", "All", "Random", "RoundRobin", "PowerOfChoice", "PerGroup", "Custom"),
    "weighting": _field("aggregation.weighting", "TrainingExamples", "CompletedBatches", "Participants"),
    "masks": {
        "no": {},
        "yes": {"privacy.secureAggregation.type": "Masks"},
        "identities": {"privacy.secureAggregation.type": "Masks"},
        "Ckks": {"privacy.secureAggregation.type": "Ckks"},
    },
    "topology": {"Central": {}, "Swarm": {"topology.type": "Swarm"}},
    "noise": {
        "no": {},
        # Every example is in every batch, so the oracle has a closed formula for ε.
        "yes": {
            "privacy.differentialPrivacy": {"epsilon": "100000", "noiseMultiplier": "4"},
            "training.batchSize": 1000,
        },
        # Each person has three rows, and the oracle expects the numbers of persons everywhere.
        "persons": {
            "privacy.differentialPrivacy": {"unit": "Person", "epsilon": "100000", "noiseMultiplier": "4"},
            "training.batchSize": 1000,
        },
        # The noise is so small that the oracle can check the versions. It has masks, whatever that factor is.
        "shared": {
            "privacy.secureAggregation.type": "Masks",
            "privacy.differentialPrivacy": {"epsilon": "100000000", "noiseMultiplier": "0.001", "sharedNoise": {}},
            "training.batchSize": 1000,
            "training.steps": 1,
        },
        # Every version has private metrics, with little noise. The plan makes the statistics of a table private, too.
        "study": {
            "privacy.differentialPrivacy": {
                "epsilon": "100000",
                "noiseMultiplier": "4",
                "metrics": "Private",
                "evaluatedVersions": 100,
            },
            "training.batchSize": 1000,
        },
    },
    "reusable": _outside_of_spec("no", "yes"),
    "script": {"no": {}, "yes": {"learner.entrypoint": _SCRIPT_LEARNER, "learner.command": SCRIPT}},
    "policy": _outside_of_spec("no", "yes"),
    "aggregator": _outside_of_spec("no", "spec", "join"),
    "dtype": _outside_of_spec("float32", "float64", "float16", "bfloat16"),
    "frozen": _outside_of_spec("no", "yes"),
    "tied": _outside_of_spec("no", "yes"),
    "personal": _outside_of_spec("no", "yes"),
    "initial_model": {"no": {}, "yes": {"initialModel": {"from": "File", "file": "initial.safetensors"}}},
    "evaluator": _outside_of_spec("no", "yes"),
    "baseline": {"no": {}, "yes": {"evaluation.localBaseline": True}},
    "undefined_metric": _outside_of_spec("no", "yes"),
    "pooled": _outside_of_spec("no", "yes"),
    "best": {"no": {}, "yes": {"evaluation.best": {"metric": "score", "goal": "Maximise"}}},
    "table": {
        "no": {},
        "yes": {"table.columns": [{"name": "n"}]},
        # Each person has two rows, and the learners hold out a fold.
        "persons": {"table.columns": [{"name": "n"}], "table.person": "id"},
        # Each learner has further rows, which the criterion excludes.
        "derived": {
            "table.columns": [{"name": "half", "auxiliary": True}],
            "derived": [{"name": "n", "value": "2 * half"}],
            "where": "n > 0",
        },
    },
    "transfer_processes": {"no": {}, "yes": {"controller.transferProcesses": 2}},
    "fault": _outside_of_spec("no", "failing", "slow"),
    "interruption": _outside_of_spec("no", "resume", "restore", "more-rounds"),
}
"""For each factor, its values and the fields of `spec` that they set. The first value goes with everything."""

DEFAULTS: Row = {factor: next(iter(values)) for factor, values in FACTORS.items()}


def _one_of(factor: str, *values: str) -> set[Level]:
    return {(factor, value) for value in values}


def _other_than(factor: str, *values: str) -> set[Level]:
    return _one_of(factor, *FACTORS[factor]) - _one_of(factor, *values)


_CONFLICTS = (
    (
        _one_of("protocol", *ASYNCHRONOUS),
        _one_of("rule", "Scaffold", "Custom", *ROBUST) | _other_than("selection", "All"),
    ),
    (_one_of("protocol", "Asynchronous"), _other_than("codec", "Float32")),
    (_one_of("protocol", "Buffered"), _one_of("rule", "FedRec")),
    (_one_of("rule", "Custom", *ROBUST), _other_than("optimizer", "no") | _one_of("clipping", "yes")),
    (_one_of("rule", "Median", "TrimmedMean", "Bulyan"), _one_of("codec", "TopK")),
    (
        _one_of("rule", "Scaffold", *ROBUST) - _one_of("rule", "GeometricMedian"),
        _one_of("weighting", "CompletedBatches"),
    ),
    (
        _other_than("masks", "no"),
        _one_of("protocol", *ASYNCHRONOUS)
        | _other_than("rule", "FedAvg", "FedStride", "FedNova")
        | _one_of("codec", "TopK"),
    ),
    (_one_of("masks", "yes", "identities"), _one_of("weighting", "CompletedBatches")),
    (
        _one_of("masks", "Ckks"),
        _one_of("rule", "FedNova")
        | _other_than("codec", "Float32")
        | _other_than("optimizer", "no")
        | _other_than("clipping", "no")
        | _other_than("aggregator", "no"),
    ),
    (
        _other_than("aggregator", "no"),
        _one_of("protocol", "SemiSynchronous")
        | _other_than("rule", "FedAvg", "FedStride", "FedRec")
        | _other_than("weighting", "TrainingExamples")
        | _one_of("baseline", "yes"),
    ),
    (
        _one_of("topology", "Swarm"),
        _one_of("protocol", *ASYNCHRONOUS)
        | _other_than("rule", "FedAvg")
        | _other_than("optimizer", "no")
        | _other_than("clipping", "no")
        | _other_than("codec", "Float32")
        | _other_than("masks", "no")
        | _other_than("aggregator", "no"),
    ),
    (_other_than("noise", "no", "study"), _one_of("baseline", "yes") | _other_than("table", "no")),
    (
        _one_of("noise", "study"),
        _one_of("baseline", "yes")
        | _one_of("evaluator", "yes")
        | _one_of("selection", "PowerOfChoice")
        | _one_of("table", "derived"),
    ),
    (
        _one_of("script", "yes"),
        _one_of("rule", "Scaffold")
        | _other_than("noise", "no")
        | _one_of("baseline", "yes")
        | _other_than("table", "no"),
    ),
    (
        _one_of("overlap", "yes"),
        _other_than("protocol", "Synchronous")
        | _one_of("rule", "Scaffold")
        | _other_than("optimizer", "no")
        | _other_than("selection", "All")
        | _one_of("topology", "Swarm")
        | _other_than("aggregator", "no"),
    ),
    (
        _one_of("noise", "shared"),
        _other_than("protocol", "Synchronous")
        | _one_of("overlap", "yes")
        | _other_than("rule", "FedAvg")
        | _one_of("clipping", "yes")
        | _one_of("codec", "TopK")
        | _other_than("weighting", "TrainingExamples")
        | _one_of("masks", "Ckks")
        | _one_of("topology", "Swarm")
        | _other_than("aggregator", "no"),
    ),
    (_one_of("aggregator", "spec"), _one_of("masks", "identities")),
)

REFUSED: set[Pair] = {frozenset((one, other)) for left, right in _CONFLICTS for one in left for other in right}
"""As documented. They are listed here, and not taken from the product, so that a new refusal fails a test."""

COSTLY = _other_than("aggregator", "no") | _other_than("interruption", "no") | _one_of("fault", "slow")
"""Values that make a run take longer."""


def all_pairs() -> Iterator[Pair]:
    for first, second in combinations(FACTORS, 2):
        yield from (frozenset({(first, one), (second, other)}) for one in FACTORS[first] for other in FACTORS[second])


def pairs_of(row: Row) -> set[Pair]:
    return set(map(frozenset, combinations(row.items(), 2)))


def describe(row: Row) -> str:
    """The values that are not defaults, in the form that `parse` reads."""
    return ",".join(f"{factor}={row[factor]}" for factor in FACTORS if row[factor] != DEFAULTS[factor])


def parse(text: str) -> Row:
    """A row from text such as "rule=FedRec,tied=yes". Raises ValueError."""
    row = dict(DEFAULTS)
    for part in filter(None, text.split(",")):
        factor, _, value = part.partition("=")
        if value not in FACTORS.get(factor, ()):
            raise ValueError(f"{part} is unknown; choose from {', '.join(FACTORS.get(factor, FACTORS))}")
        row[factor] = value
    return row
