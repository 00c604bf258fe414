"""What a site has gained: the run's result beside its local baseline, on its own held-out examples."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Self

from pydantic import Field, FiniteFloat

from metisfl.display.formatting import metric_order, printable
from metisfl.display.intervals import interval_text, verdict
from metisfl.host.files import regular_file
from metisfl.local_baseline import BaselineRound, Criterion, best_round
from metisfl.metrics.intervals import Interval
from metisfl.sites.outcome import COMPARISON_FILE
from metisfl.spec.fields import MetricName, SpecModel
from metisfl.text import number
from metisfl.wire.limits import MAX_COUNT, MAX_METRICS

_MAX_BYTES = 1 << 16
_MAX_REMARK = 2000
"""Several times the length of all caveats together. It only limits what a modified controller can store at a site."""

_FEW_EXAMPLES = 100
_Count = Annotated[int, Field(ge=0, le=MAX_COUNT)]
_Interval = tuple[FiniteFloat, FiniteFloat, FiniteFloat]
_Metrics = Annotated[dict[MetricName, FiniteFloat], Field(max_length=MAX_METRICS)]


class OwnEvaluation(SpecModel):
    """A site's own metrics of a version, and those that its local baseline had then."""

    version: _Count
    examples: _Count = 0
    rarest_class: _Count | None = None
    """How many of the examples are in the rarest class, if pooled metrics show that."""

    together: _Metrics = {}
    alone: _Metrics = {}


class Comparison(OwnEvaluation):
    """The content of COMPARISON_FILE. `version` is the result, and `alone` belongs to the baseline's own `round`."""

    round: _Count | None = None
    chosen_by: MetricName | None = None
    is_last_round: bool = False
    better_later: OwnEvaluation | None = None
    """The site's last evaluation, if that version is better than the result here. The run may lack its metrics."""

    gains: Annotated[dict[MetricName, _Interval], Field(max_length=MAX_METRICS)] | None = None
    """The result's metrics minus those of the baseline, each with the limits of its paired 95 % interval."""

    remark: Annotated[str, Field(max_length=_MAX_REMARK)] | None = None
    """The caveats of the result, as the controller has stated them."""

    @classmethod
    def of(cls, evaluations: Sequence[OwnEvaluation], result: int, criterion: Criterion) -> Self:
        """Compare the version `result` with the baseline. `evaluations` are in the order in which they were made."""
        own = next((each for each in reversed(evaluations) if each.version == result), OwnEvaluation(version=result))
        comparable = (each for each in evaluations if each.alone and each.examples == own.examples)
        rounds = [BaselineRound(each.version, each.alone) for each in comparable]
        if not rounds:
            return cls(version=result, examples=own.examples, rarest_class=own.rarest_class, together=own.together)
        best = best_round(rounds, criterion)
        last = evaluations[-1]
        is_last_better = (
            last.version > result
            and last.examples == own.examples
            and criterion.metric in last.together.keys() & own.together.keys()
            and criterion.cost(last.together) < criterion.cost(own.together)
        )
        return cls(
            version=result,
            examples=own.examples,
            rarest_class=own.rarest_class,
            together=own.together,
            alone=dict(best.metrics),
            round=best.number,
            chosen_by=criterion.metric,
            better_later=last if is_last_better else None,
            is_last_round=best.number == max(each.number for each in rounds),
        )

    @classmethod
    def read(cls, folder: Path) -> Self | None:
        """Return the comparison in a folder, or None if it has no valid one. A study's code can have written it."""
        try:
            with regular_file(folder / COMPARISON_FILE) as file:
                return cls.model_validate_json(file.read(_MAX_BYTES))
        except OSError, ValueError:
            return None

    def with_remark(self, remark: str) -> Self:
        return self.model_copy(update={"remark": remark[:_MAX_REMARK] or None})

    def with_gains(self, gains: Mapping[str, Interval]) -> Self:
        return self.model_copy(update={"gains": {name: gain[:3] for name, gain in gains.items()} or None})

    def lines(self) -> Iterator[str]:
        if self.remark:
            yield f"the result is version {self.version}: {printable(self.remark)}"
        if not self.together:
            yield f"this site has not evaluated the result, version {self.version}; `metisfl evaluate` can score it"
            return
        first, *others = sorted(self.together, key=metric_order)
        leading = self._values(first, f" (version {self.version})", f" (round {self.round})")
        yield f"on your {self.examples} held-out examples: {leading}"
        yield from (f"  {self._values(name)}" for name in others)
        if later := self.better_later:
            names = [name for name in later.together if name in (first, self.chosen_by)]
            values = ", ".join(f"{name} {number(later.together[name], 3)}" for name in names)
            yield f"the later version {later.version} has a better {self.chosen_by} here than the result: {values}"
        for name, (gain, lower, upper) in (self.gains or {}).items():
            yield f"{name} together minus alone: {interval_text(gain, lower, upper)}, {verdict(name, lower, upper)}"
        if not self.gains and (caveat := self._caveat()):
            yield caveat
        if not self.alone:
            return
        if self.chosen_by not in self.alone:
            yield f"the model trained alone has no {self.chosen_by} to choose a round by, so it is shown at its last"
        elif self.is_last_round:
            yield f"the model trained alone still improved its {self.chosen_by} at the end, so it could become better"
        if self.chosen_by in self.alone and (self.gains or not self.is_last_round):
            yield f"the model trained alone is shown at its best {self.chosen_by} here, which favours it slightly"

    def _caveat(self) -> str:
        if self.rarest_class == 0:
            return "one class has no example here, so these figures favour a model that never predicts it"
        if self.rarest_class is not None and self.rarest_class < _FEW_EXAMPLES:
            return f"the rarest class has only {self.rarest_class} of these examples, so differences can be chance"
        return "with so few examples, differences can be chance" if self.examples < _FEW_EXAMPLES else ""

    def _values(self, name: str, version: str = "", round: str = "") -> str:
        together = f"{name} {number(self.together[name], 3)} together{version}"
        return f"{together}, {number(self.alone[name], 3)} alone{round}" if name in self.alone else together
