"""`metisfl run` with every protocol and every rule: versions and metrics are right, or the pair is refused."""

from pathlib import Path

import pytest

from metisfl.spec import SpecError, parse_federation
from metisfl.spec.aggregation import AggregationRule
from tests.combinations.factors import FACTORS, parse
from tests.combinations.oracle import Record, check
from tests.combinations.plan import Plan
from tests.combinations.run import run

WITHOUT_ROUNDS = {
    "Asynchronous": {"FedAvg", "FedStride", "FedNova", "FedRec"},
    "Buffered": {"FedAvg", "FedStride", "FedNova"},
}
PAIRS = [(protocol, rule) for protocol in FACTORS["protocol"] for rule in AggregationRule]
COMPATIBLE = [(protocol, rule) for protocol, rule in PAIRS if rule in WITHOUT_ROUNDS.get(protocol, AggregationRule)]


def plan_of(protocol: str, rule: AggregationRule) -> Plan:
    return Plan(parse(f"protocol={protocol},rule={rule}"))


@pytest.mark.parametrize(("protocol", "rule"), PAIRS)
def test_only_incompatible_pairs_are_refused_with_the_reason(protocol: str, rule: AggregationRule) -> None:
    if (protocol, rule) in COMPATIBLE:
        parse_federation(plan_of(protocol, rule).document)
        return
    with pytest.raises(SpecError, match="rotocol Asynchronous requires"):
        parse_federation(plan_of(protocol, rule).document)


@pytest.mark.slow
@pytest.mark.parametrize(("protocol", "rule"), COMPATIBLE)
def test_compatible_pairs_match_the_oracle(protocol: str, rule: AggregationRule, tmp_path: Path) -> None:
    plan = plan_of(protocol, rule)
    run(plan, tmp_path)
    check(Record(plan, tmp_path))
