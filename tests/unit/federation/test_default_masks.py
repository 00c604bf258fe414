"""A study with external sites is masked unless its spec says otherwise."""

import json

import pytest
import yaml
from click.testing import CliRunner

from metisfl.federation.default_masks import as_running, default_contributors, for_existing_study, for_new_study
from metisfl.federation.fixed_fields import check_resumed, fixed_values
from metisfl.federation.inheritance import inherited_settings
from metisfl.federation.terms import common_terms
from metisfl.spec import SpecError, parse_federation
from metisfl.spec.checks import immutable_changes
from metisfl_cli.main import main
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError

NO_MASKS = {"secureAggregation": {"type": "None"}}
TABLE = {"columns": [{"name": "age"}]}
ANALYSES = {"table": TABLE, "analyses": [{"name": "ages", "type": "Table", "columns": ["age"]}]}


def document(sites, own=0, site_role="Learner", **spec):
    groups = [{"name": f"site{i}", "external": True, "maxLearners": 1, "role": site_role} for i in range(sites)]
    if own:
        groups.append({"name": "own", "replicas": own})
    if "analyses" not in spec:
        spec["learner"] = {"entrypoint": "learner:MyLearner"}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "study"}}
    return {**head, "spec": {"learnerGroups": groups, **spec}}


def study(*arguments, **spec):
    return parse_federation(document(*arguments, **spec))


@pytest.mark.parametrize("spec", [{}, ANALYSES, {"table": {**TABLE, "statistics": "Only"}}])
@pytest.mark.parametrize(("sites", "own", "contributors"), [(3, 0, 3), (7, 0, 3), (3, 2, 5)])
def test_each_sum_has_three_sites_besides_all_of_the_coordinators_learners(sites, own, contributors, spec):
    terms = common_terms(for_new_study(study(sites, own, **spec)).spec)

    assert terms.secure_aggregation.min_contributors == contributors


@pytest.mark.parametrize(
    "federation",
    [
        study(0, 2),
        study(2, 1, "Evaluator"),
        study(2, privacy=NO_MASKS, aggregation={"rule": "Median"}, selection={"minLearners": 2}),
        study(1, 2, privacy={"secureAggregation": {"type": "Masks"}}),
        study(3, privacy={"secureAggregation": {"type": "Ckks"}}),
        study(2, topology={"type": "Swarm"}),
        study(2, privacy={"differentialPrivacy": {"epsilon": "3"}}),
    ],
)
def test_other_federations_stay_as_they_are(federation):
    assert for_new_study(federation) == federation


@pytest.mark.parametrize(
    ("unprotected", "why"),
    [
        (document(2), "need 3 external learners"),
        (document(2, 5), "learnerGroups have 2"),
        (document(2, **ANALYSES), "need 3 external learners"),
        (document(3, aggregation={"rule": "Median"}), "requires aggregation.rule FedAvg"),
        (document(3, protocol={"type": "Asynchronous"}), "requires protocol Synchronous"),
        (document(3, 3, selection={"type": "Random", "random": {"fraction": "0.5"}}), "minContributors learners"),
        (
            document(
                3,
                privacy={"differentialPrivacy": {"unit": "Learner", "epsilon": "3"}},
                selection={"type": "Poisson", "poisson": {"probability": "0.5"}},
                aggregation={"weighting": "Participants"},
            ),
            "the controller clips each update",
        ),
    ],
)
def test_a_study_that_cannot_be_masked_is_refused_until_it_has_the_line_that_the_message_gives(unprotected, why):
    with pytest.raises(SpecError, match=why) as refusal:
        for_new_study(parse_federation(unprotected))

    place, _, line = str(refusal.value).rpartition("add this line to ")[2].partition(": ")
    parent = unprotected["spec"]["privacy"] if place == "spec.privacy" else unprotected["spec"]
    parent.update(yaml.safe_load(line.strip("`")))
    assert not common_terms(for_new_study(parse_federation(unprotected)).spec).HasField("secure_aggregation")


def test_type_none_is_no_setting_for_peers_and_for_a_study_that_runs():
    unset, declined = study(2), study(2, privacy=NO_MASKS)

    assert common_terms(declined.spec) == common_terms(unset.spec)
    assert inherited_settings(declined.spec, at_site=True) == inherited_settings(unset.spec, at_site=True)
    assert immutable_changes(unset, declined) == []
    assert check_resumed(fixed_values(unset), declined, has_model=True) == []


def test_type_none_cannot_mask_metrics():
    with pytest.raises(SpecError, match=r"requires privacy\.secureAggregation\.type Masks"):
        study(3, privacy={"secureAggregation": {"type": "None", "metrics": "Masked"}})


def test_a_study_keeps_its_default_masks_when_groups_change():
    assert default_contributors(for_existing_study(study(4, 1), 5)) == 5
    assert default_contributors(for_existing_study(study(0, 3), 3)) == 3
    with pytest.raises(SpecError, match="at most 1 may train"):
        for_existing_study(study(3, 2), 4)


def test_commands_see_the_masks_that_the_operator_has_chosen():
    resource = document(3, 1)

    assert as_running(resource).spec.secure_aggregation is None
    resource["status"] = {"defaultMasks": {"minContributors": 4}}
    assert as_running(resource).spec.secure_aggregation.min_contributors == 4


def definition(folder, *arguments, **spec):
    (folder / "study.yaml").write_text(json.dumps(document(*arguments, **spec)))
    return Definition.read(folder / "study.yaml")


def test_a_run_stores_its_masks_and_no_way_to_resume_it_weakens_them(tmp_path):
    folder = RunFolder(tmp_path / "run")
    prepare_run(folder, definition(tmp_path, 3, 1).with_masks().federation, resume=False)

    for resumed in (definition(tmp_path, 4), Definition.stored_in(folder, tmp_path)):
        assert resumed.with_masks(folder).federation.spec.secure_aggregation.min_contributors == 4
    more_learners = Definition.stored_in(folder, tmp_path, ["learnerGroups.3.replicas=2"])
    for resumed in (definition(tmp_path, 3, 2), more_learners):
        with pytest.raises(DefinitionError, match="at most 1 may train"):
            resumed.with_masks(folder)
    with pytest.raises(RunFolderError, match="fixed fields have changed"):
        prepare_run(folder, definition(tmp_path, 3, 1, privacy=NO_MASKS).with_masks(folder).federation, resume=True)


@pytest.mark.parametrize("sites", [2, 3])
def test_a_run_that_began_without_masks_and_without_a_choice_continues_so(tmp_path, sites):
    folder = RunFolder(tmp_path / "run")
    earlier = definition(tmp_path, sites)
    prepare_run(folder, earlier.federation, resume=False)

    assert earlier.with_masks(folder) == earlier


def test_a_run_whose_file_no_longer_declines_masks_asks_for_them(tmp_path):
    folder = RunFolder(tmp_path / "run")
    prepare_run(folder, definition(tmp_path, 3, privacy=NO_MASKS).federation, resume=False)

    assert definition(tmp_path, 3).with_masks(folder).federation.spec.scheme.facts.masked


@pytest.mark.parametrize("command", [["validate"], ["run"], ["run", "--mock"], ["check"], ["check", "--sites", "."]])
def test_commands_refuse_two_sites_and_leave_nothing_behind(tmp_path, monkeypatch, command):
    monkeypatch.chdir(tmp_path)
    definition(tmp_path, 2, table=TABLE)

    result = CliRunner().invoke(main, [*command, "study.yaml"])

    assert result.exit_code != 0
    assert "`privacy: {secureAggregation: {type: None}}`" in result.output
    assert [path.name for path in tmp_path.iterdir()] == ["study.yaml"]
