"""Which shares of the data an archive says are taken, and which states of rules are in it."""

import io
import json
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest

from metisfl.archive import unpack
from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import FederationSpec, parse_federation
from metisfl_controller.state.export import export, plan_of
from metisfl_controller.state.models import read_metadata
from metisfl_controller.state.rule_states import RuleStates
from metisfl_controller.state.store import Store
from tests.support.committed_versions import LAYOUT, model, record
from tests.unit.controller.state import with_rule_state


def spec(count: int, **groups: int) -> FederationSpec:
    return parse_federation(
        {
            "apiVersion": "metisfl.dev/v1alpha1",
            "kind": "Federation",
            "metadata": {"name": "demo"},
            "spec": {
                "learner": {"entrypoint": "m:C", "partitions": count},
                "learnerGroups": [{"name": name, "replicas": replicas} for name, replicas in groups.items()],
            },
        }
    ).spec


@pytest.mark.parametrize(
    ("now", "learners", "sizes"),
    [
        pytest.param({"a": 2, "b": 1}, [], {"a": 2, "b": 1}, id="as it began"),
        pytest.param({"a": 2, "b": 1}, ["b-0", "b-3"], {"a": 2, "b": 4}, id="scaled down"),
        pytest.param({"a": 2}, ["a-1", "b-1"], {"a": 2, "b": 2}, id="removed"),
        pytest.param({"a": 5, "b": 1}, [], {"a": 2, "b": 1}, id="wants more than there is"),
        pytest.param({"a": 2, "b": 1}, ["c-7"], {"a": 2, "b": 1}, id="an evaluator"),
    ],
)
def test_a_group_has_the_shares_that_its_learners_ever_had(
    now: dict[str, int], learners: list[str], sizes: dict[str, int]
) -> None:
    plan = PartitionPlan.of_controller('{"count": 8, "offsets": {"a": 0, "b": 2}}')
    assert plan_of(plan, spec(8, **now), learners).sizes == sizes


def test_a_group_that_comes_later_gets_no_share_that_somebody_had() -> None:
    """As the operator deals them: the same as if the federation had never been moved."""
    first = PartitionPlan.of(spec(8, a=2, b=3))
    stayed = first.extended(spec(8, a=2, b=1, c=2).training_groups)
    known = PartitionPlan.of_controller(json.dumps(first.for_controller()))
    kept = plan_of(known, spec(8, a=2, b=1), ["a-0", "a-1", "b-0", "b-2"])
    assert kept.extended(spec(8, a=2, b=1, c=2).training_groups) == stayed
    assert stayed.offsets["c"] == 5


def test_a_state_that_stays_behind_is_not_named_either(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A controller that died between commit and pruning leaves two states, here of different rules."""
    monkeypatch.setattr(RuleStates, "prune", lambda self: None)
    with closing(Store(tmp_path / "first", "uid-1", "digits")) as store:
        store.commit_initial(LAYOUT, model())
        with_rule_state.commit(store, 1)
    with closing(Store(tmp_path / "first", "uid-1", "digits", maker="Adam")) as store:
        newest = with_rule_state.commit(store, 2)
        made = export(store, "digits", "uid-1", PartitionPlan(count=2, offsets={"a": 0}, sizes={"a": 2}))
        unpack(io.BytesIO(b"".join(made.content())), tmp_path / "second")
    assert [path.name for path in (tmp_path / "second" / "models").glob("*-rule*")] == ["v000002-rule.safetensors"]
    with closing(Store(tmp_path / "second", "uid-2", "other", adopt=True, maker="Adam")) as store:
        assert store.read_rule_state(newest)["first"][0] == 2


def test_another_federation_gets_the_moments_but_nothing_about_single_learners(tmp_path: Path) -> None:
    def opened(directory: str, uid: str) -> closing[Store]:
        return closing(Store(tmp_path / directory, uid, "digits", adopt=True, maker="Adam", learner_state={"variates"}))

    private = b"about single learners"
    with opened("first", "uid-1") as store:
        store.commit_initial(LAYOUT, model())
        state = {"moment": np.arange(9, dtype=np.uint8), "variates": np.frombuffer(private, np.uint8)}
        newest = store.write_model(1, LAYOUT, model(1))
        store.commit_round(newest, record(1), store.write_rule_state(1, state))
        plan = PartitionPlan(count=2, offsets={"a": 0}, sizes={"a": 2})
        archive = b"".join(export(store, "digits", "uid-1", plan).content())
    assert private not in archive
    assert not list(tmp_path.glob("first/export*"))
    metadata = read_metadata(tmp_path / "first" / "models" / "v000001-rule.safetensors")
    assert "metisfl.maker" not in metadata, "earlier releases would export the whole file"
    with opened("first", "uid-1") as store:
        assert store.read_rule_state(newest).keys() == state.keys()
    unpack(io.BytesIO(archive), tmp_path / "restored")
    # From the archive, from the same volume, and after a restart on that volume.
    for directory in ("restored", "first", "first"):
        with opened(directory, "uid-2") as store:
            found = store.read_rule_state(newest)
        assert {name: array.tolist() for name, array in found.items()} == {"moment": list(range(9))}
