"""Combinations of features give the versions and metrics of the oracle (docs/internals/testing.md)."""

from pathlib import Path

import pytest

from tests.combinations.covering import covering_rows
from tests.combinations.factors import describe, parse
from tests.combinations.oracle import Record, check
from tests.combinations.plan import Plan
from tests.combinations.run import run

QUICK = (
    "optimizer=Adam,masks=yes,noise=persons,policy=yes,aggregator=join,personal=yes,"
    "undefined_metric=yes,pooled=yes,best=yes,interruption=restore"
)
CHOSEN = (
    "rule=FedNova,clipping=yes,selection=PowerOfChoice,masks=identities,dtype=bfloat16,baseline=yes,pooled=yes,fault=failing",
    "overlap=yes,codec=Int4,masks=yes,clipping=yes,frozen=yes,tied=yes,evaluator=yes,interruption=resume",
    "protocol=SemiSynchronous,rule=Scaffold,optimizer=Yogi,codec=TopK,noise=yes,personal=yes,best=yes,interruption=resume",
    "protocol=Buffered,codec=Int8,aggregator=spec,frozen=yes,tied=yes,initial_model=yes,pooled=yes,best=yes,fault=slow",
    "noise=shared,masks=identities,policy=yes,optimizer=Momentum,codec=Int4,tied=yes,fault=failing,interruption=resume",
    "noise=shared,codec=Int4,frozen=yes,transfer_processes=yes,fault=failing",
    "rule=Custom,selection=Custom,codec=Int8,dtype=float16,tied=yes,table=persons,interruption=resume",
    "noise=study,masks=yes,policy=yes,aggregator=join,reusable=yes,table=persons,best=yes,interruption=resume",
    "masks=Ckks,weighting=CompletedBatches,dtype=float64,frozen=yes,tied=yes,table=derived,fault=failing,interruption=restore",
    "script=yes,optimizer=Nesterov,masks=yes,policy=yes,frozen=yes,tied=yes,initial_model=yes,pooled=yes,fault=failing",
    "codec=Int4,optimizer=Nesterov,selection=RoundRobin,frozen=yes,tied=yes,evaluator=yes,pooled=yes,interruption=resume",
    "topology=Swarm,dtype=bfloat16,frozen=yes,tied=yes,evaluator=yes,best=yes,interruption=restore",
    "overlap=yes,codec=Int4,dtype=bfloat16,reusable=yes,evaluator=yes,baseline=yes,fault=failing",
    "overlap=yes,codec=TopK,noise=yes,policy=yes,tied=yes,personal=yes,interruption=resume",
)
ALL_PAIRS = [
    pytest.param(describe(row), id=f"row{n}", marks=pytest.mark.slow) for n, row in enumerate(covering_rows(1))
]


@pytest.mark.parametrize("row", [pytest.param(QUICK, marks=pytest.mark.quick), *CHOSEN, *ALL_PAIRS])
def test_versions_and_metrics_match_the_oracle(row: str, tmp_path: Path) -> None:
    print(f"repeat with: python -m tests.combinations {row}")
    plan = Plan(parse(row))
    run(plan, tmp_path)
    check(Record(plan, tmp_path))
