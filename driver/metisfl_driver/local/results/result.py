"""The result of `metisfl.run`."""

import html
import io
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from rich.console import Console
from rich.table import Table

from metisfl.api import WarningDocument
from metisfl.api.analyses import AnalysesDocument, AnalysisResult
from metisfl.text import number
from metisfl.wire.model_files import Model, chosen_model, read_model
from metisfl_driver.local.results.metrics import metrics_by_round
from metisfl_driver.local.results.record import RunRecord
from metisfl_reports.result_files.tables import tables_of


class MetricsTable(dict[str, NDArray[Any]]):
    """Columns by name, for environments without pandas. `table["accuracy"].max()` works with both."""

    def __repr__(self) -> str:
        console = Console(file=io.StringIO(), width=200, color_system=None, force_jupyter=False)
        table = Table(box=None, padding=(0, 2, 0, 0))
        for name in self:
            table.add_column(name, justify="right")
        for row in self._rows():
            table.add_row(*row)
        with console.capture() as text:
            console.print(table)
        return "\n".join(line.rstrip() for line in text.get().splitlines())

    def _repr_html_(self) -> str:
        head = "".join(f"<th>{html.escape(name)}</th>" for name in self)
        body = ""
        for row in self._rows():
            cells = "".join(f"<td>{cell}</td>" for cell in row)
            body += f"<tr>{cells}</tr>"
        return f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"

    def _rows(self) -> Iterator[list[str]]:
        for round_number, *metrics in zip(*self.values(), strict=True):
            yield [str(round_number), *map(_cell, metrics)]


def _cell(value: float) -> str:
    return "" if math.isnan(value) else number(value)


def metrics_table(record: RunRecord) -> MetricsTable:
    """One row for each round, with the metrics of the model that it created.

    Columns: `round`, metrics of held-out examples by name, metrics of training examples as `train_…`, and metrics of
    evaluators as `evaluators_…`. Missing values are nan. Without rounds, the metrics of the initial model are round 0.
    """
    metrics = metrics_by_round(record)
    rounds = sorted(entry.number for entry in record.rounds)
    if metrics and not rounds:
        rounds = [0]
    table = MetricsTable({"round": np.array(rounds, np.int64)})
    for name, by_round in metrics.items():
        table[name] = np.array([by_round.get(round_number, math.nan) for round_number in rounds])
    return table


def as_data_frame(table: Mapping[str, Any]) -> Any:
    """A pandas.DataFrame if pandas is installed, or else `table` itself."""
    try:
        import pandas
    except ImportError:
        return table
    return pandas.DataFrame(table)


def analysis_frames(results: AnalysesDocument) -> dict[str, Any]:
    """The tables of `metisfl results`, each as `as_data_frame` returns it."""
    return {name: as_data_frame(_by_column(rows)) for name, rows in tables_of(results.root).items()}


def _by_column(rows: Sequence[Mapping[str, Any]]) -> dict[str, list[Any]]:
    columns = {}
    for column in rows[0]:
        columns[column] = [row[column] for row in rows]
    return columns


def _only_model(file: Path) -> Model:
    return read_model(chosen_model(file.parent, file, None, "read_model(find_model(result.folder, NAME))"))


@dataclass(frozen=True)
class BestModel:
    """The version with the best value of the metric of `spec.evaluation.best`. If the sites have voted for a version
    without a masked total, `metric` is "votes"."""

    version: int
    metric: str
    value: float
    model_file: Path

    @cached_property
    def model(self) -> Model:
        """Names of tensors to arrays, as `RunResult.model`."""
        return _only_model(self.model_file)


@dataclass(frozen=True, repr=False)
class RunResult:
    """The result of a federation that has completed."""

    metrics: Any
    """A table with one row for each round. It is a pandas.DataFrame if pandas is installed, and a MetricsTable
    otherwise. Training metrics have the prefix `train_`, and the metrics of evaluators (learners that only evaluate)
    have the prefix `evaluators_`."""

    rounds: int
    seconds: float
    folder: Path
    """The run's folder, with logs and history."""

    model_file: Path
    """The run's result, in the safetensors format: the best version if the run keeps one, and else the final one."""

    report: Path
    """An HTML page with the rounds."""

    summary: str = field(repr=False)
    """What `metisfl run` prints at the end."""

    warnings: list[WarningDocument] = field(default_factory=list)
    """The warnings of the run. Each has the fields `reason`, `learner`, `message` and `rounds` (a number of rounds)."""

    best: BestModel | None = None
    """The model version with the best metric. It is None unless the federation sets `evaluation.best`,
    `termination.plateau` or `termination.targetMetric`."""

    analyses: Mapping[str, AnalysisResult] = field(default_factory=dict)
    """Maps the name of each analysis in `spec.analyses` to its result. A result has the fields of results.json in snake
    case."""

    final_model_file: Path | None = None
    """The final version, if the run keeps a best one."""

    @cached_property
    def tables(self) -> dict[str, Any]:
        """The results of the analyses, as the tables that `metisfl results` writes. Each key is the name of the file to
        which that command writes the table. Each table is a pandas.DataFrame if pandas is installed, and a dictionary
        of columns otherwise."""
        return analysis_frames(AnalysesDocument(dict(self.analyses)))

    @cached_property
    def model(self) -> Model:
        """The run's result, as a mapping from tensor names to arrays, in the model's order. If it has named models,
        this raises ValueError; choose one with `find_model`."""
        return _only_model(self.model_file)

    def __repr__(self) -> str:
        return self.summary
