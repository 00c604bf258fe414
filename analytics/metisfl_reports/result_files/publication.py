"""The content of the folder `publication`: rounded results as JSON, as CSV files, and as one page."""

from metisfl.api.statistics import StatisticsDocument
from metisfl.tables.csv_writing import csv_text
from metisfl_analyses.presenting import Rows
from metisfl_reports.page import publication_page
from metisfl_reports.publication import Publication
from metisfl_reports.result_files.tables import files_of, marked_as_rounded
from metisfl_reports.result_files.validation import validation_files

PAGE = "index.html"


def publication_files(publication: Publication) -> dict[str, str]:
    """The text of each file by its name. Raises as `files_of` does."""
    texts = {PAGE: publication_page(publication), "results.json": publication.analyses.to_json(indent=2)}
    if publication.statistics is not None:
        texts["statistics.json"] = publication.statistics.model_dump_json(by_alias=True, indent=2)
        is_rounded = publication.statistics.min_count > 1
        for name, rows in _statistics_tables(publication.statistics).items():
            if rows:
                texts[name] = csv_text(marked_as_rounded(rows) if is_rounded else rows)
    for validation in publication.validations:
        texts |= validation_files(validation)
    if publication.methods:
        texts["methods.txt"] = publication.methods
    return texts | files_of(publication.analyses.root)


def _statistics_tables(statistics: StatisticsDocument) -> dict[str, Rows]:
    """Return the tables of the columns, their categories and their histograms, by file name."""
    columns: Rows = []
    categories: Rows = []
    bins: Rows = []
    percents = sorted({percent for column in statistics.columns for percent in column.quantiles}, key=float)
    for column in statistics.columns:
        fields = column.model_dump(by_alias=True, exclude={"quantiles", "categories", "histogram"})
        columns.append(fields | {f"quantile{percent}": column.quantiles.get(percent) for percent in percents})
        categories += [{"column": column.name, **count.model_dump(by_alias=True)} for count in column.categories]
        bins += [{"column": column.name, **bin_.model_dump(by_alias=True)} for bin_ in column.histogram]
    if statistics.count_error is not None:  # A CSV file has no caption, and a noisy number looks exact.
        noise = statistics.model_dump(by_alias=True, include={"count_error", "epsilon", "delta"})
        for row in (*columns, *categories):
            row.update(noisy=True, **noise)
    return {"statistics.csv": columns, "statistics_categories.csv": categories, "statistics_histograms.csv": bins}
