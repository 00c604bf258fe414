"""What the server of a Flower app sends to its clients."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, kw_only=True)
class RecordedMessages:
    """The `config` that a Flower server sends with its requests to train, or with those to evaluate."""

    configs: Mapping[int, Mapping[str, Any]] = field(default_factory=lambda: {1: {}})
    """The config of round 1, and of each round in which it changes."""

    round_keys: Sequence[str] = ()
    """The further keys, whose value is the number of the round."""

    def config_of(self, round: int) -> dict[str, Any]:
        """Return the config of a round. The initial model is evaluated in round 0, with the settings of round 1."""
        latest_change = max(number for number in self.configs if number <= max(round, 1))
        return {**self.configs[latest_change], **dict.fromkeys(self.round_keys, round)}


@dataclass(frozen=True, kw_only=True)
class RecordedServer:
    """What `metisfl new --from` has learnt by running the `ServerApp` of a Flower app.

    With it, the client gets exactly the keys that it got from Flower. Parameters and `spec.training` can change their
    values, and a parameter with a new name is added.
    """

    train: RecordedMessages
    evaluate: RecordedMessages | None
    """None if the clients do not evaluate."""

    app: str = ""
    """The `ServerApp` as "module:attribute", if it has an `evaluate_fn`. An evaluator runs the app up to its first
    message, and then evaluates with that function."""

    nodes: int = 2
    """The number of nodes that the `ServerApp` sees at an evaluator."""

    record_keys: Sequence[str] = ("arrays", "config", "num-examples")
    """The strategy's `arrayrecord_key`, `configrecord_key` and `weighted_by_key`."""

    differences: Sequence[str] = ()
    """The ways in which the project may train otherwise than the app. Runs must accept the fault AppDiffers."""

    schedule_end: int | None = None
    """If the config depends on the round, the last round that `train` covers. A longer run has that fault too."""

    skipped_evaluations: Sequence[int] = ()
    """The rounds after which the server asks for no evaluation. The client still evaluates these versions, but what it
    then stores in `context.state` is dropped."""

    has_own_aggregation: bool = False
    """Whether a rule runs the app's strategy, which then also gets the buffers of a model that a client provides."""

    @property
    def configs(self) -> list[dict[str, Any]]:
        """All configs that the server sends, once for each change."""
        return [each.config_of(round) for each in (self.train, self.evaluate) if each for round in each.configs]
