"""FedAvg with `training.gradientSteps`: in a round with a step, the mean update is a gradient for the optimiser."""

from collections.abc import Callable, Mapping, Sequence

from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.optimizers.soap import Soap
from metisfl_controller.aggregation.rule import RuleContext, Staged
from metisfl_controller.aggregation.rules.mean import MeanOptions, WeightedMean


class SteppedMean(WeightedMean):
    """`step_rate` returns the learning rate of the round that is being finished, or None if its training was local."""

    def __init__(self, context: RuleContext, step_rate: Callable[[], float | None]) -> None:
        super().__init__(context.encoding, MeanOptions.of(context))
        self.needs_base = True
        self._step_rate = step_rate
        self._soap = Soap(context.encoding.layout, context.allocate)

    def finish(self, base: Buffer | None = None, last: Sequence[Staged] = ()) -> Buffer:
        model = super().finish(base, last)
        if (rate := self._step_rate()) is not None:
            assert base is not None
            self._soap.step(base, model, rate)
        return model

    def state(self) -> Mapping[str, Buffer]:
        return self._soap.state()

    def restore(self, state: Mapping[str, Buffer]) -> None:
        self._soap.restore(state)
