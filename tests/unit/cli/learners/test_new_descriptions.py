"""`metisfl new --descriptions`: the project fits the sites' real tables and policies, which it has never seen."""

import shlex
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import yaml
from click.testing import CliRunner

from metisfl import __version__
from metisfl.federation.default_masks import for_new_study
from metisfl.host.extras import TABLES
from metisfl.sites.policy import PolicySpec
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec import FederationFile, SpecError
from metisfl.spec.gradient_steps import planned_steps
from metisfl_cli.main import main
from metisfl_cli.offer_making import OfferedCode
from metisfl_cli.trial.sites import verdict
from metisfl_driver.submission.objects import zipped
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import read_rows
from metisfl_site.offers.description import read_descriptions
from metisfl_site.offers.first_policy import POLICY
from metisfl_site.offers.format.statement import statement_of
from metisfl_site.offers.table_jobs.site_columns import described

pytestmark = pytest.mark.extended

ROWS = np.arange(120)
FIRST_POLICY = yaml.safe_load(POLICY)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("sites").mkdir()


def cycle(*values):
    return np.array(values, object)[ROWS % len(values)]


def few(rare, common):
    """Too few rows have the value `rare` for a description to list it."""
    return np.where(ROWS < 3, rare, common)


def table(**columns):
    usual = {"age": 20.5 + ROWS % 47, "sex": cycle("f", "m"), "ill": cycle("no", "no", "yes")}
    return pd.DataFrame({name: values for name, values in (usual | columns).items() if values is not None})


def describe(name, frame, datasets=("visits",), **policy):
    frame.to_csv(f"{name}.csv", index=False)
    policy = FIRST_POLICY | policy
    found = described({"data": f"{name}.csv"}, PolicySpec.model_validate(policy))
    spec = {
        "written": "2027-01-01T00:00:00Z",
        "datasets": {each: {"table": found, "policy": policy, "ownParameters": ["data"]} for each in datasets},
        "packages": {"metisfl-operator": __version__},
        "modules": " ".join(["learner", *TABLES]),
    }
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SiteDescription", "metadata": {"name": name}}
    Path(f"sites/{name}.description.yaml").write_text(yaml.safe_dump(head | {"spec": spec}))


def consortium(*frames, **policy_of_last):
    for name, frame in zip("abcd", frames, strict=False):
        describe(name, frame, **policy_of_last if name == "abcd"[len(frames) - 1] else {})


def new(options="", *, exit_code=0, target="ill"):
    arguments = ["new", "study", "--descriptions", "sites", "--target", target, *shlex.split(options)]
    result = CliRunner().invoke(main, arguments, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def written():
    return FederationFile.read(Path("study/federation.yaml")).checked()


def declared():
    return {column.name: column.values for column in written().spec.table.columns}


def read_by_sites():
    """Return the values of each site's file as its learner reads them. No site's rules may refuse the study."""
    federation = for_new_study(written())
    spec, descriptions = federation.spec, read_descriptions(Path("sites"))
    assert spec.secure_aggregation is not None or spec.differential_privacy is not None
    tables = {}
    for group in spec.learner_groups:
        terms = StudyTerms.of(federation, "uid", group)
        code = OfferedCode(zipped({}), [], {})
        assert verdict(terms, code, descriptions[group.name], gradient_steps=bool(planned_steps(spec))).refusals == []
        options = FileOptions().overridden_by(terms.parameters)
        rows = read_rows(Path(f"{group.name}.csv"), spec.table.columns, options, lambda _: None).columns
        tables[group.name] = {
            column.name: [column.values[code] for code in rows[column.name]] if column.values else rows[column.name]
            for column in spec.table.columns
        }
    return tables


def test_the_project_has_the_sites_and_their_data_set_and_can_be_offered():
    consortium(table(), table(), table())
    said = new("--purpose 'Who: falls \"ill\"?' --subgroup SEX")
    assert "3 sites with 300 to 597 rows in the data set visits: a, b, c" in said
    assert said.endswith("next:\n  metisfl coordinator start study\n")
    for question in ("--exclude COLUMN", "--person COLUMN", "--time COLUMN", "`metisfl site show`"):
        assert question in said.partition("not checked, because that needs rows")[2]
    spec = written().spec
    assert [(group.name, group.external, group.size) for group in spec.learner_groups] == [(n, True, 1) for n in "abc"]
    assert (spec.learner.dataset, spec.learner.parameters, spec.table.subgroups) == ("visits", {}, ["sex"])
    assert spec.evaluation.local_baseline
    assert statement_of(written()).purpose == 'Who: falls "ill"?'
    assert read_by_sites()["c"]["ill"] == list(cycle("no", "no", "yes"))


def test_values_that_no_description_lists_are_read_and_a_rare_yes_is_kept():
    ward = few("burns", cycle("north", "south"))
    rare = table(smoker=few("yes", "no"), ward=ward, asthma=few("yes", "no"))
    consortium(rare, rare, table(smoker=cycle("no", "yes"), ward=cycle("east", "north"), asthma=few("yes", "no")))
    new()
    assert declared()["smoker"] == ["no", "yes"]
    assert declared()["ward"] == ["east", "north", "south", "(other)"]
    of_site = read_by_sites()["a"]
    assert of_site["ward"] == [value.replace("burns", "(other)") for value in ward]
    assert of_site["asthma"] == list(few("(other)", "no"))


def test_what_the_sites_do_not_share_is_left_out_and_named():
    shared = {"zip": 10_000 + ROWS % 7, "seen": [f"2020-01-{1 + row % 28:02}" for row in ROWS]}
    consortium(
        table(**shared, weight=ROWS / 7, stage=cycle("I", "II"), centre="a", falls=cycle(0, 1)),
        table(**shared, weight=ROWS / 7, stage=cycle("I", "II"), centre="b", falls=cycle(0, 1, 4)),
        table(**shared, stage=cycle(1, 2), centre="c", falls=cycle(0, 1, 2)),
    )
    said = new()
    assert list(declared()) == ["age", "sex", "ill", "falls"]
    for note in (
        "'weight' is left out, because it is not described by c",
        "'stage' is left out, because it has words at a, b, and numbers at c",
        "'centre' is left out, because each site has its own value",
        "'zip' is left out, because it has codes",
        "'seen' is left out, because it has identifiers, dates or free text",
        "'falls' is 0 or 1 at a, but not elsewhere",
    ):
        assert note in said
    assert list(read_by_sites()["b"]["falls"]) == list(cycle(0, 1, 4))


def test_a_column_that_one_of_four_sites_leaves_empty_stays():
    full = table(lactate=ROWS / 9, ward=cycle("north", "south"))
    consortium(full, full, full, table(lactate=np.nan, ward=np.nan))
    assert "'ward' has words, but is mostly empty at d" in new()
    assert (declared()["lactate"], declared()["ward"]) == (None, ["north", "south", "(other)"])


def filled(count):
    return np.where(count > ROWS, ROWS % 7, np.nan)


def test_a_description_does_not_tell_a_few_values_from_many():
    def description(count, **policy):
        describe("a", table(lactate=filled(count)), **policy)
        return Path("sites/a.description.yaml").read_text()

    assert len({description(count) for count in (0, 1, 2, 10, 21, 22, 59)}) == 1
    assert description(60) == description(120) != description(59)
    for policy in ({"sendStatistics": False}, {"differentialPrivacy": {"maxEpsilon": "4"}}):
        assert description(3, **policy) == description(120, **policy)


def test_only_mostly_empty_numbers_are_optional_so_that_a_lack_of_statistics_stops_no_run():
    usual = table(lactate=filled(120), crp=filled(50), falls=cycle(0, 1))
    consortium(usual, usual, table(lactate=filled(5), crp=filled(50), falls=cycle(3, np.nan, np.nan)))
    assert "'crp' is mostly empty at a, b, c, so it is optional" in new()
    assert [column.name for column in written().spec.table.columns if column.optional] == ["lactate", "crp", "falls"]
    assert np.nanmax(read_by_sites()["c"]["falls"]) == 3


@pytest.mark.parametrize("options", ["", "--classes no,yes", "--classes 'No, Yes'"])
def test_spellings_of_yes_and_no_are_mapped(options):
    consortium(table(), table(ill=cycle(0, 0, 1)), table(ill=cycle("False", "False", "True")))
    new(options)
    for read in read_by_sites().values():
        assert [value.lower() for value in read["ill"]] == list(cycle("no", "no", "yes"))


def test_other_headings_and_spellings_are_named_and_can_be_mapped():
    german = table(ill=cycle("nein", "nein", "ja"), sex=cycle("Frau", "Mann")).rename(columns={"age": "Alter"})
    consortium(table(), table(), german)
    said = new(exit_code=1)
    assert "TargetValuesDiffer: the target 'ill' has 'no', 'yes' at a, b, and 'ja', 'nein' at c" in said
    assert "c also has 'ja', 'nein' in 'ill'" in new("--classes no,yes", exit_code=2)
    mapped = "-p 'c:table.values.ill=ja->yes|nein->no'"
    assert "'sex' has 'f', 'm' at a, b, and 'Frau', 'Mann' at c" in new(mapped)

    Path("study").rename("first")
    assert "Note" not in new(f"{mapped} -p c:table.heading.age=Alter -p 'c:table.values.sex=Frau->f|Mann->m'")
    assert {name: list(values) for name, values in read_by_sites()["c"].items()} == table().to_dict("list")


def test_a_rare_class_must_be_named():
    consortium(*[table(ill=few("dead, early", "alive"))] * 3)
    assert "show only 'alive' in 'ill'. Name all classes with --classes" in new(exit_code=2)
    assert not Path("study").exists()
    assert "the second class, 'dead, early'" in new("--classes 'alive,\"dead, early\"'")
    assert read_by_sites()["a"]["ill"].count("dead, early") == 3


def test_numbers_are_amounts_unless_their_values_are_named():
    consortium(*[table(grade=cycle(1, 2, 3), job=cycle(7, 8, 9))] * 3)
    assert "--classes" in new("--task classification", target="grade", exit_code=2)
    assert "list its values" in new("--category job", exit_code=2)
    assert "task: regression" in new(target="grade")
    Path("study").rename("first")
    new("--classes 1,2,3 --category job=7,8,9 --subgroup job --exclude job --exclude ill", target="grade")
    assert written().spec.derived_table.target_column.values == ["1", "2", "3"]
    assert [column.name for column in written().spec.table.columns if column.auxiliary] == ["job"]
    assert "ill" not in declared()
    assert read_by_sites()["b"]["job"] == list(cycle("7", "8", "9"))


@pytest.mark.parametrize(
    ("heading", "options", "policy", "person"),
    [
        ("patient_id", "", {}, "patient_id"),
        ("patient_id", "--no-person", {}, None),
        ("ward_id", "", {}, None),
        ("mother", "--person Mother", {}, "mother"),
        ("mother", "", {"table": {"person": "mother"}}, "mother"),
    ],
)
def test_persons_follow_from_the_option_a_policy_or_a_clear_heading(heading, options, policy, person):
    consortium(*[table(**{heading: [f"p{row // 2}" for row in ROWS]})] * 3, **policy)
    new(options)
    assert written().spec.table.person == person
    assert list(read_by_sites()["a"]) == ["age", "sex", "ill"]


def test_a_date_divides_the_rows():
    for name in "abc":
        describe(name, table(day=pd.date_range("2020-01-01", periods=len(ROWS))), table={"splitByTime": True})
    assert "--held-out-from" in new("--time day", exit_code=2)
    new("--time day --held-out-from 2020-04-01")
    time = written().spec.table.time
    assert (time.column, time.held_out_from) == ("day", "2020-04-01")
    assert len(set(read_by_sites()["a"]["day"])) == len(ROWS)


def test_the_project_keeps_to_the_strictest_policy():
    strict = {"minBatchSize": 50, "table": {"minCount": 20}, "secureAggregation": {"minContributors": 4}}
    consortium(*[table()] * 4, gradientSteps=False, **strict)
    assert "the policy of d lacks gradientSteps" in new()
    assert len(read_by_sites()) == 4


def test_two_sites_keep_their_masks_until_the_user_decides():
    consortium(table(), table())
    assert "warning: the study cannot start yet" in new()
    assert written().spec.privacy is None
    with pytest.raises(SpecError, match="masks need 3 external learners"):
        for_new_study(written())


def test_a_site_with_a_budget_gets_a_private_study_from_a_form():
    consortium(table(), table(), table(), differentialPrivacy={"maxEpsilon": "4"})
    assert "the smallest budget for both is 4" in new(exit_code=2)
    assert "Fill in" in new("--epsilon 2", exit_code=1)
    Path("study/public-facts.yaml").write_text("person: none\ncolumns: {age: 18 to 99, sex: [f, m], ill: [no, yes]}")
    new("--epsilon 2")
    assert written().spec.differential_privacy.epsilon == "2"
    assert read_by_sites()["c"]["sex"] == list(cycle("f", "m"))


def test_texts_can_be_inputs():
    notes = [f"the patient number {row} has said a few words" for row in ROWS]
    consortium(*[table(note=notes, patient=[f"p{row}" for row in ROWS])] * 3)
    new("--text note --purpose Texts")
    assert list(read_by_sites()["a"]["note"]) == notes
    assert statement_of(written()).purpose == "Texts"


def test_the_data_set_and_the_sites_can_be_chosen():
    for name in "abc":
        describe(name, table(), ["visits", "births"])
    describe("d", table(), ["deaths"])
    assert "c has births, visits; d has deaths" in new(exit_code=2)
    assert "the study is without d" in new("--dataset births")
    assert (written().spec.learner.dataset, list(read_by_sites())) == ("births", ["a", "b", "c"])

    files = [f"--descriptions=sites/{name}.description.yaml" for name in "ca"]
    result = CliRunner().invoke(main, ["new", "two", *files, "--target=ill", "--dataset=visits"])
    assert "2 sites with 200 to 398 rows in the data set visits: a, c" in result.output


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--exclude agee", "--exclude: there is no column 'agee'; did you mean 'age'?"),
        ("--person weight", "--person: 'weight' is not described by b, c"),
        ("--subgroup age", "--subgroup: 'age' must be a category"),
        ("--exclude ill", "--exclude must name other columns"),
        ("--classes yes", "list two or more different values"),
        ("--task regression", "'ill' has words at a, b, c"),
        ("--data a.csv", "cannot be combined with --data"),
        ("-p z:table.decimal=,", "'z' must name one of the sites a, b, c"),
        ("-p table.missing.agee=0", "no site describes a column 'agee'"),
    ],
)
def test_a_wrong_option_is_explained(options, message):
    consortium(table(weight=ROWS / 7), table(), table())
    assert message in new(options, exit_code=2)


def test_a_folder_without_descriptions_or_a_table_without_inputs_is_refused():
    assert "ask each site for the file of `metisfl site describe`" in new(exit_code=1)
    consortium(table(sex=None), table(age=None), table())
    assert "'sex' is left out, because it is not described by a" in new(exit_code=1)
    assert "--classes needs --descriptions" in CliRunner().invoke(main, ["new", "x", "--classes", "a,b"]).output
