"""`custom` of `spec.aggregation` and `spec.selection`: a class of the user that runs in the controller."""

from typing import Annotated

from pydantic import Field

from metisfl.spec.fields import Entrypoint, Parameters, SpecModel


class CustomSpec(SpecModel):
    entrypoint: Entrypoint
    """Python class, as module:Class. It is part of the controller image or of the ConfigMap in controller.sourceRef."""

    parameters: Parameters = {}
    """Strings that the class reads from self.parameters."""

    seed: Annotated[int, Field(ge=0, le=2_147_483_647)] = 0
    """Seed of self.random, together with the number of the round."""


class CustomAggregationSpec(CustomSpec):
    """Your own rule, a subclass of metisfl.extensions.Aggregation."""

    min_updates: Annotated[int, Field(ge=1, le=100_000)] = 1
    """Minimum number of updates in a round, whatever the quorum."""


class CustomSelectionSpec(CustomSpec):
    """Your own selection, a subclass of metisfl.extensions.Selection."""

    learners: Annotated[int, Field(ge=1, le=100_000)]
    """Number of learners per round."""
