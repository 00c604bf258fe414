"""The aggregation of a simulation without training."""

from collections.abc import Sequence

from metisfl.extensions import Aggregation, Update, Weights
from metisfl.spec import FederationSpec
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.custom import CustomAggregationSpec
from metisfl.spec.protocol import ProtocolType


class CountRounds(Aggregation):
    """A stand-in aggregation rule that adds 1 to the model and reads no update.

    It is called once in a round, whereas a mean would wake the engine for each update.
    """

    def aggregate(self, model: Weights, updates: Sequence[Update]) -> Weights:
        return {name: values + 1 for name, values in model.items()}


def stand_in_aggregation(spec: FederationSpec) -> AggregationSpec:
    """Return an aggregation that costs little, and needs as many updates in a round as the real rule."""
    if spec.noise.facts.secret_participants:
        return spec.aggregation
    if spec.protocol.type is ProtocolType.ASYNCHRONOUS:
        return AggregationSpec()
    custom = CustomAggregationSpec(entrypoint=f"{__name__}:CountRounds", min_updates=spec.aggregation.updates_needed)
    return AggregationSpec(rule=AggregationRule.CUSTOM, custom=custom)
