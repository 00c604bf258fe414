"""What a Federation requires of its learners, as messages of the wire protocol."""

import hashlib

from metisfl import __version__
from metisfl.federation.sources import Sources
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.quantisation import RANGES
from metisfl.spec import FederationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.gradient_steps import steps_of
from metisfl.spec.noise import noise_of
from metisfl.spec.privacy import DifferentialPrivacySpec, PrivacyUnit
from metisfl.spec.server_optimizer import ServerOptimizerType
from metisfl.spec.studies import analyses_json
from metisfl.spec.training import TrainingSpec
from metisfl.wire.capabilities import CONTROL_VARIATES, PRIVATE_TRAINING, PROXIMAL_TERM, SHARED_NOISE, Need, announced
from metisfl.wire.codecs import Codec
from metisfl.wire.compression import Compression
from metisfl.wire.training import TrainingSettings
from metisfl.wire.transport import Transport


def common_terms(spec: FederationSpec) -> pb.JoinResponse:
    """Return the part of the response to a Join that is the same for all learners of a federation without a model."""
    plain_mean = is_plain_mean(spec)
    terms = pb.JoinResponse(
        software_version=__version__,
        all_trainable=plain_mean,
        wrapped_name="",
        frozen_scales=True,
        widens_16_bits=True,
        plain_mean=plain_mean,
        capabilities=announced(),
        accept=spec.accept,
        has_sites=any(group.external for group in spec.learner_groups),
        seed=spec.training.seed,
        table=table_of(spec),
        analyses=analyses_json(spec.analyses),
        stable_split=spec.table is not None,
        secure_aggregation=secure_aggregation_of(spec),
        differential_privacy=differential_privacy_of(spec.differential_privacy),
        encryption=_encryption_of(spec),
    )
    transport_of(spec).tell(terms)
    return terms


def join_response(common: pb.JoinResponse, sources: Sources, group: str, ordinal: int) -> pb.JoinResponse:
    """Return `common_terms` together with one learner's name, parameters and partitions.

    Real and local learners both get their settings from here. A controller adds the lease and its stored state. Raises
    ValueError if the learner has no partition.
    """
    is_evaluator = any(evaluators.name == group for evaluators in sources.spec.evaluator_groups)
    terms = pb.JoinResponse(
        learner_id=f"{group}-{ordinal}",
        parameters=sources.parameters[group],
        evaluator=is_evaluator,
        possibly_shared=sources.possibly_shared(group),
    )
    if is_evaluator:
        # Evaluators get the whole data set, because they measure on all of its held-out examples.
        terms.partition.count = 1
        terms.trained_on.update(sources.trained_on(group))
    else:
        terms.partition.index = sources.plan.index(group, ordinal)
        terms.partition.count = sources.plan.count
    for name, partition in sources.partitions(group, ordinal).items():
        terms.source_partitions[name].CopyFrom(pb.Partition(index=partition.index, count=partition.count))
    terms.MergeFrom(common)
    return terms


def transport_of(spec: FederationSpec) -> Transport:
    """Return the settings with which the federation's models are encoded and compressed for transfer."""
    transport = spec.transport
    return Transport(
        codec=Codec(transport.codec),
        fraction=float(transport.top_k_or_default.fraction),
        compression=Compression(transport.compression.type),
        level=transport.compression.level_or_default,
        updates=spec.needs_updates,
        control=spec.aggregation.properties.control_variates,
        clip_norm=float(spec.aggregation.clip_norm or 0) if spec.scheme.facts.masked else 0.0,
        scheme=spec.scheme,
        packs=spec.secure_aggregation is not None and not Codec(transport.codec).lossless,
    )


def _encryption_of(spec: FederationSpec) -> pb.Encryption | None:
    """How learners encrypt their models; None if they do not."""
    if not spec.scheme.facts.encrypted:
        return None
    return pb.Encryption(
        scheme=spec.scheme,
        weighting=spec.aggregation.weighting,
        min_contributors=spec.secure_aggregation.min_contributors if spec.secure_aggregation else 0,
    )


def training_of(training: TrainingSpec, seed: int) -> TrainingSettings:
    """Return the training settings of a task.

    `seed` must differ between a learner's tasks, as the number of the round does. If the spec has a seed, it is mixed
    in.
    """
    if training.seed is not None:
        # Learners order their checkpoints by seed, so all tasks get the same offset. It is a hash, because seeds 1
        # and 2 would otherwise have the same batches, one round apart.
        offset = int.from_bytes(hashlib.sha256(str(training.seed).encode()).digest()) % 2**30
        seed = (offset + seed) % 2**32
    return TrainingSettings(
        epochs=training.epochs_or_default,
        steps=training.steps or 0,
        batch_size=training.batch_size,
        learning_rate=float(training.learning_rate),
        proximal_mu=float(training.proximal_mu),
        seed=seed,
    )


def secure_aggregation_of(spec: FederationSpec) -> pb.SecureAggregation | None:
    """Return the settings with which learners clip and mask their updates, or None if they use no masks."""
    if spec.secure_aggregation is None or not spec.scheme.facts.masked:
        return None
    aggregation = spec.aggregation
    is_fed_nova = aggregation.rule is AggregationRule.FED_NOVA
    return pb.SecureAggregation(
        min_contributors=spec.secure_aggregation.min_contributors,
        clipping_range=float(spec.secure_aggregation.clipping_range or RANGES[0]),
        clip_norm=float(aggregation.clip_norm or 0),
        local_momentum=float(aggregation.fed_nova_or_default.local_momentum) if is_fed_nova else None,
        masks_metrics=spec.masks_metrics,
    )


def table_of(spec: FederationSpec) -> str:
    """`spec.table` with `derived` and `where`, as JSON; empty if it is not set."""
    recipe = spec.recipe
    return recipe.declaration() if recipe else ""


def differential_privacy_of(privacy: DifferentialPrivacySpec | None) -> pb.DifferentialPrivacy | None:
    """Return the privacy budget and the noise settings for each learner, or None if learners add no noise."""
    if privacy is None or not noise_of(privacy).facts.at_learners:
        return None
    return pb.DifferentialPrivacy(
        epsilon=float(privacy.epsilon),
        delta=float(privacy.delta),
        clip_norm=float(privacy.clip_norm),
        noise_multiplier=float(privacy.noise_multiplier or 0),
        persons=privacy.unit is PrivacyUnit.PERSON,
        private_evaluations=privacy.private_evaluations,
        colluders=privacy.colluders,
    )


def is_plain_mean(spec: FederationSpec) -> bool:
    """Return whether every version is a plain mean of the learners' models, so that all tensors are treated alike.

    A group does not know what its parent does, so this is false on both sides of an aggregator.
    """
    aggregation = spec.aggregation
    return (
        aggregation.rule in (AggregationRule.FED_AVG, AggregationRule.FED_STRIDE, AggregationRule.FED_REC)
        and aggregation.server_optimizer.type is ServerOptimizerType.NONE
        and aggregation.clip_norm is None
        and steps_of(spec) is None
        and not spec.protocol.outlives_versions
        and not spec.protocol.synchronous_or_default.overlap
        and spec.differential_privacy is None
        and Codec(spec.transport.codec) is Codec.FLOAT32
        and spec.parent is None
        and not any(group.aggregator for group in spec.learner_groups)
    )


def required_capabilities(spec: FederationSpec) -> list[Need]:
    """Return the capabilities that the learners' class must have. Learners without them are refused when they join."""
    needs = []
    if float(spec.training.proximal_mu):
        needs.append(Need(PROXIMAL_TERM, f"training.proximalMu is {spec.training.proximal_mu}", "set proximalMu to 0"))
    if spec.aggregation.properties.control_variates:
        needs.append(Need(CONTROL_VARIATES, f"aggregation.rule is {spec.aggregation.rule}", "choose another rule"))
    if budget := differential_privacy_of(spec.differential_privacy):
        otherwise = "create the federation without it"
        needs.append(Need(PRIVATE_TRAINING, "privacy.differentialPrivacy is set", otherwise))
        if budget.colluders:
            needs.append(Need(SHARED_NOISE, "differentialPrivacy.sharedNoise is set", otherwise))
    return needs
