"""What an author learns before offering a study: from the sites' descriptions, and from invented rows."""

import random
import shutil
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest
import yaml

from metisfl.logs import logger
from metisfl.sites.policy import PolicySpec
from metisfl.spec import SpecError
from metisfl.spec.initial_model import InitialModelSpec
from metisfl.wire.layout import Layout
from metisfl.wire.model_files import published_metadata
from metisfl_controller.state.models import read_metadata
from metisfl_controller.state.store import StateError, Store
from metisfl_controller.transfers.given_model import GivenModelError, open_given_model
from metisfl_driver.local.inputs import mock
from metisfl_reader.errors import TableError
from metisfl_site.offers import description
from metisfl_site.offers.table_jobs.site_columns import described, size_of
from metisfl_site.offers.table_jobs.site_table import problems
from tests.unit.offers.samples import federation
from tests.unit.offers.staged import SITE

pytestmark = pytest.mark.extended

STAGE = {"name": "stage", "type": "Category", "values": ["I", "II"]}
ODDS = {"name": "odds", "type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age", "stage"]}
STUDY = {
    "learner": {"dataset": "values"},
    "table": {"columns": [{"name": "age"}, STAGE, {"name": "ill"}]},
    "analyses": [ODDS],
}


def write_table(file):
    """Ten rows have the ward `rare`, and the twelve of the ward `alone` belong to one person."""
    wards = ["rare"] * 10 + ["alone"] * 12 + ["north"] * 101
    rows = (
        f"p{n * (ward != 'alone')},{37.125 + n},{'I' * (1 + n % 2)},{n % 3 % 2},{ward},2020-01-{10 + n % 9}"
        for n, ward in enumerate(wards)
    )
    file.write_text("\n".join(["patient,age,stage,ill,ward,seen", *rows]))
    return {"data": str(file)}


def test_a_description_has_only_what_many_persons_share_and_the_policy_allows(tmp_path):
    parameters = write_table(tmp_path / "table.csv")

    def columns(**policy):
        found = described(parameters, PolicySpec.model_validate(policy))
        assert found["rows"] == {"atLeast": 100, "below": 200}
        return {each["name"]: each.get("values", each["type"]) for each in found["columns"]}

    known = {"patient": "Other", "age": "Number", "stage": ["I", "II"], "ill": ["0", "1"], "seen": "Other"}
    assert columns() == known | {"ward": ["north"]}
    assert columns(table={"person": "patient", "columns": ["Ward"]}) == {"patient": "Other", "ward": ["north"]}
    assert columns(table={"minCount": 13})["ward"] == ["north"]
    for policy in ({"sendStatistics": False}, {"differentialPrivacy": {"maxEpsilon": "1"}}):
        assert columns(**policy)["ward"] == "Category"
    assert [size_of(rows)["atLeast"] for rows in (3, 49, 99, 1999)] == [0, 0, 50, 1000]
    for text in ("Lovelace,36,f\n" + "Smith,50,m\n" * 20, "Lovelace,f,HIV\n" + "Smith,m,flu\nJones,f,flu\n" * 20):
        (tmp_path / "table.csv").write_text(text)
        with pytest.raises(TableError):
            described(parameters, PolicySpec())


@pytest.mark.parametrize(("heading", "persons"), [("Nachname", 25), ("patient", 14)])
def test_values_are_counted_by_any_column_that_may_identify_persons(heading, persons, tmp_path):
    rows = (f"Meier {n},{'flu' if n else 'Huntington'},{visit % 2}" for n in range(persons) for visit in range(12))
    (file := tmp_path / "visits.csv").write_text("\n".join([f"{heading},diagnosis,fever", *rows]))
    columns = described({"data": str(file)}, PolicySpec())["columns"]
    assert [each.get("values", []) for each in columns] == [[], ["flu"], ["0", "1"]]


def test_an_author_reads_which_site_would_refuse_and_why(staged, monkeypatch):
    stage = staged()
    parameters = write_table(stage.root / "table.csv") | {"login": "hunter2"}
    policy = {"analyses": ["Glm"], "maxTrainings": 0, "plainUpdates": True}
    stage.edit(SITE, lambda spec: spec["datasets"]["values"].update(parameters=parameters, policy=policy))
    monkeypatch.setattr(
        description,
        "read_in_child",
        lambda _, ask, __: described(ask["parameters"], PolicySpec.model_validate_json(ask["policy"])),
    )
    stage.command("describe")
    card = Path(shutil.copy(stage.folder.root / f"{SITE}.description.yaml", stage.root / "cards")).read_text()
    assert not [secret for secret in ("hunter2", str(stage.root), "rare\n", "37.125") if secret in card]

    def check(status, **spec):
        (stage.project / "study.yaml").write_text(yaml.safe_dump(stage.federation("study", **spec)))
        return stage.metisfl("check", "study.yaml", "--sites", stage.root / "cards", status=status)

    numbers = {"table": {"columns": [{"name": "age"}, {"name": "ill"}]}, "analyses": [ODDS | {"terms": ["age"]}]}
    assert check(0, **STUDY | numbers).startswith("site-a: no conflict found\nDescriptions")
    assert check(0, **STUDY).startswith("site-a: no conflict found\nDescriptions")  # Its category has two values.
    three_stages = {"table": {"columns": [{"name": "age"}, STAGE | {"values": ["I", "II", "III"]}, {"name": "ill"}]}}
    assert check(0, **STUDY | three_stages).startswith("site-a: no conflict found, but it may still refuse\n")
    columns = [{"name": "years"}, STAGE | {"values": ["I", "III"]}, {"name": "ward"}]
    printed = check(1, **STUDY | {"table": {"columns": columns}, "analyses": [{"name": "all", "type": "Table"}]})
    for expected in (
        "policy analyses: Table",
        "no column 'years'",
        "not declared: 'II'",
        "'ward' is declared as numeric",
    ):
        assert expected in printed
    (stage.project / "learner.py").write_text(
        "import absent\ntry:\n    import optional\nexcept ImportError:\n    pass\n"
    )
    (stage.project / "requirements.txt").write_text("numpy<1\n")
    stage.names = [SITE, "site-b"]
    printed = check(1)
    for expected in (
        "maxTrainings: all 0 trainings have been used",
        "lacks module absent",
        "lacks numpy<1 (",
        "site-b: not known",
    ):
        assert expected in printed
    assert "optional" not in printed


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"termination": {"maxRounds": -1}}, "spec.termination.maxRounds"),
        ({"learnerGroups": [{"name": "local"}]}, "the federation has no external group"),
    ],
)
def test_a_study_that_cannot_be_compared_with_sites_is_refused(staged, spec, expected):
    stage = staged()
    document = stage.federation("study")
    document["spec"] |= spec
    (stage.project / "study.yaml").write_text(yaml.safe_dump(document))
    assert expected in stage.metisfl("check", "study.yaml", "--sites", stage.root / "cards", status=2)


BOUNDED = STUDY | {"table": {"columns": [{"name": "age", "max": "90"}, STAGE, {"name": "ill"}]}}


@pytest.mark.parametrize(
    ("policy", "spec", "status", "expected"),
    [
        ({"maxTrainings": 2}, {}, 1, "it allows 2, and the study has up to 3 rounds"),
        ({"maxEvaluations": 0}, {}, 1, "policy maxEvaluations: all 0 evaluations have been used"),
        ({"maxTrainings": 3}, {}, 0, "not certain: policy maxTrainings"),
        ({"sendInitialModel": False}, {}, 1, "no site sends one"),
        ({"analyses": ["Glm"], "rowSets": "Distinct"}, STUDY, 0, "not certain: policy rowSets"),
        ({"analyses": ["Glm"]}, BOUNDED, 0, "beyond min or max, which it may have in 'age'"),
    ],
)
def test_a_check_names_what_a_site_refuses_only_later(staged, monkeypatch, policy, spec, status, expected):
    stage = staged()
    parameters = write_table(stage.root / "table.csv")
    stage.edit(SITE, lambda site: site["datasets"]["values"].update(parameters=parameters, policy=policy))
    monkeypatch.setattr(description, "read_in_child", lambda *_: described(parameters, PolicySpec()))
    assert "set the policy's table.person" in stage.command("describe")
    (stage.project / "study.yaml").write_text(yaml.safe_dump(stage.federation("study", **spec)))
    shutil.copy(stage.folder.root / f"{SITE}.description.yaml", stage.root / "cards")
    assert expected in stage.metisfl("check", "study.yaml", "--sites", stage.root / "cards", status=status)


@pytest.mark.parametrize("seed", range(8))
def test_learners_accept_the_invented_rows_of_any_table(seed, tmp_path):
    chance, columns = random.Random(seed), [{"name": "age"}, STAGE, {"name": "ill"}]
    for number in range(6):
        low = chance.choice([-1000, -1, 0, 5, 10**6])
        bounds = [("min", str(low)), ("max", f"{low + chance.choice([0.001, 1, 300]):f}")]
        values = chance.sample(["a, b", 'say "x"', "NA", "01", "1.5", "größer", "<=50K", "no"], chance.randint(1, 8))
        kind = chance.choice(
            [dict(chance.sample(bounds, chance.randint(0, 2))), {"type": "Category", "values": values}]
        )
        columns.append({"name": f"column; {number}", **kind})
    table = {"columns": columns} | ({"person": "patient"} if seed % 2 else {})
    mocked = mock.mocked(federation(**STUDY | {"table": table}), tmp_path)
    mock.write_tables(mocked, tmp_path)
    assert problems(mocked.spec.table, mocked.spec.learner_groups[0].parameters, clips=False) == []
    assert set(mock.invented(mocked.spec, seed)["ill"]) == {0, 1}


def test_invented_rows_fit_the_expressions(tmp_path):
    dates = [{"name": name, "type": "Date"} for name in ("entered", "seen")]
    values = {"days": "seen - entered", "event": "recurred or died", "dose": "log(age - 20)", "third": "grade == 3"}
    real = federation(
        learner=STUDY["learner"],
        table={"columns": [*dates, *({"name": name} for name in ("age", "recurred", "died", "grade"))]},
        derived=[{"name": name, "value": value} for name, value in values.items()],
        analyses=[{"name": "cox", "type": "Cox", "time": "days", "event": "event", "terms": ["dose", "third"]}],
    )
    mock.write_tables(mocked := mock.mocked(real, tmp_path), tmp_path)
    spec, rows = mocked.spec, mock.invented(mocked.spec, 0)
    assert problems(spec.derived_table, spec.learner_groups[0].parameters, clips=False, analyses=spec.analyses) == []
    assert len(rows["age"]) >= 600
    assert all(entered < seen for entered, seen in zip(rows["entered"], rows["seen"], strict=True))
    assert rows["grade"].count(3) > 30


@pytest.mark.parametrize(
    ("fields", "detail"),
    [
        ({}, "row 2: log(age - 37.125) is not a finite number"),
        ({"where": "age > 500"}, "no row meets spec.where"),
        ({"where": "age > 50"}, None),
        ({"analyses": [{"name": "all", "type": "Table"}]}, "row 2: log(age - 37.125) is not a finite number"),
        ({"analyses": [{"name": "older", "type": "Table", "where": "age > 50"}]}, None),
    ],
)
def test_a_steward_learns_before_approval_that_an_expression_fails(tmp_path, fields, detail):
    learner = {} if "analyses" in fields else {"entrypoint": "a:B"}
    derived = [{"name": "it", "value": "log(age - 37.125)"}]
    spec = federation(learner=learner, table=STUDY["table"], derived=derived, **fields).spec
    found = problems(spec.derived_table, write_table(tmp_path / "table.csv"), clips=False, analyses=spec.analyses or ())
    assert [detail in each for _, each in found] == ([True] if detail else [])


def test_the_weights_of_a_mock_run_name_its_renamed_model(tmp_path):
    weighted = {"name": "table", "type": "Table", "weights": {"from": "odds"}}
    model, table = mock.mocked(federation(**STUDY | {"analyses": [ODDS, weighted]}), tmp_path).spec.analyses
    assert table.weights.from_ == model.name == "mock-odds"


def test_a_mock_run_reaches_no_site_and_no_place_for_real_results(tmp_path):
    real = federation(
        **STUDY, output={"url": "s3://real/results"}, privacy={"secureAggregation": {"minContributors": 3}}
    )
    mocked = mock.mocked(real, tmp_path)
    (group,) = mocked.spec.learner_groups
    assert (group.pods, group.parameters) == (3, {"data": str(tmp_path / "mock-data" / "a.csv")})
    assert (mocked.metadata.name, mocked.spec.analyses[0].name, mocked.spec.output) == ("mock-study", "mock-odds", None)
    assert mocked.spec.accept == ["RowsRepeated"]  # The three learners share the invented table.
    assert (mocked.is_mock, real.is_mock) == (True, False)
    with pytest.raises(SpecError, match="invents rows"):
        mock.mocked(federation(learner={"entrypoint": "a:B"}), tmp_path)


def test_a_mock_run_names_the_parameters_that_still_lead_to_real_files(tmp_path):
    (real := tmp_path / "labels.csv").touch()
    parameters = {"data": str(real), "labels": str(real), "rate": "0.1", "cache": str(tmp_path / "absent")}
    study = federation(**STUDY | {"learner": {"dataset": "values", "parameters": parameters}})
    assert mock.named_files(mock.mocked(study, tmp_path)) == ["labels"]


async def test_no_real_run_starts_from_a_checkpoint_of_a_mock_run(tmp_path):
    real = federation(learner={"entrypoint": "a:B"}, table=STUDY["table"])
    mocked, layout = mock.mocked(real, tmp_path), Layout.of(tensors := {"w": np.ones(3, np.float32)})
    with closing(Store(tmp_path, "uid", "mock-study", federation=mocked)) as store:
        file = store.path(store.commit_initial(layout, layout.pack(tensors)))
    assert "metisfl.dev/mock" in published_metadata(read_metadata(file))
    with pytest.raises(StateError, match="mock run"):
        Store(tmp_path, "other", "study", adopt=True, federation=real)
    Store(tmp_path, "uid", "mock-study", federation=mocked).close()
    spec = InitialModelSpec.model_validate({"from": "File", "file": str(file)})
    with pytest.raises(GivenModelError, match="mock run"):
        await open_given_model(spec, None, tmp_path, logger("test"), warn=print)
    (await open_given_model(spec, None, tmp_path, logger("test"), mock=True, warn=print))[0].close()
