"""What a Federation requires of its learners, as messages of the wire protocol."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterator
from pathlib import PurePosixPath
from posixpath import normpath

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.groups import LearnerGroup
from metisfl.spec.noise import noise_of
from metisfl.spec.privacy import DifferentialPrivacySpec, PrivacyUnit
from metisfl.spec.server_optimizer import ServerOptimizerType
from metisfl.spec.training import TrainingSpec
from metisfl.wire.capabilities import (
    ANALYSED_ROWS,
    ANALYSES,
    CONTROL_VARIATES,
    EXPRESSIONS,
    FURTHER_MODELS,
    KNOWN,
    OVERLAP,
    PACKED_MASKS,
    PERSONS,
    PRIVATE_METRICS,
    PRIVATE_STATISTICS,
    PRIVATE_TRAINING,
    PROXIMAL_TERM,
    SHARED_NOISE,
    STABLE_SPLIT,
    TABLES,
    VALIDATION,
    Need,
)
from metisfl.wire.codecs import Codec
from metisfl.wire.compression import Compression
from metisfl.wire.training import TrainingSettings
from metisfl.wire.transport import Transport

_CREATE_WITHOUT_IT = "create the federation without it"
_LEAVE_OUT = "leave this learner out"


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


def encryption_of(spec: FederationSpec, key_fingerprint: str) -> pb.Encryption | None:
    """How learners encrypt their models; None if they do not."""
    if not spec.scheme.facts.encrypted:
        return None
    return pb.Encryption(
        scheme=spec.scheme,
        key_fingerprint=key_fingerprint,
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
        clipping_range=float(spec.secure_aggregation.clipping_range),
        clip_norm=float(aggregation.clip_norm or 0),
        local_momentum=float(aggregation.fed_nova_or_default.local_momentum) if is_fed_nova else None,
    )


def table_of(spec: FederationSpec) -> str:
    """`spec.table` with `derived` and `where`, as JSON; empty if it is not set."""
    recipe = spec.recipe
    return recipe.declaration() if recipe else ""


def trained_on(spec: FederationSpec, evaluators: str) -> dict[str, bool]:
    """Return whether learners train on each file that the evaluator group `evaluators` has as a parameter.

    The keys are normalised paths. A path is left out if the spec does not give the answer: learners have a path that
    ends alike, or the same path on other volumes or machines.
    """
    matching = (group for group in spec.learner_groups if group.name == evaluators and group.evaluates_only)
    evaluator_group = next(matching, None)
    if spec.table is None or evaluator_group is None:
        return {}

    learners_paths = set()
    on_same_volumes = set()
    for group in spec.training_groups:
        paths = _parameter_paths(spec, group)
        learners_paths |= paths
        both_run_in_pods = not (evaluator_group.external or group.external)
        if both_run_in_pods and _volumes(group) == _volumes(evaluator_group):
            on_same_volumes |= paths

    is_trained_on = {}
    for path in _parameter_paths(spec, evaluator_group):
        if path in on_same_volumes:
            is_trained_on[path] = True
        elif not any(_may_overlap(path, other) for other in learners_paths):
            is_trained_on[path] = False
    return is_trained_on


def _parameter_paths(spec: FederationSpec, group: LearnerGroup) -> set[str]:
    """The values of a group's parameters, as normalised paths."""
    parameters = {**spec.learner.parameters, **group.parameters}
    return {normpath(value) for value in parameters.values()}


def sharing_a_table(spec: FederationSpec) -> list[str]:
    """Return the names of the groups in which a learner reads the same table as some other learner.

    Two learners read the same table if they have the same parameter `data` and the same volumes.
    """
    readers = []
    for group in spec.learner_groups:
        path = {**spec.learner.parameters, **group.parameters}.get("data")
        if path:
            table = (normpath(path), _volumes(group))
            # Two learners are enough to show that a group shares its table within itself.
            learners = min(group.pods * _learners_per_replica(group), 2)
            readers += [(group.name, table)] * learners
    tables = [table for _, table in readers]
    return list(dict.fromkeys(name for name, table in readers if tables.count(table) > 1))


def _learners_per_replica(group: LearnerGroup) -> int:
    """Return the number of learners behind each aggregator of the group, or 1 if it has no aggregators."""
    return 1 if group.aggregator is None else math.prod([group.aggregator.learners, *group.aggregator.levels])


def _volumes(group: LearnerGroup) -> object:
    return group.volumes, group.volume_mounts


def _may_overlap(one: str, other: str) -> bool:
    """Return whether two paths may lead to the same data, because one is the beginning or the end of the other."""
    short, long = sorted((PurePosixPath(one).parts, PurePosixPath(other).parts), key=len)
    if not short:
        return False
    beginning = long[: len(short)]
    end = long[-len(short) :]
    return short in (beginning, end)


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
    return (
        _only_averages(spec)
        and Codec(spec.transport.codec) is Codec.FLOAT32
        and not any(group.aggregator for group in spec.learner_groups)
    )


def tolerates_earlier_layout(spec: FederationSpec) -> bool:
    """Return whether the federation still trains correctly if parameters are declared as buffers, as some were in
    release 0.3.

    It does if it only averages and has no proximal term. The only effect is that a codec leaves those parameters
    uncompressed.
    """
    return _only_averages(spec) and not float(spec.training.proximal_mu)


def _only_averages(spec: FederationSpec) -> bool:
    """Return whether each version is just a weighted mean of the learners' models, without any further step."""
    aggregation = spec.aggregation
    return (
        aggregation.rule in (AggregationRule.FED_AVG, AggregationRule.FED_STRIDE, AggregationRule.FED_REC)
        and aggregation.server_optimizer.type is ServerOptimizerType.NONE
        and aggregation.clip_norm is None
        and not spec.protocol.outlives_versions
        and not spec.protocol.synchronous_or_default.overlap
        and spec.differential_privacy is None
        and spec.parent is None
    )


def required_capabilities(spec: FederationSpec) -> tuple[Need, ...]:
    """Capabilities that learners must have. Learners without them are refused when they join."""
    return (*_training_needs(spec), *_table_needs(spec), *_privacy_needs(spec))


def _training_needs(spec: FederationSpec) -> Iterator[Need]:
    if spec.analyses is not None:
        yield Need(ANALYSES, "spec.analyses is set", _LEAVE_OUT)
    if float(spec.training.proximal_mu):
        yield Need(PROXIMAL_TERM, f"training.proximalMu is {spec.training.proximal_mu}", "set proximalMu to 0")
    if spec.protocol.synchronous_or_default.overlap:
        yield Need(OVERLAP, "protocol.synchronous.overlap is true", "set it to false")
    if spec.aggregation.properties.control_variates:
        yield Need(CONTROL_VARIATES, f"aggregation.rule is {spec.aggregation.rule}", "choose another rule")
    scheme = spec.scheme.facts
    for capability in KNOWN:
        if capability.name == scheme.capability:
            yield Need(capability, scheme.setting, _CREATE_WITHOUT_IT)
    if transport_of(spec).packs:
        reason = f"transport.codec is {spec.transport.codec} with masks"
        yield Need(PACKED_MASKS, reason, "create the federation with codec Float32")


def _table_needs(spec: FederationSpec) -> Iterator[Need]:
    table = spec.table
    if table is None:
        return
    yield Need(TABLES, "spec.table is set", _CREATE_WITHOUT_IT)
    if table.person is not None:
        yield Need(STABLE_SPLIT, "table.person is set", _CREATE_WITHOUT_IT)
    if table.analysed_rows is not None:
        yield Need(ANALYSED_ROWS, "table.analysedRows is set", _CREATE_WITHOUT_IT)
    yield from _expression_and_model_needs(spec)
    if table.event is not None:
        yield Need(VALIDATION, "table.event is set", _CREATE_WITHOUT_IT)
    if spec.evaluates_only:
        yield Need(VALIDATION, "evaluators alone evaluate a model on spec.table", "leave this site out")
    if table.is_private:
        yield Need(PRIVATE_STATISTICS, "table.statistics is Private", "create the federation with Disabled")


def _expression_and_model_needs(spec: FederationSpec) -> Iterator[Need]:
    recipe = spec.recipe
    assert recipe is not None, "the spec has a table"
    analyses = spec.analyses or ()
    if not recipe.is_plain or any(entry.where for entry in analyses):
        reason = "the spec has where, derived, or a column that is a date, auxiliary or optional"
        yield Need(EXPRESSIONS, reason, _LEAVE_OUT)
    for entry in analyses:
        if option := entry.further_option(recipe.resolved()):
            yield Need(FURTHER_MODELS, f"analysis {entry.name} has {option}", _LEAVE_OUT)


def _privacy_needs(spec: FederationSpec) -> Iterator[Need]:
    budget = differential_privacy_of(spec.differential_privacy)
    if budget is None:
        return
    if budget.persons:
        yield Need(PERSONS, "privacy.differentialPrivacy.unit is Person", "choose another unit")
    if budget.private_evaluations:
        yield Need(PRIVATE_METRICS, "differentialPrivacy.metrics is Private", "set it to Exact")
    yield Need(PRIVATE_TRAINING, "privacy.differentialPrivacy is set", _CREATE_WITHOUT_IT)
    if budget.colluders:
        yield Need(SHARED_NOISE, "differentialPrivacy.sharedNoise is set", _CREATE_WITHOUT_IT)
