"""Tables from the benchmark with learners that train, `python -m benchmarks.compare.training`."""

import statistics
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.compare.training import records
from benchmarks.compare.training.cases import TIMED_TASKS, Case
from benchmarks.compare.training.records import Run
from benchmarks.report import words
from benchmarks.suite.plan import MANY_CLIENTS
from benchmarks.suite.records import figures_of

_SINGLE_RUN = "†"

_NOISE = 1.1
"""Two systems count as equally fast unless each run of one needs this many times as long as each run of the other."""

Systems = Mapping[str, str]
"""The systems of one table with their titles, beginning with this project's."""


@dataclass(frozen=True)
class Training:
    """The runs that count, which are all from one machine. Any case or system may be missing."""

    runs: Sequence[Run]

    @classmethod
    def read(cls, folder: Path) -> Training:
        return cls(records.read(folder))

    def has(self, system: str) -> bool:
        return any(run.system == system for run in self.runs)

    def has_model(self, model: str) -> bool:
        return any(run.model == model for run in self.runs)

    def rounds(self, systems: Systems) -> str:
        """The time of a round in each system that was measured, and as a multiple of this project's time."""
        own = next(iter(systems))
        measured = [system for system in systems if self.has(system)]
        if not measured:
            return words.NOT_MEASURED
        rows = [[label(case), *(self._cell(case, each, own) for each in measured)] for case in self._cases(*measured)]
        return words.table(["Learners × model", *(systems[system] for system in measured)], rows)

    def start(self, systems: Systems) -> str:
        """A sentence that says when the first round ends in the smallest case. It is empty without results."""
        cases = self._cases(*systems)
        if not cases:
            return ""
        times = [
            f"{words.seconds(seconds)} in {title}"
            for system, title in systems.items()
            if (seconds := self.median(cases[0], system, "first_round_seconds"))
        ]
        return f"At {label(cases[0])}, the start and the first round take {words.listed(times)}."

    def simulate_against_pfl(self) -> str:
        """A sentence that says where each is faster; empty without results of both."""
        labels = defaultdict(list)
        for case in self._cases("simulate"):
            if other := self._values(case, "pfl"):
                labels[_standing(self._values(case, "simulate"), other)].append(label(case))
        if not labels:
            return ""
        clauses = [f"{standing} at {words.listed(cases)}" for standing, cases in labels.items()]
        return f"Compared with pfl-research, which only simulates, `metisfl simulate` is {words.listed(clauses)}."

    def repeats(self) -> str:
        """A sentence that says of how many runs the figures are medians."""
        counts = self.run_counts().values()
        repeated = [count for count in counts if count > 1]
        if not repeated:
            return words.runs([1])
        exception = f" A figure marked with {_SINGLE_RUN} is from one run." if 1 in counts else ""
        return words.runs(repeated) + exception

    def models_differ(self) -> bool:
        return not all(each.is_rounding for each in records.differences(self.runs))

    def agreement(self) -> str:
        """A sentence that says whether the systems have trained the same model."""
        if not records.differences(self.runs):
            return "The systems' models have not been compared yet."
        if self.models_differ():
            return "**The systems ended with different models, so their times are not comparable.**"
        return "The systems compute the same model, except for rounding."

    def run_counts(self) -> Counter[tuple[Case, str]]:
        return Counter((run.case, run.system) for run in self.runs)

    def median(self, case: Case, system: str, figure: str = "round_seconds") -> float | None:
        values = self._values(case, system, figure)
        return statistics.median(values) if values else None

    def _values(self, case: Case, system: str, figure: str = "round_seconds") -> list[float]:
        return [getattr(run, figure) for run in self.runs if run.case == case and run.system == system]

    def _cases(self, *systems: str) -> list[Case]:
        """The cases that any of these systems has run, by the number of learners and in the order of the models."""
        models = list(TIMED_TASKS)
        cases = {run.case for run in self.runs if run.system in systems}
        return sorted(cases, key=lambda case: (case.learners, models.index(case.model)))

    def _ratio(self, case: Case, system: str, own: str) -> float | None:
        seconds = self.median(case, system)
        own_seconds = self.median(case, own)
        return seconds / own_seconds if seconds and own_seconds else None

    def _cell(self, case: Case, system: str, own: str) -> str:
        seconds = self.median(case, system)
        if seconds is None:
            return words.MISSING
        text = words.seconds(seconds)
        ratio = self._ratio(case, system, own)
        if system != own and ratio is not None:
            text += f" ({words.times(ratio)})"
        counts = self.run_counts()
        if counts[case, system] == 1 and max(counts.values()) > 1:
            text += f" {_SINGLE_RUN}"
        return text


@dataclass(frozen=True)
class ManyClients:
    """The result of `python -m benchmarks.experiments.simulators`. Its times are the medians of the runs."""

    clients: int
    per_round: int
    runs: int
    seconds: float
    pfl_seconds: float

    @classmethod
    def read(cls, results: Path) -> ManyClients | None:
        """Return None without results of pfl-research."""
        result = figures_of(results, MANY_CLIENTS)
        times = result.get("round_seconds", {})
        if "pfl" not in times:
            return None
        own, other = statistics.median(times["metisfl"]), statistics.median(times["pfl"])
        return cls(result["clients"], result["per_round"], result["runs"], own, other)

    def sentences(self) -> str:
        other = words.seconds_and_factor(self.pfl_seconds, self.pfl_seconds / self.seconds)
        return (
            "With shorter tasks, a simulator's own work for each client counts more. "
            f"In `python -m benchmarks.experiments.simulators`, {self.per_round:,} of {self.clients:,} clients "
            f"train a perceptron of 200k parameters, without evaluation. A round takes {words.seconds(self.seconds)}, "
            f"and {other} in pfl-research. {words.runs([self.runs])}"
        )


def _standing(own: Sequence[float], other: Sequence[float]) -> str:
    """Describe this project, given the times of its runs and of another system's."""
    if min(other) > _NOISE * max(own):
        return "faster"
    return "slower" if min(own) > _NOISE * max(other) else "about as fast"


def label(case: Case) -> str:
    return f"{case.learners} × {case.model}"
