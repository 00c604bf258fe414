"""Statistics and ROC curves in a report."""

import numpy as np
import yaml

from metisfl.api import RocCurve
from metisfl.spec.table import TableSpec
from metisfl_driver.local.results.record import upgraded
from metisfl_driver.local.results.report import write_report
from tests.support.local_samples import YAML, overfitted, record
from tests.support.table_statistics import NUMBER, statistics

MARKUP = "<img src=x>"


def test_a_report_draws_histograms_categories_and_the_roc_curve(browser, tmp_path):
    numbers = statistics(NUMBER, np.random.default_rng(0).gamma(4, 10, 2000))
    table = TableSpec.model_validate({"columns": [{"name": "n", "type": "Category", "values": [MARKUP, "b", "c"]}]})
    categories = statistics(table, np.repeat(np.arange(3, dtype=np.int32), [1985, 10, 5]))
    rates = np.linspace(0, 1, 101) ** 0.25
    thresholds = [{"threshold": 0.1, "recall": 0.7, "precision": 0.2, "specificity": 0.85}]
    curve = RocCurve(version=4, source="Learners", auc=0.8, true_positive_rates=rates.tolist(), thresholds=thresholds)
    made = record(4)
    changes = {
        "statistics": numbers.model_copy(update={"columns": [*numbers.columns, *categories.columns]}),
        "document": made.document.model_copy(update={"roc_curves": [curve]}),
    }
    write_report(made.model_copy(update=changes), tmp_path / "report.html")
    for width in (400, 1200):
        browser.show(tmp_path / "report.html", width)
        assert browser.run("return document.documentElement.scrollWidth") <= width
    areas = browser.run(
        "return [...document.querySelectorAll('#statistics rect')].map(r => r.getBBox().width * r.getBBox().height)"
    )
    counts = [each.count for each in numbers.columns[0].histogram]
    np.testing.assert_allclose(np.divide(areas, sum(areas)), np.divide(counts, 2000), atol=1e-3)
    assert browser.text("#statistics .categories").split("\n") == [MARKUP, "1985", "b or c", "15"]
    assert browser.text("#roc figcaption").startswith("AUC 0.8000: version 4")
    assert browser.text("#thresholds tbody").split() == ["0.10", "0.70", "0.20", "0.85"]
    assert browser.complaints() == []


def test_a_report_says_what_is_predicted_and_folds_long_lists(browser, tmp_path):
    values = [f"ward {number}" for number in range(30)]
    wards = {"name": "n", "type": "Category", "values": values}
    target = {"name": "y", "label": "relapse", "type": "Category", "values": ["0", "1"], "valueLabels": {"1": MARKUP}}
    table = {"columns": [wards, *({"name": f"x{number}"} for number in range(20)), target], "target": "y"}
    made = record(2)
    federation = yaml.safe_load(made.federation_yaml)
    federation["spec"]["table"] = table
    # The last ten wards are so small that they are merged.
    rows = np.repeat(np.arange(30, dtype=np.int32), [*range(100, 120), *[2] * 10])
    counted = statistics(TableSpec.model_validate({"columns": [wards]}), rows)
    changes = {"federation_yaml": yaml.safe_dump(federation), "statistics": counted}
    write_report(made.model_copy(update=changes), tmp_path / "report.html")
    browser.show(tmp_path / "report.html", 400)

    assert browser.text("#about").splitlines()[:4] == [
        "Predicts",
        f"relapse, as one of 2 classes: 0, {MARKUP}",
        "Positive class",
        MARKUP,
    ]
    assert "21 columns" in browser.text("#about")
    assert "x19" not in browser.text("#about")
    assert browser.text("#statistics .categories").splitlines()[::2] == values[12:20]
    assert browser.text("#audience") == ""
    assert "These exact statistics" in browser.text("#statistics")

    browser.run("document.querySelectorAll('details').forEach(details => details.open = true)")
    assert "x19" in browser.text("#about")
    assert all(value in browser.text("#statistics") for value in values)
    assert browser.run("return document.documentElement.scrollWidth") <= 400
    assert browser.complaints() == []


def test_a_report_names_an_untrained_result_and_the_period_of_a_table_with_dates(browser, tmp_path):
    made = overfitted()
    table = "  table: {columns: [{name: day, type: Date, parts: [Weekday]}, {name: cars}], target: cars}\n"
    result = upgraded(made).document.result.model_copy(update={"untrained": True})
    changes = {"federation_yaml": YAML + table, "document": made.document.model_copy(update={"result": result})}
    write_report(upgraded(made.model_copy(update=changes)), tmp_path / "report.html")
    browser.show(tmp_path / "report.html")
    assert "which is untrained" in browser.text("#about")
    assert "no round has improved on these initial weights" in browser.text("#about")
    assert "from the same period as the training rows" in browser.text("#about")
