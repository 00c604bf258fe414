"""Statistics and ROC curves in a report."""

import numpy as np

from metisfl.api import RocCurve
from metisfl.spec.table import TableSpec
from metisfl_driver.local.results.report import write_report
from tests.support.local_samples import record
from tests.support.table_statistics import NUMBER, statistics

MARKUP = "<img src=x>"


def test_a_report_draws_histograms_categories_and_the_roc_curve(browser, tmp_path):
    numbers = statistics(NUMBER, np.random.default_rng(0).gamma(4, 10, 2000))
    table = TableSpec.model_validate({"columns": [{"name": "n", "type": "Category", "values": [MARKUP, "b", "c"]}]})
    categories = statistics(table, np.repeat(np.arange(3, dtype=np.int32), [1985, 10, 5]))
    rates = np.linspace(0, 1, 101) ** 0.25
    curve = RocCurve(version=4, source="Learners", auc=0.8, true_positive_rates=rates.tolist())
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
    assert browser.complaints() == []
