"""The settings of one training, as one value from the spec to the learner's code.

Three types carry them under the same field names: `pb.Training` in a task, `TrainingTask` for the learner's code, and
`RoundRequest` between an aggregator and its controller. Conversions go by name and list no fields. To add a setting,
declare it here, in those types and in `federation.terms.training_of`; tests/unit/test_training_settings.py names what
is missing.
"""

from dataclasses import dataclass, fields
from typing import Any, Self

from metisfl.proto.v1 import controller_pb2 as pb


@dataclass(frozen=True, kw_only=True)
class TrainingSettings:
    """The settings of one training task.

    The fields mean the same as those of `pb.Training`. Their defaults are protobuf's, and mean "not set".
    """

    epochs: int = 0
    steps: int = 0
    batch_size: int = 0
    learning_rate: float = 0.0
    proximal_mu: float = 0.0
    seed: int = 0

    @classmethod
    def of(cls, carrier: object) -> Self:
        """The settings in a `pb.Training`, `TrainingTask` or `RoundRequest`."""
        values = {field.name: getattr(carrier, field.name) for field in fields(cls)}
        return cls(**{name: value for name, value in values.items() if value is not None})

    def arguments(self, **replaced: object) -> dict[str, Any]:
        """Return the settings as keyword arguments for `pb.Training`, `TrainingTask` or `RoundRequest`.

        Values in `replaced` take precedence.
        """
        return vars(self) | replaced

    def message(self) -> pb.Training:
        epochs = 0 if self.steps else self.epochs
        return pb.Training(**self.arguments(epochs=epochs))
