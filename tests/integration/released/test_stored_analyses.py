"""Stored analyses: results open, interrupted ones reach the right result, and a site's sums and row sets count."""

import csv
import json
import re
import shutil

import pytest
import yaml

from metisfl_driver.local.folder.run_folder import RunFolder
from tests.integration.released.archives import ARCHIVES, INTERRUPTED
from tests.integration.released.machine import Machine, write_document
from tests.integration.released.release import assert_contains, unpacked
from tests.integration.released.rotating import each_of
from tests.integration.released.trial import ANALYSES, JOIN, MAX_SUMS, POLICY, TRIAL, check_results, check_trees
from tests.integration.released.trial_in_process import run_trial
from tests.support.true_numbers import is_rounding
from tests.support.waiting import HANG_SECONDS

AGAINST_POLICY = 8


@pytest.fixture(params=ARCHIVES)
def analyses(request, tmp_path):
    folder = unpacked(ARCHIVES[request.param], tmp_path, "analyses")
    if request.param == "0.8.0":
        # That release began its regressions with details, to which the site must consent before they continue.
        for file in folder.glob("*/policy.yaml"):
            write_document(file, "SitePolicy", POLICY | {"regressionDetails": "Masked"})
    return folder


def loaded(file):
    return json.loads(file.read_text())


def sums(entries):
    return sum(entry["kind"] == "sums" for entry in entries)


def steps(entries):
    """The first question, which counts the rows, belongs to no analysis."""
    return [(entry.get("name"), entry.get("step")) for entry in entries if entry["kind"] == "analysis"]


def test_stored_results_are_shown_and_written_as_before(analyses):
    machine = Machine(analyses / "complete")
    before = loaded(machine.folder / "run" / "results.json")
    assert_contains(json.loads(machine.at_once("results", "run", "--json")), before)
    shown = machine.at_once("results", "run", "-o", "today")
    assert all(name in shown for name in before)
    files = sorted(machine.folder.glob("tables/*.csv"))
    assert len(files) >= len(before)
    for file in files:
        rows = (csv.DictReader(each.read_text().splitlines()) for each in (machine.folder / "today" / file.name, file))
        assert_contains(*map(list, rows), file.name)


@pytest.mark.parametrize(("study", "source"), [("complete", "run"), ("hazards", "archive.tar")])
def test_stored_results_can_be_rounded_for_publication(analyses, study, source):
    Machine(analyses / study).at_once("results", source, "--publication", "-o", "public")
    exact, public = loaded(analyses / "complete/run/results.json"), loaded(analyses / study / "public/results.json")
    for before, now in zip(exact["odds"]["terms"], public["odds"]["terms"], strict=True):
        assert is_rounding(now["estimate"], before["estimate"], digits=3)
    for before, now in zip(exact["curves"]["curves"], public["curves"]["curves"], strict=True):
        assert is_rounding(now["points"][0]["survival"], before["points"][0]["survival"], decimals=2)


def test_an_archive_has_the_results_that_were_known_when_it_was_made(analyses):
    before = loaded(analyses / "complete" / "run" / "results.json")
    now = json.loads(Machine(analyses / "hazards").at_once("results", "archive.tar", "--json"))
    assert list(now) == ["baseline", "odds", "curves"]
    assert_contains(now, {name: before[name] for name in now})


@pytest.mark.parametrize("analyses", each_of(ARCHIVES), indirect=True)
def test_the_commands_continue_an_interrupted_analysis(analyses, request):
    """The other stored states continue in this process."""
    machine = Machine(analyses / "odds")
    with machine.coordinating("federation.yaml", "run", "c", "--resume") as run:
        machine.metisfl(*JOIN)
        assert run.wait(HANG_SECONDS) == 0
    check_continued(
        machine.folder, loaded(machine.folder / "run/results.json"), loaded(machine.folder / "run/summary.json")
    )
    check_first_step(machine.folder, request)


@pytest.mark.parametrize("name", [name for name in INTERRUPTED if name != "odds"])
@pytest.mark.parametrize("analyses", each_of(ARCHIVES), indirect=True)
async def test_an_interrupted_analysis_continues_at_its_step_and_has_the_right_result(analyses, name, request):
    ending = await run_trial(analyses / name, resume=True)
    assert (ending.status, ending.federation["state"]) == (0, "Complete")
    check_continued(analyses / name, ending.results, ending.federation)
    check_first_step(analyses / name, request)


async def test_an_interrupted_analysis_continues_from_its_archive(analyses):
    folder = analyses / "risk"
    shutil.rmtree(folder / "run")
    ending = await run_trial(folder, archive=folder / "archive.tar")
    assert (ending.status, ending.federation["state"]) == (0, "Complete")
    check_continued(folder, ending.results, ending.federation)


def check_continued(folder, results, summary):
    assert "SettingsChanged" not in json.dumps(summary)
    assert RunFolder(folder / "run").changes.warnings() == []
    assert "DisclosureNotChecked" not in json.dumps(results[folder.name])
    check_results(results, folder)
    check_trees(results, loaded(folder.parent / "complete" / "run" / "results.json"))


def check_first_step(folder, request):
    """A built-in analysis of 0.3.0 was stored without the rules on disclosure, and begins again."""
    restarts = request.node.callspec.params["analyses"] == "0.3.0" and folder.name != "spread"
    before, now = loaded(folder / "entries.json"), Machine(folder).entries("c")
    assert_contains(now[: len(before)], before)
    assert steps(now[len(before) :])[0] == (folder.name, 1 if restarts else INTERRUPTED[folder.name])


def test_the_record_of_a_dataset_has_the_sums_that_were_asked_for(analyses):
    machine = Machine(analyses / "complete")
    before = loaded(machine.folder / "entries.json")
    assert_contains(machine.entries("c"), before)
    assert re.search(rf"queries +{len(steps(before))} of {MAX_SUMS} used", machine.at_once("ledger", "c", "--left"))


async def test_earlier_sums_count_towards_the_limit_of_the_policy(analyses):
    machine = Machine(analyses / "hazards")
    before = loaded(machine.folder / "entries.json")
    policy = yaml.safe_load((machine.folder / "policy.yaml").read_text())["spec"]
    write_document(machine.folder / "policy.yaml", "SitePolicy", policy | {"maxSums": len(steps(before)) + 1})
    assert (await run_trial(machine.folder, resume=True)).status == AGAINST_POLICY
    assert sums(machine.entries("c")) == sums(before) + 1


async def test_a_regression_that_0_8_0_has_begun_gets_no_further_details_without_consent(tmp_path):
    machine = Machine(unpacked(ARCHIVES["0.8.0"], tmp_path, "analyses/hazards"))
    before = loaded(machine.folder / "entries.json")
    assert (await run_trial(machine.folder, resume=True)).status == AGAINST_POLICY
    assert sums(machine.entries("c")) == sums(before)


@pytest.mark.parametrize("removed", [0, 2])
@pytest.mark.parametrize("version", ["0.4.0", "0.5.0", "0.6.0", "0.7.0"])
async def test_the_rows_of_a_new_study_are_compared_with_the_stored_row_sets(tmp_path, version, removed):
    folder = unpacked(ARCHIVES[version], tmp_path, "analyses/complete")
    heading, *rows = (folder / "c.csv").read_text().splitlines(keepends=True)
    (folder / "c.csv").write_text("".join([heading, *rows[removed:]]))
    shutil.rmtree(folder / "run")
    shutil.rmtree(folder / "c")
    write_document(folder / "federation.yaml", "Federation", TRIAL | {"analyses": ANALYSES[:1]}, "later")
    write_document(folder / "policy.yaml", "SitePolicy", POLICY | {"rowSets": "Distinct"})
    machine = Machine(folder)
    status = (await run_trial(folder)).status
    notices = [entry["message"] for entry in machine.entries("c") if entry["kind"] == "similarRows"]
    if removed:
        assert status == AGAINST_POLICY
        # If today's digests of rows were not the stored ones, the site would say that they "may differ by only".
        assert re.search(r"differ by 2 persons from those of the file of study trial", notices[0])
    else:
        assert (status, notices) == (0, [])
