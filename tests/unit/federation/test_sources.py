"""Data is divided only among the learners that were given the same source."""

import logging
from pathlib import Path

import pandas as pd
import pytest

from metisfl import logs
from metisfl.federation.groups import groups_of
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources, division_text, parse_division
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.spec import API_GROUP, API_VERSION, KIND, parse_federation
from metisfl_controller.state.registry import Registry
from metisfl_driver.local.site_group import SiteGroup
from metisfl_learner.aggregator.terms import group_terms
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tasks.execution import context_of
from metisfl_learner.tasks.local import LocalTerms, local_context
from metisfl_learner.terms import Terms
from tests.support.deployed import deployed

TABLE = {"columns": [{"name": "x", "type": "Number"}], "statistics": "Disabled", "scaling": "None"}
ROWS = 200


def federation(*groups, data="/data/rows.csv", partitions=None, **spec):
    learner = {"entrypoint": "mine:Mine", "parameters": {"data": data} if data else {}, "partitions": partitions}
    spec = {"learner": {name: value for name, value in learner.items() if value}, "learnerGroups": groups, **spec}
    document = {"apiVersion": f"{API_GROUP}/{API_VERSION}", "kind": KIND, "metadata": {"name": "f"}}
    return parse_federation(document | {"spec": spec | {"learnerGroups": list(groups)}})


def group(name, replicas=1, data=None, **fields):
    return {"name": name, "replicas": replicas, "parameters": {"data": data} if data else {}, **fields}


def external(name, learners=1, **fields):
    return {"name": name, "external": True, "maxLearners": learners, **fields}


def mounted(name, volume, mount=None, **fields):
    mounts = [{"name": name, "mountPath": "/data", **(mount or {})}]
    return group(name, volumes=[{"name": name, **volume}], volumeMounts=mounts, **fields)


def claim(name, **fields):
    return {"persistentVolumeClaim": {"claimName": name, **fields}}


def places(found, name="data", on_one_machine=False):
    """Every learner's index and count."""
    sources = Sources.on_one_machine(found.spec) if on_one_machine else deployed(found)
    plan = sources.plan
    result = []
    for each in found.spec.training_groups:
        for ordinal in range(each.size):
            own = sources.partitions(each.name, ordinal).get(name)
            result.append((own.index, own.count) if own else (plan.index(each.name, ordinal), plan.count))
    return result


SHARED = [(0, 2), (1, 2)]
SEPARATE = [(0, 1), (0, 1)]
HOST = {"hostPath": {"path": "/srv"}}


@pytest.mark.parametrize(
    ("groups", "expected"),
    [
        ([group("a"), group("b")], SHARED),
        ([group("a", data="/data/./rows.csv"), group("b")], SHARED),
        ([group("a", data="a.csv"), group("b", data="b.csv")], SEPARATE),
        ([group("a"), group("b", data="b.csv"), group("c", 2)], [(0, 3), (0, 1), (1, 3), (2, 3)]),
        ([group("a", 2), external("b", 2)], SHARED + SEPARATE),
        ([external("a"), external("b")], SEPARATE),
        ([group("a", 2), group("b", role="Evaluator", data="b.csv")], SHARED),
        ([mounted("a", claim("one")), mounted("b", claim("other"))], SEPARATE),
        ([mounted("a", claim("one")), mounted("b", claim("one", readOnly=True))], SHARED),
        ([mounted("a", claim("one"), {"subPath": "a"}), mounted("b", claim("one"), {"subPath": "b"})], SEPARATE),
        ([mounted("a", claim("one")), mounted("b", claim("one"), {"mountPath": "/b"}, data="/b/rows.csv")], SHARED),
        ([mounted("a", claim("one"), {"subPathExpr": "$(POD)"}, replicas=2)], SEPARATE),
        ([mounted("a", HOST, nodeSelector={"site": "a"}), mounted("b", HOST, nodeSelector={"site": "b"})], SEPARATE),
        ([group("a"), mounted("b", {"emptyDir": {}}, {"mountPath": "/dev/shm"})], SHARED),
        ([group("a", image="a:1"), group("b", image="b:1")], SEPARATE),
    ],
)
def test_learners_divide_a_source_only_with_those_that_have_it(groups, expected):
    assert places(federation(*groups)) == expected


def test_volumes_have_no_effect_on_one_machine():
    found = federation(mounted("a", claim("one")), mounted("b", claim("other")))
    assert places(found, on_one_machine=True) == SHARED


def test_a_path_in_the_code_is_shared_unless_the_volumes_differ():
    assert places(federation(group("a"), group("b", parameters={"rate": "1"}), data=None), "*") == SHARED
    assert places(federation(mounted("a", claim("one")), mounted("b", claim("other")), data=None), "*") == SEPARATE


def test_reserved_partitions_apply_only_to_a_common_source():
    assert places(federation(group("a", 2), partitions=5)) == [(0, 5), (1, 5)]
    assert places(federation(group("a"), partitions=5)) == [(0, 5)]
    assert places(federation(group("a", data="a.csv"), partitions=5)) == [(0, 1)]


def test_the_learners_behind_an_aggregator_divide_its_part_of_the_source():
    behind = {"aggregator": {"learners": 2}}
    found = federation(group("a", data="a.csv", **behind), group("b", **behind), group("c", **behind))
    below = groups_of(found, deployed(found))
    assert [places(each) for each in below.values()] == [SHARED, [(0, 4), (1, 4)], [(2, 4), (3, 4)]]


def test_the_learners_behind_the_aggregator_of_a_site_divide_all_of_its_file():
    response = pb.JoinResponse(
        learner_id="a-0", federation="f", partition=pb.Partition(index=1, count=3), group_settings="{}"
    )
    members = SiteGroup("mine:Mine", 2, 0, None, Path()).members
    assert places(group_terms(response, {"data": "own.csv"}).federation("mine:Mine", members)) == SHARED


def test_a_learner_joins_again_when_others_begin_to_share_its_source():
    before = federation(group("a"), external("b"), partitions=4).spec
    plan = PartitionPlan.of(before)
    registry = Registry(Sources.on_one_machine(before, plan), lease_seconds=20)
    local = registry.join("a", 0, "", 0)
    registry.join("b", 0, "", 0)
    after = federation(group("a"), external("b"), group("c"), partitions=4).spec
    registry.amend(Sources.on_one_machine(after, plan.extended(after.training_groups)))
    assert registry.outdated() == [local]


OWN_FILES = [group("a", data="a.csv"), group("b", data="b.csv")]


@pytest.mark.parametrize(
    ("before", "after", "is_recorded", "have_moved"),
    [
        ([external("a")], [external("a"), external("b")], True, False),
        ([external("a"), external("b")], [external("a"), external("c")], True, False),
        (OWN_FILES, [*OWN_FILES, group("c", data="c.csv")], True, False),
        ([group("a", 2)], [group("a", 2), external("b")], True, False),
        ([group("a", 2)], [group("a", 3)], True, True),
        ([group("a"), external("b")], [group("a", 2), external("b")], True, True),
        ([group("a", 2), external("b")], [group("a"), external("b")], True, True),
        (OWN_FILES, OWN_FILES, False, False),
        ([group("a", 2)], [group("a", 2)], False, False),
        ([group("a", 2), external("b")], [group("a", 2), external("b")], False, True),
    ],
)
def test_rows_move_only_among_learners_that_share_a_source(before, after, is_recorded, have_moved):
    earlier, now = (federation(*groups, table=TABLE).spec for groups in (before, after))
    plan = PartitionPlan.of(earlier)
    division = parse_division(division_text(Sources.on_one_machine(earlier, plan).division)) if is_recorded else None
    learners = [f"{each.name}-{ordinal}" for each in earlier.learner_groups for ordinal in range(each.size)]
    assert Sources.on_one_machine(now).moves(learners, plan, division) == have_moved


@pytest.fixture
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("shared.csv", "own.csv"):
        pd.DataFrame({"x": range(ROWS)}).to_csv(name, index=False)


def rows_of(table):
    """The values of the training rows and of the held-out rows."""
    return set(table.train[0].ravel().tolist()), set(table.test[0].ravel().tolist())


@pytest.mark.usefixtures("files")
@pytest.mark.parametrize("name", ["data", "file"])
@pytest.mark.parametrize("load", [str, Path, pd.read_csv])
def test_every_row_is_used_once(name, load):
    groups = [group("a", 2, parameters={name: "shared.csv"}), group("b", parameters={name: "own.csv"})]
    found = federation(*groups, data=None, table=TABLE)
    terms = LocalTerms(found, PartitionPlan.of(found.spec))
    used = []
    for learner in (("a", 0), ("a", 1), ("b", 0)):
        context = local_context(terms.of(*learner), {})
        train, test = rows_of(context.table(load(context.parameters[name]), divide=True))
        used.append(sorted(train | test))
    assert sorted(used[0] + used[1]) == used[2] == list(range(ROWS))


def site_context(own_parameters, **response):
    """The context of the second of three learners."""
    partition = pb.Partition(index=1, count=3)
    terms = Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, partition=partition, stable_split=True, **response))
    tables = TableAccess(federation(group("a"), table=TABLE).spec.recipe.declaration(), alone=True)
    return context_of(terms, logs.logger(__name__), tables, state_dir=None, fixed_seeds=True, parameters=own_parameters)


@pytest.mark.usefixtures("files")
def test_a_site_uses_all_of_its_own_file_and_keeps_the_rows_that_it_held_out():
    """The controller is of an earlier release, and says nothing about sources."""
    given = {"data": "shared.csv"}
    train_before, test_before = rows_of(site_context({}, parameters=given).table("shared.csv", divide=True))
    context = site_context({"data": "own.csv"}, parameters=given)
    train, test = rows_of(context.table("own.csv", divide=True))
    assert train | test == set(range(ROWS))
    assert train_before < train
    assert test_before < test
    assert (context.partition.index, context.partition.count) == (1, 3)


def test_a_file_inside_of_a_folder_has_the_partition_of_that_folder():
    context = site_context({"images": "/own"}, parameters={"data": "/shared"})
    assert context.partition_of("/own/train").count == 1
    assert context.partition_of("/shared/train").count == 3


@pytest.mark.parametrize(
    ("found", "own_parameters", "is_warned"),
    [
        (federation(external("a"), external("b")), {}, True),
        (federation(external("a"), external("b")), {"data": "/data/rows.csv"}, False),
        (federation(external("a"), external("b"), data="rows.csv"), {}, False),
        (federation(external("a", parameters={"data": "/data/rows.csv"}), external("b")), {}, False),
    ],
)
def test_a_site_is_told_if_others_may_read_the_same_file(found, own_parameters, is_warned, caplog):
    context = site_context(
        own_parameters,
        parameters=found.spec.learner.parameters,
        source_partitions={"data": pb.Partition(index=0, count=1)},
        possibly_shared=deployed(found).possibly_shared("a"),
    )
    with caplog.at_level(logging.WARNING):
        assert context.partition_of(context.parameters["data"]).count == 1
    assert ("-p data=PATH" in caplog.text) == is_warned
