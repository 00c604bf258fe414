"""An aggregator: to its parent a learner, to the learners of its group the controller.

The group is a federation of its own, with `spec.parent`. Its controller makes a round when the aggregator gives it the
parent's model, and the aggregator sends the mean as its update (`metisfl_learner.aggregator.learner`).
"""

from __future__ import annotations

from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import Federation, FederationSpec, LearnerGroup, parse_federation
from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregators import ParentSpec, PlaceSpec
from metisfl.spec.expose import ExposeSpec
from metisfl.spec.groups import AggregatorSpec
from metisfl.spec.protocol import ProtocolSpec, SynchronousSpec
from metisfl.spec.security import SecuritySpec, TlsMode, TlsSpec
from metisfl.spec.training import TrainingSpec

ENTRYPOINT = "metisfl_learner.aggregator:Aggregator"
LEARNERS = "learners"
"""The learner group of an aggregator's federation."""

AGGREGATORS = "groups"
"""The same where there are further aggregators."""


def groups_of(federation: Federation, plan: PartitionPlan) -> dict[str, Federation]:
    """The federations behind a federation's aggregators, by the aggregator's id. `plan`: who has which share of the
    data; an aggregator without one is left out."""
    return {
        f"{group.name}-{ordinal}": _group_of(federation, group, ordinal, PlaceSpec(index=index, count=plan.count))
        for group in federation.spec.training_groups
        if group.aggregator is not None
        for ordinal in range(min(group.pods, plan.room(group.name)))
        for index in [plan.index(group.name, ordinal)]
    }


def group_name(federation: str, group: str, ordinal: int) -> str:
    """Name of the federation behind an aggregator of the learner group `group`."""
    return f"{federation}-{group}-{ordinal}"


def _group_of(federation: Federation, group: LearnerGroup, ordinal: int, place: PlaceSpec) -> Federation:
    assert group.aggregator is not None
    name, spec, member = federation.metadata.name, federation.spec, federation.spec.protocol.member
    learners, levels = group.aggregator.learners, group.aggregator.levels
    further = AggregatorSpec(learners=learners, levels=levels[1:]) if levels else None
    below = FederationSpec(
        learner=spec.learner.model_copy(
            update={"parameters": {**spec.learner.parameters, **group.parameters}, "partitions": None}
        ),
        learner_groups=[
            group.model_copy(
                update={
                    "name": AGGREGATORS if levels else LEARNERS,
                    "replicas": levels[0] if levels else learners,
                    "aggregator": further,
                    "parameters": {},
                }
            )
        ],
        parent=ParentSpec(federation=name, group=group.name, ordinal=ordinal, partition=place),
        # What learners must be able to do follows from it. The rest comes with each request.
        training=TrainingSpec(proximal_mu=spec.training.proximal_mu),
        protocol=ProtocolSpec(
            synchronous=SynchronousSpec(
                # Without rounds, the parent has no quorum.
                quorum_percent=getattr(member, "quorum_percent", 100),
                round_deadline_seconds=member.round_deadline_seconds,
            )
        ),
        aggregation=AggregationSpec(deterministic=spec.aggregation.deterministic, clip_norm=spec.aggregation.clip_norm),
        controller=spec.controller.model_copy(
            update={
                "expose": ExposeSpec(),
                "storage": spec.controller.storage.model_copy(update={"existing_claim": None, "retain": False}),
            }
        ),
        security=SecuritySpec(tls=TlsSpec(mode=TlsMode.AUTO if spec.security.tls.enabled else TlsMode.DISABLED)),
        privacy=spec.privacy,
        suspend=spec.suspend,
        managed_by=spec.managed_by,
        ttl_seconds_after_finished=spec.ttl_seconds_after_finished,
    )
    return parse_federation(
        {
            "apiVersion": federation.api_version,
            "kind": federation.kind,
            "metadata": {"name": group_name(name, group.name, ordinal)},
            "spec": below.model_dump(mode="json", by_alias=True, exclude_none=True, exclude_defaults=True),
        }
    )
