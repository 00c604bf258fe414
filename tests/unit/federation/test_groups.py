"""From a federation to those behind its aggregators."""

import json
from itertools import pairwise
from pathlib import Path

import pytest

from metisfl.federation.groups import groups_of
from metisfl.federation.inheritance import SENT_TO_SITES, inherited_settings
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation, SpecError
from metisfl.spec.checks import why_no_aggregators
from metisfl.spec.field_table import ROWS, InGroups
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.site_group import SiteGroup, prepare_folder
from metisfl_learner.aggregator.terms import group_terms
from metisfl_learner.exits import FatalError
from tests.support.grouped_federations import federation


def below(found: Federation) -> dict[str, Federation]:
    return groups_of(found, Sources.on_one_machine(found.spec))


def shares(found: Federation) -> set[tuple[float, float]]:
    """Which part of the data each learner has, 0 … 1, on all levels."""
    plan, inner = PartitionPlan.of(found.spec), below(found)
    parts = [part for each in inner.values() for part in shares(each)]
    for group in found.spec.training_groups:
        for ordinal in range(0 if group.aggregator else group.pods):
            index = plan.index(group.name, ordinal)
            parts.append((index / plan.count, (index + 1) / plan.count))
    assert len(set(parts)) == len(parts)
    return set(parts)


def test_the_learners_of_an_aggregator_divide_its_share() -> None:
    found = federation({"name": "here", "replicas": 2}, {"name": "north", "aggregator": {"learners": 2}})
    assert sorted(shares(found)) == [(0, 1 / 3), (1 / 3, 2 / 3), (2 / 3, 5 / 6), (5 / 6, 1)]


def test_all_levels_together_have_all_the_data_once() -> None:
    found = federation({"name": "north", "replicas": 2, "aggregator": {"learners": 4, "levels": [2, 2]}})
    parts = sorted(shares(found))
    assert len(parts) == 2 * 2 * 2 * 4
    assert (parts[0][0], parts[-1][1]) == (0, 1)
    assert all(one[1] == other[0] for one, other in pairwise(parts))
    assert list(below(below(found)["north-1"])) == ["groups-0", "groups-1"]


def test_a_group_inherits_its_parents_settings_except_the_server_optimiser() -> None:
    group = {"name": "north", "replicas": 2, "parameters": {"b": "2"}, "aggregator": {"learners": 5}}
    found = below(
        federation(
            {**group, "resources": {"limits": {"memory": "1Gi"}}},
            training={"proximalMu": "0.1", "epochs": 3},
            protocol={"synchronous": {"quorumPercent": 60, "roundDeadlineSeconds": 30}},
            aggregation={"clipNorm": "2", "serverOptimizer": {"type": "Adam"}},
            security={"tls": {"mode": "Disabled"}},
            termination={"maxRounds": 3},
            suspend=True,
        )
    )
    assert list(found) == ["north-0", "north-1"]
    spec = found["north-1"].spec
    assert found["north-1"].metadata.name == "whole-north-1"
    assert spec.learner.parameters == {"a": "1", "b": "2"}
    assert [(each.name, each.replicas, each.resources) for each in spec.learner_groups] == [
        ("learners", 5, {"limits": {"memory": "1Gi"}})
    ]
    assert spec.parent is not None
    assert (spec.parent.federation, spec.parent.group, spec.parent.ordinal) == ("whole", "north", 1)
    assert spec.protocol.synchronous_or_default.quorum_percent == 60
    assert spec.training.proximal_mu == "0.1"
    assert spec.aggregation.clip_norm == "2"
    assert spec.aggregation.server_optimizer.type == "None", "the model's last step is the root's"
    assert not spec.security.tls.enabled
    assert spec.suspend


def test_updates_are_masked_within_groups_only() -> None:
    group = {"name": "north", "aggregator": {"learners": 3, "levels": [2]}}
    found = federation(group, privacy={"secureAggregation": {"minContributors": 3}})
    (north,) = below(found).values()
    lowest = below(north)["groups-0"]
    assert [each.spec.secure_aggregation is not None for each in (found, north, lowest)] == [False, False, True]


def test_sites_of_earlier_releases_know_the_paths_of_inherited_settings():
    assert set(SENT_TO_SITES) >= {"table", "privacy.secureAggregation", "privacy.differentialPrivacy"}


REFUSED = sorted({tuple(row.path.split(".")[:2]) for row in ROWS if row.in_groups is InGroups.REFUSED})


@pytest.mark.parametrize(("section", "field"), REFUSED)
def test_a_federation_that_uses_a_refused_field_admits_no_aggregators(section, field):
    values = {"rule": "Median", "weighting": "Participants", "localBaseline": True, "type": "SemiSynchronous"}
    values |= {"type": "Swarm"} if section == "topology" else {"synchronous": {"overlap": True}}
    selector = "rule" if section == "aggregation" else "type"
    spec = {section: {field: values[field]} if field in values else {selector: field[0].upper() + field[1:]}}
    if field == "custom":
        spec[section][field] = {"entrypoint": "mine:Rule"}
    assert why_no_aggregators(federation({"name": "a", "replicas": 20}, **spec).spec)
    with pytest.raises(SpecError, match="aggregator requires"):
        federation({"name": "a", "replicas": 20, "aggregator": {"learners": 2}}, **spec)


def test_the_group_of_an_asynchronous_parent_continues_with_one_learner():
    protocol = {"type": "Asynchronous", "asynchronous": {"roundDeadlineSeconds": 7}}
    (group,) = below(federation({"name": "a", "aggregator": {"learners": 3}}, protocol=protocol)).values()
    assert (group.spec.protocol.member.quorum_percent, group.spec.protocol.member.round_deadline_seconds) == (1, 7)


INHERITED = {
    "training": {"proximalMu": "0.1", "seed": 0},
    "protocol": {"synchronous": {"quorumPercent": 60, "roundDeadlineSeconds": 30}},
    "aggregation": {"clipNorm": "0.00002", "deterministic": True},
    "privacy": {"secureAggregation": {"minContributors": 4, "clippingRange": "2"}},
}
PARENT = federation({"name": "a", "external": True, "maxLearners": 5}, controller={"threads": 9}, **INHERITED).spec


def at_site(learners, others=0, **response):
    response = {
        "group_settings": json.dumps(inherited_settings(PARENT, at_site=True)),
        "federation_uid": "u",
    } | response
    joined = pb.JoinResponse(learner_id="a-1", federation="whole", partition={"index": 1, "count": 5}, **response)
    terms = group_terms(joined, {"data": "here"}).for_size(learners + others)
    return terms.federation("own:Class", SiteGroup("own:Class", learners, others, None, Path()).members), terms


@pytest.mark.parametrize(("learners", "others"), [(4, 0), (1, 3), (0, 4)])
def test_a_sites_group_inherits_the_same_settings_as_a_group_in_the_spec(learners, others):
    site, terms = at_site(learners, others, parameters={"data": "there", "a": "1"})
    (in_spec,) = below(federation({"name": "a", "aggregator": {"learners": 4}}, **INHERITED)).values()
    for section in INHERITED:
        assert getattr(site.spec, section) == getattr(in_spec.spec, section) == getattr(PARENT, section)
    assert site.spec.learner.parameters == {"data": "here", "a": "1"}
    assert (site.spec.learner.entrypoint, site.spec.controller.threads, terms.why_not_masked) == ("own:Class", None, "")


@pytest.mark.parametrize("learners", [3, 1001])
def test_a_sites_group_that_cannot_mask_says_so_and_still_clips(learners):
    site, terms = at_site(learners)
    assert (site.spec.secure_aggregation, site.spec.aggregation.clip_norm) == (None, "0.00002")
    assert f"needs 4 to 1000 learners, and the site's group has {learners}" in terms.why_not_masked


@pytest.mark.parametrize("path", ["privacy.futureScheme", "learner.entrypoint", "output"])
def test_a_site_refuses_settings_that_are_unknown_or_its_own_to_decide(path):
    with pytest.raises(FatalError, match=f"cannot apply {path}"):
        at_site(4, group_settings=json.dumps({path: "x"}))


def test_a_site_resumes_its_group_only_for_the_same_federation(tmp_path):
    folder = RunFolder(tmp_path / "group")
    # As stored by a release whose groups inherited nothing.
    first = prepare_run(folder, at_site(4, group_settings="{}")[0], resume=False)
    folder.learner_state("learners-0").mkdir(parents=True)
    folder.model.touch()
    assert prepare_folder(folder, *at_site(4)) == prepare_folder(folder, *at_site(4)) == first

    assert prepare_folder(folder, *at_site(4, federation_uid="another")) != first
    assert not folder.model.exists()
    assert RunFolder(tmp_path / f"group-{first}").model.exists()
    assert folder.learner_state("learners-0").exists()


def test_a_sites_group_that_has_ended_continues_if_its_parent_is_restored(tmp_path):
    folder = RunFolder(tmp_path / "group")
    first = prepare_folder(folder, *at_site(4))
    folder.model.touch()
    folder.summary.write_text('{"final": true}')
    assert prepare_folder(folder, *at_site(4, federation_uid="restored", earlier_uids=["u"])) != first
    assert folder.model.exists()
