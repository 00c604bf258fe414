"""Writes tables as sites have them, and reads them as a learner or the draft does."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import openpyxl
import pandas as pd
import yaml
from click.testing import CliRunner

from metisfl import logs
from metisfl.spec.table import TableSpec
from metisfl_cli.commands.table import table as table_command
from metisfl_learner.learner import LearnerContext, PartitionPlace
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.warnings.pending_warnings import PendingWarnings


def context_for(columns: Any, parameters: dict[str, str] | None = None, **fields: Any) -> LearnerContext:
    """`columns`: as in `spec.table`. A name alone is a number, whose bounds let missing values be filled."""
    wide = {"min": "-1000000", "max": "1000000"}
    columns = [{"name": each, **wide} if isinstance(each, str) else each for each in columns]
    declared = TableSpec.model_validate({"columns": columns, "scaling": "None", "statistics": "Disabled", **fields})
    tables = TableAccess(declared.model_dump_json(by_alias=True))
    return LearnerContext("a-0", "f", parameters or {}, PartitionPlace(0, 1), None, logs.logger("test"), tables=tables)


def read(
    source: Any, columns: Any, parameters: dict[str, str] | None = None, /, **options: Any
) -> dict[str, list[Any]]:
    """The columns, with None for missing values."""
    frame = context_for(columns, parameters).table(source, held_out=0, **options).frame
    return {name: [None if pd.isna(value) else value for value in frame[name]] for name in frame}


def accepting(context: LearnerContext, fault: str) -> LearnerContext:
    return replace(context, warnings=PendingWarnings(accept=frozenset([fault])))


def category(name: str, *values: str) -> dict[str, Any]:
    return {"name": name, "type": "Category", "values": list(values)}


def drafted(path: Path, *arguments: str) -> tuple[dict[str, Any], str]:
    """The values of each column, which are None for a number, and the notes or the error."""
    result = CliRunner().invoke(table_command, ["schema", str(path), *arguments], catch_exceptions=False)
    columns = [] if result.exit_code else yaml.safe_load(result.stdout)["table"]["columns"]
    return {column["name"]: column.get("values") for column in columns}, result.stderr


def text_file(folder: Path, text: str) -> Path:
    (folder / "site.csv").write_bytes(text.encode())
    return folder / "site.csv"


def workbook(folder: Path, **sheets: Any) -> Path:
    book = openpyxl.Workbook()
    for title, rows in sheets.items():
        sheet = book.create_sheet(title)
        for row in rows:
            sheet.append(row)
    book.save(folder / "site.xlsx")
    return folder / "site.xlsx"
