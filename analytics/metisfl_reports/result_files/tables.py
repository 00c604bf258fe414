"""The results of analyses as plain tables with all digits: for data frames and for CSV files.

Columns have the names of the fields in results.json. A value that is null there is None here.
"""

import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from metisfl.api.analyses import (
    AnalysisResult,
    CustomResult,
    RegressionResult,
    TreesResult,
)
from metisfl.host.files import write_text
from metisfl.spec.reading.documents import yaml_text
from metisfl.tables.csv_writing import csv_text
from metisfl_analyses.presenting import Rows, fields_of
from metisfl_analyses.regression.validation import validating_entry
from metisfl_analyses.types import view_for

ROUNDED_MARK = "roundedForPublication"

_FILE_NAME = re.compile(r"[a-z0-9][-.a-z0-9]*")


def tables_of(results: Mapping[str, AnalysisResult]) -> dict[str, Rows]:
    """Return the tables that have rows, by name. An analysis's main table has its name, and the others `name_part`."""
    tables = {}
    for name, result in results.items():
        is_rounded = getattr(result, "for_publication", False)
        for part, rows in (
            *view_for(result).files(result),
            *_weighting_tables(result),
            ("summary", _summary(result)),
            ("excluded", _excluded(result)),
            ("problems", _problems(result)),
        ):
            if rows:
                tables[f"{name}_{part}" if part else name] = marked_as_rounded(rows) if is_rounded else rows
    return tables


def marked_as_rounded(rows: Rows) -> Rows:
    """Add a last column that marks the rows as rounded. A CSV file has no caption, and a rounded number looks exact."""
    return [{**row, ROUNDED_MARK: True} for row in rows]


def _weighting_tables(result: AnalysisResult) -> Iterator[tuple[str, Rows]]:
    if not isinstance(result, CustomResult) and result.weighting is not None:
        yield "weights", [fields_of(result.weighting, "balance")]
        yield "balance", list(map(fields_of, result.weighting.balance))


def _summary(result: AnalysisResult) -> Rows:
    """Return one row with a result's single values, such as its rows and sites. A custom result has no such row."""
    if isinstance(result, CustomResult):
        return []
    optional_parts = {"log_rank", "stratified_log_rank", "model", "weighting", "interaction", "performance"}
    fields = fields_of(result, *optional_parts, "team_counts", "small_cells", "lacks")
    return [{name: value for name, value in fields.items() if not isinstance(value, list | dict)}]


def _excluded(result: AnalysisResult) -> Rows:
    return [{"reason": exclusion.reason, "rows": exclusion.rows} for exclusion in result.excluded]


def _problems(result: AnalysisResult) -> Rows:
    return [{"reason": problem.reason.value, "message": problem.message} for problem in result.problems]


def write_files(results: Mapping[str, AnalysisResult], folder: Path) -> list[Path]:
    """Writes `files_of` the results, and returns their paths. Raises OSError and ValueError."""
    return write_texts(files_of(results), folder)


def files_of(results: Mapping[str, AnalysisResult]) -> dict[str, str]:
    """Return the text of each result file by its name: NAME.csv for each table, NAME.xgboost.json for boosted
    trees, and NAME.validation.yaml for a model with `performance`.

    Raises ValueError for a name that no spec allows, because results may come from anywhere, and their names become
    file names.
    """
    invalid_names = [name for name in results if not _FILE_NAME.fullmatch(name)]
    if invalid_names:
        raise ValueError(f"{invalid_names[0]!r:.80} is not the name of an analysis")
    files = {f"{name}.csv": csv_text(rows) for name, rows in tables_of(results).items()}
    for name, result in results.items():
        if isinstance(result, TreesResult) and result.model is not None:
            files[f"{name}.xgboost.json"] = json.dumps(result.model, ensure_ascii=False)
        if isinstance(result, RegressionResult) and (entry := validating_entry(name, result)):
            files[f"{name}.validation.yaml"] = yaml_text({"analyses": [entry]})
    return files


def write_texts(files: Mapping[str, str], folder: Path) -> list[Path]:
    """Writes each text under its name, and returns the paths. Raises OSError."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        write_text(folder / name, text)
    return [folder / name for name in files]
