"""What earlier controllers and earlier federations have left in the state directory."""

from dataclasses import dataclass

from metisfl.federation.fixed_fields import FixedValues
from metisfl_controller.rounds.values.stage import Stage
from metisfl_controller.state.privacy import SharedCost, Spent
from metisfl_controller.state.store import Store


@dataclass(frozen=True, kw_only=True)
class FoundAtStart:
    """The findings of `Store` that a running controller needs. They never change, and `Store` describes each."""

    earlier_uids: tuple[str, ...]
    spent_before: Spent
    shared_cost: SharedCost
    stage: Stage
    changed_fields: tuple[str, ...]
    has_earlier_defaults: bool
    fixed_values: FixedValues

    @classmethod
    def of(cls, store: Store) -> FoundAtStart:
        return cls(
            earlier_uids=tuple(store.earlier_uids),
            spent_before=store.spent_before,
            shared_cost=store.shared_cost,
            stage=store.stage,
            changed_fields=tuple(store.changed_fields),
            has_earlier_defaults=store.has_earlier_defaults,
            fixed_values=store.fixed_values,
        )
