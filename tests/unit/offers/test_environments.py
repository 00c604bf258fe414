"""Studies that name an environment, at a site whose learners are stand-ins. The environments are real."""

import json
import shutil
import sys
from pathlib import Path

import pytest
import yaml

from metisfl.spec import SpecError, parse_federation
from metisfl_driver.local.inputs.mock import mocked
from metisfl_site.offers import environments, review
from metisfl_site.offers.journal import Event
from metisfl_site.offers.studies import State
from tests.support.environments import build_environment, run_at_start
from tests.unit.offers.staged import SITE

pytestmark = pytest.mark.extended

REFUSAL = "refused by the site's policy, spec.environments: this site has no usable environment one"


def naming(environment):
    return {"entrypoint": "learner:Mean", "dataset": "values", "environment": environment}


@pytest.fixture
def stage(staged, tmp_path):
    return staged(environments={"one": {"python": str(build_environment(tmp_path / "env", tiny="1.0"))}})


def test_the_steward_sees_the_environment_and_approves_its_name(stage):
    (stage.project / "requirements.txt").write_text("tiny>=2\n")
    (stage.project / "learner.py").write_text("import json, tiny, nowhere\n")
    study = stage.receive("study", learner=naming("one"))
    shown = stage.command("show", "study")
    assert "  environment  one\n" in shown
    assert "Missing packages:\n  tiny>=2 (this site has 1.0)\n  module nowhere\n" in shown

    approved = study.offer
    for name in ("two", None):
        document = approved.model_dump()
        document["terms"]["environment"] = name
        other = type(approved).model_validate(document)
        assert other.digest != approved.digest
        assert not review.is_known(other, [approved])


def test_a_site_without_the_environment_says_so_and_starts_nothing(staged):
    stage = staged()
    study = stage.receive("study", learner=naming("one"))
    assert "this site has no environment one; it has: none" in stage.command("show", "study")
    assert "no environment one" in stage.command("approve", "study", study.offer.short_digest, status=1)
    assert not review.fits(stage.folder, stage.folder.settings(), study)
    stage.command("decline", "study")
    stage.settle()
    assert stage.heard == {study.id: f"Declined\n{REFUSAL}"}


def test_an_environment_that_breaks_is_refused_at_the_next_start_until_it_is_repaired(stage):
    study = stage.receive("study", learner=naming("one"))
    stage.folder.decide(study.key, "approve", study.offer.digest)
    stage.settle()
    assert str(stage.root / "env/bin/python") in stage.learning()[study.id].plan.command

    run_at_start(stage.root / "env", "import metisfl; metisfl.__version__ = '0.1.0'")
    stage.down.add(study.id)
    stage.restart()
    stage.settle()
    assert (stage.state(study), stage.learning(), stage.heard) == (State.REFUSED, {}, {})
    stage.down.clear()
    stage.restart()
    stage.settle()
    assert (stage.heard, stage.learners) == ({study.id: f"Refused\n{REFUSAL}"}, [])
    assert "its release 0.1.0 of MetisFL could not enforce the policy" in stage.command("list")
    assert [entry.kind for entry in stage.folder.entries()].count(Event.REFUSED) == 1

    run_at_start(stage.root / "env", "pass")
    stage.command("resume", "study")
    stage.settle()
    assert stage.state(study) is State.RUNNING

    stage.edit(SITE, lambda spec: spec.pop("environments"))
    stage.settle(6)
    assert (stage.state(study), stage.learners) == (State.REFUSED, [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("statement", "problem"),
    [
        (
            "from metisfl.sites.policy import PolicyFile; schema = PolicyFile.model_json_schema(); "
            "del schema['$defs']['TablePolicy']['properties']['reportUnits']; "
            "PolicyFile.model_json_schema = lambda schema=schema: schema",
            "does not know TablePolicy.reportUnits",
        ),
        ("sys.modules['grpc'] = None", "no learner can be started in it .*grpc"),
        ("import os; os._exit(0)", "it has not described its installation"),
    ],
    ids=["a field that no policy sets", "a missing package", "no answer"],
)
def test_the_environment_itself_is_asked(stage, statement, problem):
    run_at_start(stage.root / "env", statement)
    with pytest.raises(environments.UnusableEnvironmentError, match=problem):
        environments.installation(stage.folder, stage.folder.settings(), "one")


def test_an_environment_that_the_launcher_cannot_start_is_refused(stage):
    launcher = ["sh", "-c", 'test -d "$0" && echo it is not mounted >&2; exit 1', "{study}"]
    stage.edit(SITE, lambda spec: spec.update(launcher=launcher))
    study = stage.receive("study", learner=naming("one"))
    stage.folder.decide(study.key, "approve", study.offer.digest)
    stage.settle()
    assert "no learner can be started in it (it is not mounted)" in stage.folder.study(study.key).result.message


def test_the_service_reports_an_unusable_environment_before_a_study_needs_it(staged, caplog):
    staged(environments={"one": {"python": "nowhere/python"}}).service.attend()
    assert "spec.environments.one: no learner can be started in it" in caplog.text


def test_a_script_is_not_started_by_a_program_of_another_environment(stage):
    def launcher(*of_site, **own):
        stage.edit(SITE, lambda spec: spec.update(scriptLauncher=list(of_site)))
        stage.edit(SITE, lambda spec: spec["environments"]["one"].update(own))
        return environments.script_launcher(stage.folder, stage.folder.settings(), "one")

    programs = stage.root / "env" / "bin"
    assert launcher("python", "-u") == [str(programs / "python"), "-u"]
    assert launcher(str(Path(sys.executable).with_name("python3"))) == [str(programs / "python3")]
    with pytest.raises(environments.UnusableEnvironmentError, match="it lacks metisfl"):
        launcher("metisfl")
    assert launcher("metisfl", scriptLauncher=["mpirun", "python"]) == ["mpirun", "python"]


@pytest.mark.slow
def test_the_coordinator_finds_the_gaps_of_each_environment(stage):
    newer = build_environment(stage.root / "newer", tiny="2.0")
    more = {"two": {"python": str(newer)}, "gone": {"python": "nowhere/python"}}
    stage.edit(SITE, lambda spec: spec["environments"].update(more))
    assert "the environment gone is not described" in stage.command("describe")
    file = Path(shutil.copy(stage.root / SITE / f"{SITE}.description.yaml", stage.root / "cards"))
    assert str(stage.root) not in file.read_text()
    assert yaml.safe_load(file.read_text())["spec"]["packages"]["one/tiny"] == "1.0"
    (stage.project / "requirements.txt").write_text("tiny>=2\n")
    (stage.project / "learner.py").write_text("import tiny\n")

    def checked(environment, status):
        learner = {name: value for name, value in naming(environment).items() if value}
        (stage.project / "study.yaml").write_text(json.dumps(stage.federation("study", learner=learner)))
        return stage.metisfl("check", "study.yaml", "--sites", file.parent, status=status)

    assert "no conflict found" in checked("two", 0)
    assert "its environment one lacks tiny>=2 (this site has 1.0)" in checked("one", 1)
    assert "it has no environment gone; it has: one, two" in checked("gone", 1)
    assert "it lacks tiny>=2\n  it lacks module tiny\n" in checked(None, 1)


def test_only_a_federation_with_sites_can_name_an_environment(staged, tmp_path):
    table = {"columns": [{"name": "age"}, {"name": "los"}], "target": "los"}
    document = staged().federation("study", learner=naming("one"), table=table)
    assert mocked(parse_federation(document), tmp_path).spec.learner.environment is None
    document["spec"]["learnerGroups"] = [{"name": "pods"}]
    with pytest.raises(SpecError, match=r"learner\.environment requires an external learner group"):
        parse_federation(document)
