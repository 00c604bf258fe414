"""What the files of a paper and `status --sites` make of a validation."""

import csv

from metisfl.api.documents import Estimate, EvaluationDocument, ResultDocument, ValidationDocument, ValidationRow
from metisfl.api.statistics import StatisticsDocument
from metisfl.metrics.intervals import Interval
from metisfl_driver.cluster.sites import site_results
from metisfl_driver.local.results.methods import _statistics
from metisfl_driver.local.results.metrics import validation_texts
from metisfl_reports.publication.fields import with_rounded_numbers
from metisfl_reports.publication.validation import published_validation
from metisfl_reports.result_files.validation import validation_files
from metisfl_reports.validation.left_out import pooled
from metisfl_reports.validation.view import gain_text
from tests.support.local_samples import learner, record

INTERVAL = Interval(0.804, 0.776, 0.828, 0.08)


def validation(*learners, classes=("a", "b")):
    sites = [ValidationRow.of(learner, 400, 100, {"auc": INTERVAL}) for learner in learners]
    counts = {"examples": 400 * len(sites), "site_count": len(sites), "min_count": 11}
    return ValidationDocument(source="Learners", has_persons=False, classes=list(classes), sites=sites, **counts)


def test_files_name_sites_and_keep_exactly_the_supported_digits():
    files = validation_files(published_validation(validation("ward-0-0", "south-0", "south-1")))
    lines = files["validation_sites.csv"].splitlines()[1:]
    assert lines == [f'"{site}",400,100,"auc",0.80,0.78,0.83,True' for site in ("ward-0", "south-0", "south-1")]
    assert all(text in files["validation_sites.svg"] for text in (">ward-0<", "0.80 (0.78 to 0.83)"))


def test_the_file_of_gains_has_their_verdicts():
    gains = {"auc": Interval(0.05, 0.02, 0.08, 0.01), "log_loss": Interval(0.1, 0.05, 0.15, 0.02)}
    rows = [ValidationRow.of("north-0", 400, None, gains | {"rmse": Interval(0, -1, 1, 0.5)})]
    files = validation_files(published_validation(validation("north-0").model_copy(update={"gains": rows})))
    verdicts = {row["metric"]: row["verdict"] for row in csv.DictReader(files["validation_gains.csv"].splitlines())}
    assert verdicts == {"auc": "better", "log_loss": "worse", "rmse": "cannot tell"}


def test_models_with_the_same_answers_are_not_compared():
    assert gain_text("auc", Estimate(value=0, lower=0, upper=0, error=0)) == "no difference"


def test_the_summary_has_the_calibration_of_each_class():
    overall = ValidationRow.of("all", 400, None, {"calibration_slope/0": INTERVAL, "observed_expected/2": INTERVAL})
    validations = [validation(classes="abc").model_copy(update={"overall": overall})]
    result = ResultDocument(version=3, sha256="", validations=validations)
    document = record(3).document.model_copy(update={"result": result})
    text = "0.80, 95 % CI 0.78 to 0.83"
    assert validation_texts(document) == [("calibration_slope of a", text), ("observed_expected of c", text)]


def test_an_auc_that_a_site_has_rounded_to_one_is_pooled():
    sites = [Estimate(value=1, lower=0.9, upper=1, error=1.5), Estimate(value=0.9, lower=0.8, upper=0.95, error=0.4)]
    assert 0.9 < pooled("auc", sites).mean.value < 1


def test_the_method_says_how_more_than_two_classes_are_averaged():
    assert "unweighted mean" in " ".join(_statistics([validation("north-0", classes="abc")]))


def site_lines(intervals, metrics, baseline, site=None, **fields):
    """The lines of `status --sites` for one site, as words."""
    sites = [ValidationRow.of("north-0", 127, None, intervals)]
    result = ResultDocument(
        version=3, sha256="", validations=[validation().model_copy(update={"sites": sites, **fields})]
    )
    north = learner("north-0").model_copy(update={"site": site})
    document = record(3).document.model_copy(update={"result": result, "learners": [north]})
    evaluation = EvaluationDocument(
        version=3, learner="north-0", examples=127, metrics=metrics, local_baseline=baseline
    )
    return [" ".join(line.split()) for line in site_results(document, [evaluation])]


def test_an_auc_whose_interval_a_site_withholds_for_a_rare_class_is_marked():
    lines = site_lines({"accuracy": INTERVAL}, {"auc": 0.8572}, {"auc": 0.8572})
    assert lines[2] == "north-0 127 ≈0.86 ≈0.86"
    assert "a site needs at least 11 held-out examples in each class" in lines[6]


def test_a_site_s_value_has_the_same_digits_wherever_it_stands():
    lines = site_lines({"auc": INTERVAL}, {"auc": 0.8041}, {"auc": 0.8041}, site="北")
    assert lines[2] == "north-0 (北) 127 0.80 (0.78 to 0.83) 0.80"
    assert lines[4:] == ["(lowest) 0.80 0.80", "(highest) 0.80 0.80"]


def test_a_publication_says_why_it_has_no_sites():
    document = validation().model_copy(update={"sites": [ValidationRow.of("north-0", 22, None, {})]})
    assert "a site needs at least 11 held-out examples" in published_validation(document).notes[-1]


def test_statistics_are_published_without_what_only_learners_get():
    statistics = StatisticsDocument(learners=3, rows=900, min_count=11, columns=[])
    for_learners = statistics.model_copy(update={"indicators": [0], "measured": {"age": (63.1, 10.6)}})
    assert with_rounded_numbers(for_learners) == statistics
