"""`metisfl new --epsilon` writes a project that depends on public facts alone, and whose updates hide a row."""

import re
import runpy
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import yaml
from click.testing import CliRunner

from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import FederationFile
from metisfl_cli.commands.price import price_lines
from metisfl_cli.main import main
from metisfl_cli.trial.learner import first_charge, initial_model, trained_on_one_batch
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.local import LocalTerms, local_context
from tests.unit.cli.learners.new_tables import names, new

FORM = Path("project/public-facts.yaml")
ANSWERS = {"id": "unused", "age": "18 to 100, often missing", "smoker": "no, yes", "y": "0 to 1000000"}

NOISE = 15.73978
"""With this multiplier for 100 steps, and 6.67782 for two sums, dp-accounting's RdpAccountant gives ε = 3.000."""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def rows(seed=0, count=300):
    random = np.random.default_rng(seed)
    age = random.integers(20, 90, count)
    smoker = random.choice(["no", "yes"], count)
    return pd.DataFrame({"id": range(count), "age": age, "smoker": smoker, "y": age + random.normal(100, 9, count)})


def fill_in(person="none", **answers):
    FORM.parent.mkdir(exist_ok=True)
    lines = "".join(f"  {name}: {answer}\n" for name, answer in (ANSWERS | answers).items())
    FORM.write_text(f"person: {person}\ncolumns:\n{lines}")


def written():
    return {file.name: file.read_text() for file in Path("project").iterdir()}


def test_the_form_asks_for_everything_at_once_and_no_file_depends_on_the_rows():
    others = rows(1).assign(id=np.arange(300) // 5, age=np.nan, smoker="Zanzibar", y=lambda frame: -frame.y)
    found = []
    for frame in (rows(), others):
        assert "--public" in new([frame, frame], "--epsilon", "3", exit_code=1)[0]
        form = written()
        assert yaml.safe_load(form[FORM.name]) == {"person": None, "columns": dict.fromkeys(ANSWERS)}
        told, _ = new([frame, frame], "--epsilon", "3", exit_code=1)
        assert [line.split(":")[0].strip() for line in told.splitlines()[1:]] == ["person", *ANSWERS]

        fill_in()
        told, spec = new([frame, frame], "--epsilon", "3")
        found.append((form, told, written()))
        Path("project").rename(f"project{len(found)}")
    assert found[0] == found[1]

    age, smoker, _ = spec.table.columns
    assert (age.min, age.max, age.missing_indicator, smoker.values) == ("18", "100", True, ["no", "yes"])
    privacy = spec.differential_privacy
    assert (privacy.epsilon, privacy.unit, privacy.metrics, spec.table.statistics) == (
        "3",
        "Example",
        "Private",
        "Private",
    )
    assert not any([spec.best, spec.termination.plateau, spec.training.gradient_steps, privacy.shared_noise])


@pytest.mark.parametrize(
    "answer",
    [
        *("18-100", "0,5 to 2,5", "18 to 100, sometimes missing", "100 to 18", "18-100, often missing"),
        *("18 to 100, missing", "18 to 100 years, can be missing", "18-100, NA", "18 to 100, often missing."),
    ],
)
def test_mistyped_bounds_are_no_category(answer):
    fill_in(age=answer)
    assert "age" in new([rows()], "--epsilon", "3", exit_code=1)[0]


@pytest.mark.parametrize("answer", ["0, 100", "[0, 100]", "(0,100)", "0, 100, often missing"])
def test_two_numbers_are_a_category_only_if_they_are_consecutive_or_an_option_says_so(answer):
    fill_in(age=answer, smoker="2, 1", y=answer)
    told, _ = new([rows()], "--epsilon", "3", exit_code=1)
    assert [line.strip() for line in told.splitlines()[1:]] == [
        "age: write 0 to 100 for bounds, or add --category age for two values",
        "y: write 0 to 100 for bounds, or add --task classification for two values",
    ]
    fill_in(age="36, 60", smoker="2, 1", y="-1, 1")
    _, spec = new([rows()], "--epsilon", "3", "--category", "age", "--task", "classification")
    assert [column.values for column in spec.table.columns] == [["36", "60"], ["2", "1"], ["-1", "1"]]


def test_a_second_answer_does_not_replace_the_first():
    fill_in()
    FORM.write_text(FORM.read_text() + '  "age": unused\n')
    told, _ = new([rows()], "--epsilon", "3", exit_code=1)
    assert re.search("line 7.*age.* is written twice", told)


def test_a_site_logs_once_that_it_has_clipped(caplog):
    fill_in(age="30 to 80")
    new([rows(), rows()], "--epsilon", "3")
    federation = FederationFile.read(Path("project/federation.yaml")).checked()
    terms = LocalTerms(federation, PartitionPlan.of(federation.spec)).of("a", 0)
    with caplog.at_level("INFO"):
        execution.prepare(
            "learner:MyLearner",
            runpy.run_path("project/learner.py")["MyLearner"],
            local_context(terms, {}),
            terms.transport,
        )
    assert caplog.text.count("values beyond min or max are clipped") == 1


def test_a_form_as_people_type_it():
    FORM.parent.mkdir()
    FORM.write_text(
        'person:none\ncolumns:\n  "id": unused, an identifier\n\t"age":18 to 100\n'
        '  "smoker": no, yes, often missing\n  "y": 0 to 300\n'
    )
    _, spec = new([rows()], "--epsilon", "3")
    age, smoker, _ = spec.table.columns
    assert (age.min, age.max, age.missing_indicator, smoker.values) == ("18", "100", None, ["no", "yes"])


def test_values_that_yaml_cannot_read_get_advice():
    fill_in(age=">50, <=50")
    assert "in brackets" in new([rows()], "--epsilon", "3", exit_code=1)[0]


def test_options_that_contradict_the_form_are_not_ignored():
    fill_in()
    told, _ = new([rows()], "--epsilon", "3", "--task", "classification", "--category", "age", exit_code=1)
    assert [line.split(":")[0].strip() for line in told.splitlines()[1:]] == ["age", "y"]


def test_bands_are_a_category_and_a_named_person_is_the_unit():
    fill_in(person="ID", age="18 to 49, 50 to 100", id="")
    _, spec = new([rows()], "--epsilon", "3")
    assert spec.table.columns[0].values == ["18 to 49", "50 to 100"]
    assert (spec.table.person, spec.differential_privacy.unit, names(spec)) == ("id", "Person", ["age", "smoker", "y"])


def test_public_rows_give_bounds_indicators_and_persons():
    frame = rows().rename(columns={"id": "patient_id"}).assign(patient_id=np.arange(300) // 3)
    frame["seen"] = pd.Timestamp("2015-03-01") + pd.to_timedelta(np.arange(300) * 9, unit="D")
    frame.loc[::10, "age"] = np.nan
    _, spec = new([frame], "--epsilon", "0.5", "--public", "--no-time")
    age, _, y, seen = spec.table.columns
    assert (age.min, age.max, age.missing_indicator, y.missing_indicator) == ("20", "89", True, None)
    assert float(y.min) <= frame.y.min() < frame.y.max() <= float(y.max)
    assert (float(seen.min), float(seen.max)) == (2015, 2023)
    assert (spec.differential_privacy.epsilon, spec.differential_privacy.unit) == ("0.5", "Person")


def test_adding_privacy_by_hand_gives_one_refusal():
    new([rows()])
    told = CliRunner().invoke(main, ["run", "project", "--set", "privacy.differentialPrivacy.epsilon=3"]).output
    assert told.count("privacy.differentialPrivacy") == 1
    assert "`metisfl new` again with --epsilon" in told
    assert "bounds for all numbers and the target" in told


def sums_without_and_with(planted, frame):
    """Return what a site releases in a round, as a sum in multiples of clipNorm, without a planted row and with it."""
    new([frame, frame], "--epsilon", "3")
    federation = FederationFile.read(Path("project/federation.yaml")).checked()
    spec = federation.spec
    terms = LocalTerms(federation, PartitionPlan.of(spec)).of("a", 0)
    learner_class = runpy.run_path("project/learner.py")["MyLearner"]

    sums, sizes, model = [], [], None
    for table in (frame, pd.concat([frame, pd.DataFrame(planted)])):
        table.to_csv("a.csv", index=False)
        learner = execution.prepare("learner:MyLearner", learner_class, local_context(terms, {}), terms.transport)
        terms = replace(terms, statistics=learner.context.tables.statistics)  # They are released before the round.
        model = initial_model(learner) if model is None else model
        paid = first_charge(federation, terms, learner)
        assert (paid.privacy.sampling_rate, paid.privacy.noise_multiplier) == (1, pytest.approx(NOISE, rel=1e-5))
        trained, report = trained_on_one_batch(learner, spec, model, paid)
        assert not report.metrics
        before, after = (
            np.concatenate([each.ravel() for each in learner.weights(m).values()]) for m in (model, trained)
        )
        sums.append((before - after) * report.examples / paid.privacy.clip_norm)
        sizes.append(report.examples)
    assert sizes[1] == sizes[0] + 1
    return sums


def test_the_noise_hides_a_planted_row_whose_gradient_is_thousands_of_times_the_limit():
    fill_in()
    without, with_it = sums_without_and_with([{"id": 1000, "age": 99, "smoker": "yes", "y": 1e6}], rows())
    # Of 263 values, the deviation is estimated within 4.4 %. Without noise it is 0.06, and without clipping over 1,000.
    assert np.std(with_it - without) / (2**0.5 * NOISE) == pytest.approx(1, abs=0.25)


@pytest.mark.parametrize("has_classes", [False, True])
def test_a_planted_person_with_many_rows_moves_the_sum_by_at_most_the_limit(has_classes, monkeypatch):
    noise = PrivateTraining.noise
    monkeypatch.setattr(PrivateTraining, "noise", lambda self, shape: 0 * noise(self, shape))
    frame = rows().assign(y=np.where(rows().y > 180, "ill", "well")) if has_classes else rows()
    fill_in(person="id", **({"y": "well, ill"} if has_classes else {}))
    planted = [{"id": 1000, "age": 100, "smoker": "yes", "y": "ill" if has_classes else 1e6}] * 30
    without, with_it = sums_without_and_with(planted, frame)
    assert 0.4 < np.linalg.norm(with_it - without) < 1.001


@pytest.mark.parametrize(
    ("aucs", "verdict"),
    [
        ((0.6, 0.78, 0.85, 0.9), "Too few rows for ε = 1, ε = 3:"),
        ((0.86, 0.88, 0.89, 0.9), "Each row is one run"),
        ((0.48, 0.5, 0.52, 0.51), "Even without privacy"),
    ],
)
def test_the_price_says_when_there_are_too_few_rows(aucs, verdict):
    metrics = {label: {"auc": auc} for label, auc in zip(("ε = 1", "ε = 3", "ε = 8", "no privacy"), aucs, strict=True)}
    assert price_lines(metrics, {"auc": 0.5})[-1].startswith(verdict)


def test_the_price_needs_public_rows():
    rows().to_csv("a.csv")
    result = CliRunner().invoke(main, ["price", "--data", "a.csv", "--target", "y"])
    assert (result.exit_code, "--public" in result.output) == (2, True)


def test_a_project_is_refused_until_its_corrected_form_is_applied():
    def validate():
        return CliRunner().invoke(main, ["validate", "project"])

    fill_in(smoker="No, Yes")
    new([rows()], "--epsilon", "3")
    FORM.write_text(f"# A remark is no edit.\n\n{FORM.read_text()}", newline="\r\n")
    assert validate().exit_code == 0

    fill_in(smoker="no, yes")
    assert (validate().exit_code, "public-facts.yaml was edited" in validate().output) == (1, True)
    with pytest.raises(DefinitionError, match="To apply the edit, remove this file, and repeat `metisfl new`"):
        Definition.read(Path("project"))
    assert "to write it again from public-facts.yaml, remove it" in new([rows()], "--epsilon", "3", exit_code=2)[0]

    Path("project/federation.yaml").unlink()
    _, spec = new([rows()], "--epsilon", "3")
    assert spec.table.columns[1].values == ["no", "yes"]
    assert validate().exit_code == 0


def test_a_corrected_form_does_not_replace_an_edited_file():
    fill_in()
    new([rows()], "--epsilon", "3")
    Path("project/learner.py").write_text("# my own")
    Path("project/federation.yaml").unlink()
    assert "already has a learner.py" in new([rows()], "--epsilon", "3", exit_code=2)[0]
    assert Path("project/learner.py").read_text() == "# my own"
