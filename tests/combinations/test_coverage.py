"""Every pair of values is either in a row that is valid, or refused by the product."""

from pathlib import Path

import pytest

from metisfl.spec import SpecError, parse_federation
from metisfl.spec.aggregation import AggregationRule, Weighting
from metisfl.spec.checks import why_no_aggregators
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.selection import SelectionType
from metisfl.spec.server_optimizer import ServerOptimizerType
from metisfl.spec.transport import CodecName
from tests.combinations.covering import covering_rows
from tests.combinations.factors import DEFAULTS, FACTORS, REFUSED, Row, all_pairs, describe, pairs_of, parse
from tests.combinations.plan import Plan
from tests.combinations.run import CommandError, run


def refusal(row: Row) -> str | None:
    """A site's aggregator is not in the spec, so it is refused when it joins, and not by validation."""
    try:
        spec = parse_federation(Plan(row).document).spec
    except SpecError as error:
        return str(error)
    return why_no_aggregators(spec) if row["aggregator"] == "join" else None


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_rows_are_valid_and_contain_every_pair_that_is_not_refused(seed: int) -> None:
    rows = covering_rows(seed)
    assert set().union(*map(pairs_of, rows)) == set(all_pairs()) - REFUSED
    assert {describe(row): reason for row in rows if (reason := refusal(row))} == {}


def test_pairs_without_a_row_are_refused() -> None:
    rows = [{**DEFAULTS, **dict(pair)} for pair in REFUSED]
    assert [describe(row) for row in rows if not refusal(row)] == []


@pytest.mark.slow
@pytest.mark.parametrize("other", ["protocol=SemiSynchronous", "rule=Median", "weighting=Participants", "baseline=yes"])
def test_an_aggregator_that_cannot_be_used_is_refused_when_it_joins(other: str, tmp_path: Path) -> None:
    with pytest.raises(CommandError, match=r"(?s)b-0 ended with exit status 5.*aggregators require"):
        run(Plan(parse(f"aggregator=join,{other}")), tmp_path)


def test_factors_have_every_value_of_the_spec() -> None:
    assert {fields["protocol.type"] for fields in FACTORS["protocol"].values()} == set(ProtocolType)
    assert set(FACTORS["optimizer"]) - {"no", "Nesterov"} == set(ServerOptimizerType) - {"None"}
    enums = {"rule": AggregationRule, "codec": CodecName, "selection": SelectionType, "weighting": Weighting}
    for factor, enum in enums.items():
        # The oracle reads the participants from the history, and those of Poisson are secret.
        assert set(FACTORS[factor]) == set(enum) - {SelectionType.POISSON}
