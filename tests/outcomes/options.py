"""The options under test, and the progress that each must make.

Each value of the enums in `_FIELDS` is an option. Unless `_SPECIAL` has a row for it, it must learn as much as the
defaults. So a new value is tested at once, and a lower bound needs a reason. An option that is meant to weigh the sites
differently, or to clip and add noise, is compared with a plain loop that does the same.

To test one option, run `pytest -s tests/outcomes/test_options.py -k Int8`.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from metisfl.spec.aggregation import Weighting
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.privacy import PrivacyUnit, SecureAggregationType
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.server_optimizer import ServerOptimizerType
from metisfl.spec.topology import TopologyType
from metisfl.spec.transport import CodecName, CompressionType
from tests.outcomes.plain import FEDERATED_AVERAGING, Loop, batches_in_epoch, weighted_mean
from tests.outcomes.private import CLIP_NORM, EPSILON, NoiseAtEachSite, PrivateLoop, SharedNoise
from tests.outcomes.problems import Setting
from tests.outcomes.runs import at_equal_time, in_process, metisfl_run, with_model_key
from tests.support.formulas import ROBUST_RULES


class Bound(NamedTuple):
    """The least fall of the held-out loss in each setting, as a share of the plain loop's."""

    reason: str
    scratch: float = 0.95
    fine_tuning: float = 0.95
    unequal: float = 0.95

    def of(self, setting):
        return getattr(self, setting.name.lower())


LIKE_THE_MEAN = Bound("It should lose nothing against the weighted mean, apart from rounding and the order of batches.")


@dataclass(frozen=True)
class Option:
    fields: Mapping[str, object] = field(default_factory=dict)
    """Values in the spec, by their paths."""
    bound: Bound = LIKE_THE_MEAN
    run: Callable = in_process
    sites: int = 4
    allows_batch_norm: bool = True
    loop: Loop | PrivateLoop = FEDERATED_AVERAGING
    runs: Mapping[Setting, int] = field(default_factory=dict)
    """The number of runs whose progress is averaged, where one varies too much. The product's noise has no seed."""
    warnings: tuple[str, ...] = ()
    """The warnings that are true of this run. Any other fails the test."""


def _plain_mean(changes, sizes):
    return changes.mean(axis=0)


def _mean_by_batches(changes, sizes):
    return weighted_mean(changes, batches_in_epoch(sizes))


_DELAYED = Bound("The changes that it holds back arrive about two rounds late.", 0.85, 0.85, 0.85)
_FEW_BATCHES = Bound(
    "It follows sites with few batches, whose order changes the plain loop by up to 10 %.", unequal=0.85
)
_ACCELERATED = Bound("A server optimiser must be faster than the plain mean.", 1.05, 2, 1.2)
_NOISY = Bound("Noise and sampling move the progress by 2 to 3 %. The bound allows five times that.", 0.85, 0.9, 0.88)

_DP = "privacy.differentialPrivacy"
_BUDGET = {f"{_DP}.epsilon": str(EPSILON), f"{_DP}.clipNorm": str(CLIP_NORM)}
_MASKS = {"privacy.secureAggregation.type": "Masks"}
_INT8 = {"transport.codec": "Int8"}
_OWN_LOOP = {"learner.entrypoint": "tests.outcomes.learners.own_loop:Site"}
_ADAPTIVE = Option({"aggregation.serverOptimizer.learningRate": "0.03"}, _ACCELERATED)

_UNWEIGHTED = Loop(_plain_mean, _plain_mean)


def _robust(rule, sites=4):
    """Running statistics are combined by their median, unless the rule is the trimmed mean."""
    for_statistics = rule if rule == "TrimmedMean" else "Median"
    return Option(bound=_FEW_BATCHES, sites=sites, loop=Loop(ROBUST_RULES[rule], ROBUST_RULES[for_statistics]))


_FIELDS = {
    "aggregation.rule": AggregationRule,
    "aggregation.weighting": Weighting,
    "aggregation.serverOptimizer.type": ServerOptimizerType,
    "transport.codec": CodecName,
    "transport.compression.type": CompressionType,
    "protocol.type": ProtocolType,
    "topology.type": TopologyType,
    "privacy.secureAggregation.type": SecureAggregationType,
    f"{_DP}.unit": PrivacyUnit,
}

_DEFAULTS = {"FedAvg", "TrainingExamples", "None", "Float32", "Synchronous", "Central"}
"""One run covers all of these."""

_SPECIAL = {
    "Median": _robust("Median"),
    "TrimmedMean": _robust("TrimmedMean"),
    "Krum": _robust("Krum", sites=5),
    "MultiKrum": _robust("MultiKrum", sites=5),
    "Bulyan": _robust("Bulyan", sites=7),
    "CenteredClip": _robust("CenteredClip"),
    "Custom": Option({"aggregation.custom.entrypoint": "tests.outcomes.rule:Mean"}),
    "CompletedBatches": Option(loop=Loop(_mean_by_batches, _mean_by_batches)),
    "Participants": Option(loop=_UNWEIGHTED),
    "Momentum": Option(bound=_ACCELERATED),
    "Adam": _ADAPTIVE,
    "Yogi": _ADAPTIVE,
    "Adagrad": Option(bound=_ACCELERATED),
    "TopK": Option(bound=_DELAYED),
    "SemiSynchronous": Option(_OWN_LOOP, run=at_equal_time),
    "Asynchronous": Option(_OWN_LOOP, run=at_equal_time),
    "Swarm": Option(run=with_model_key),
    "Ckks": Option(run=with_model_key),
    "Example": Option(_BUDGET, _NOISY, allows_batch_norm=False, loop=NoiseAtEachSite(seeds=3)),
    "Person": Option(
        _BUDGET | {"learner.entrypoint": "tests.outcomes.learners.pytorch:SiteWithPersons", "training.batchSize": 16},
        _NOISY,
        allows_batch_norm=False,
        loop=NoiseAtEachSite(batch_size=16, examples_per_unit=2, seeds=12),
        runs={Setting.SCRATCH: 6, Setting.UNEQUAL: 4},
    ),
    # Four sites cannot hide each other. Their mean gets the noise that a multiplier of 1 gives 4,000 learners.
    "Learner": Option(
        {
            f"{_DP}.epsilon": "100000000",
            f"{_DP}.noiseMultiplier": "0.001",
            "selection.type": "Poisson",
            "selection.poisson.probability": "1",
            "aggregation.weighting": "Participants",
        },
        Bound("The noise is as large as the updates of fine-tuning.", fine_tuning=0.85),
        loop=_UNWEIGHTED,
        allows_batch_norm=False,
    ),
}

_OTHERS = {
    "defaults": Option(),
    "FedProx": Option({"training.proximalMu": "0.01"}),
    "sharedNoise": Option(
        _BUDGET
        | _MASKS
        | {
            f"{_DP}.sharedNoise.colluders": 1,
            "training.steps": 1,
            "training.batchSize": 256,
            "training.learningRate": "0.3",
        },
        _NOISY,
        allows_batch_norm=False,
        loop=SharedNoise(batch_size=256, learning_rate=0.3, shares=2, seeds=8),
    ),
    # The following add updates to a version in ways of their own, so each is tested with the coarsest download.
    "Int8+Masks": Option(_INT8 | _MASKS),
    "Int8+FedRec": Option(_INT8 | {"aggregation.rule": "FedRec"}),
    "Int8+Median": Option(
        _INT8 | {"training.steps": 7, "aggregation.rule": "Median"},
        _FEW_BATCHES,
        loop=Loop(ROBUST_RULES["Median"], ROBUST_RULES["Median"], steps=7),
    ),
    "Int8+overlap": Option(_INT8 | {"protocol.synchronous.overlap": True}),
    "Int8+buffer": Option(
        _INT8 | _OWN_LOOP | {"protocol.type": "Asynchronous", "protocol.asynchronous.bufferSize": 3}, run=at_equal_time
    ),
    "Int8+aggregators": Option(
        _INT8 | _OWN_LOOP | {"learnerGroups": [{"name": "region", "replicas": 2, "aggregator": {"learners": 2}}]},
        run=metisfl_run,
    ),
}
"""Options that are not the value of an enum."""


def _all_options():
    options = dict(_OTHERS)
    for path, values in _FIELDS.items():
        for name in sorted({each.value for each in values} - _DEFAULTS):
            assert name not in options, f"two options are called {name}"
            option = _SPECIAL.get(name, Option())
            options[name] = replace(option, fields={path: name, **option.fields})
    return options


OPTIONS = _all_options()
