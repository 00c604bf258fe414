"""Tables from the benchmark with learners that train, `python -m benchmarks.compare.training`."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.compare.training import records
from benchmarks.compare.training.cases import FEW, SYSTEMS, TIMED_TASKS, Case
from benchmarks.compare.training.records import Run
from benchmarks.report import words

_SINGLE_RUN = "†"


@dataclass(frozen=True)
class Training:
    """The runs that count. Any case or system may be missing."""

    runs: Sequence[Run]

    @classmethod
    def read(cls, folder: Path) -> Training:
        return cls(records.read(folder))

    def rounds(self) -> str:
        """The time of a round in each system, and Flower's time as a multiple of this project's."""
        rows = []
        for case in self._cases():
            times = self._cells(case, "round_seconds", words.seconds)
            rows.append([_label(case), *times, self._flower_over("run", case), self._flower_over("simulate", case)])
        return words.table(["Learners × model", *SYSTEMS.values(), "Flower / `run`", "Flower / `simulate`"], rows)

    def cpu(self) -> str:
        return self._of_few_learners("CPU time / plain loop's", "cpu_ratio", words.times)

    def start(self) -> str:
        return self._of_few_learners("End of the first round", "first_round_seconds", words.seconds)

    def repeats(self) -> str:
        """A sentence that says of how many runs the figures are medians."""
        counts = self._run_counts().values()
        repeated = [count for count in counts if count > 1]
        if not repeated:
            return "Each figure is from one run."

        fewest = min(repeated)
        most = max(repeated)
        runs = str(most) if fewest == most else f"{fewest} to {most}"
        exception = f", or from one run if it is marked with {_SINGLE_RUN}" if 1 in counts else ""
        return f"Each figure is the median of {runs} runs{exception}."

    def agreement(self) -> str:
        """A sentence that says whether the systems have ended with the same model."""
        differences = records.differences(self.runs)
        if not differences:
            return "The final models have not been compared yet."
        if not all(each.is_rounding for each in differences):
            return "**The systems ended with different models, so their times are not comparable.**"
        return "The systems end with the same model, except for rounding."

    def _cases(self) -> list[Case]:
        """The measured cases: first those with few learners, each in the order of the models."""
        models = list(TIMED_TASKS)
        cases = {run.case for run in self.runs}
        return sorted(cases, key=lambda case: (case.learners > FEW, models.index(case.model), case.learners))

    def _run_counts(self) -> Counter[tuple[Case, str]]:
        return Counter((run.case, run.system) for run in self.runs)

    def _marked(self, text: str, case: Case, *systems: str) -> str:
        """Mark a figure that depends on a single run of one of these systems, unless all figures do."""
        counts = self._run_counts()
        has_single_run = any(counts[case, system] == 1 for system in systems)
        return f"{text} {_SINGLE_RUN}" if has_single_run and max(counts.values()) > 1 else text

    def _median(self, case: Case, system: str, figure: str) -> float | None:
        values = [getattr(run, figure) for run in self.runs if run.case == case and run.system == system]
        return statistics.median(values) if values else None

    def _cells(self, case: Case, figure: str, spoken: Callable[[float], str]) -> list[str]:
        cells = []
        for system in SYSTEMS:
            median = self._median(case, system, figure)
            cells.append(words.MISSING if median is None else self._marked(spoken(median), case, system))
        return cells

    def _flower_over(self, system: str, case: Case) -> str:
        flower = self._median(case, "flower", "round_seconds")
        own = self._median(case, system, "round_seconds")
        if flower is None or own is None:
            return words.MISSING
        return self._marked(f"{flower / own:.2f} ×", case, "flower", system)

    def _of_few_learners(self, title: str, figure: str, spoken: Callable[[float], str]) -> str:
        cases = [case for case in self._cases() if case.learners <= FEW]
        rows = [[_label(case), *self._cells(case, figure, spoken)] for case in cases]
        return words.table([title, *SYSTEMS.values()], rows) if rows else words.NOT_MEASURED


def _label(case: Case) -> str:
    return f"{case.learners} × {case.model}"
