"""Checks what learners declare about uploads and evaluations."""

import math
import re
from collections.abc import Iterable, Sequence

import numpy as np

from metisfl.differential_privacy.accountant import ORDERS, as_divergences
from metisfl.metrics.pooled import MAX_SUMS, POOLED_METRICS, sums_of
from metisfl.metrics.validation import parse_shapes, unpacked
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout, LayoutError
from metisfl.wire.limits import MAX_COUNT, MAX_METRIC_NAME, MAX_METRICS, METRIC_NAME, MODEL_NAME
from metisfl.wire.sections import Sections
from metisfl.wire.tensor_files import RESERVED_NAME
from metisfl.wire.unsent import UnsentTensors
from metisfl.wire.values import check_values
from metisfl.wire.wrapped_names import with_names_of
from metisfl_controller.rounds.values.tasks import Kind

_METRIC_NAME = re.compile(METRIC_NAME)


class UploadError(ValueError):
    """The learner has sent invalid data. The message is sent to it."""


def declared_sections(header: pb.UploadHeader, agreed: Sections | None) -> Sections:
    """Check the sections that an upload's header announces, and return them. Raises UploadError if they are wrong.

    `agreed` are the sections of training results. It is None for the initial model, which determines the layout.
    """
    sections = agreed or _initial_sections(header.sections)
    updates = sections.model.updates
    if header.kind != (pb.UPLOAD_KIND_UPDATE if updates else pb.UPLOAD_KIND_MODEL):
        wanted = "the update, trained less received weights" if updates else "whole weights"
        raise UploadError(f"upload kind {header.kind} is not accepted; send {wanted}")
    if sections.is_announced_by(header.sections):
        return sections
    if mismatch := sections.mismatch(header.sections):
        raise UploadError(mismatch)
    for (name, encoding), section in zip(sections.encodings, header.sections, strict=True):
        if not encoding.layout.is_described_by(section.layout):
            _check_layout(name, section.layout, encoding.layout)
    return sections


def _initial_sections(announced: Sequence[model_pb2.Section]) -> Sections:
    """Return the sections of the initial model's upload: a single one in Float32, with the announced layout."""
    layout = announced[0].layout if announced else model_pb2.Layout()
    return Sections.of(Encoding(_layout(layout), Codec.FLOAT32))


def declared_unsent_tensors(message: model_pb2.UnsentTensors, layout: Layout) -> UnsentTensors:
    """Read and check which tensors the initial model declares as frozen or tied. Raises UploadError."""
    try:
        unsent = UnsentTensors.from_proto(message)
        names = unsent.whole(layout)
    except LayoutError as error:
        raise UploadError(str(error)) from error
    if RESERVED_NAME in names:
        raise UploadError(f"no tensor may be named '{RESERVED_NAME}', which is reserved in model files")
    return unsent


def _check_layout(name: str, message: model_pb2.Layout, expected: Layout) -> None:
    if differences := expected.difference(with_names_of(expected, _layout(message))):
        raise UploadError(f"the {name} has another layout: " + "; ".join(differences))


def _layout(message: model_pb2.Layout) -> Layout:
    try:
        return Layout.from_proto(message)
    except LayoutError as error:
        raise UploadError(str(error)) from error


def check_report(report: pb.TrainingReport, kind: Kind) -> None:
    """Check that a training report's counts, privacy and metrics can be used. Raises UploadError otherwise."""
    for what, count in (("training examples", report.examples), ("batches", report.batches)):
        if kind is Kind.TRAIN and count == 0:
            raise UploadError(f"the report says 0 {what}; updates are weighted by them")
        if count > MAX_COUNT:
            raise UploadError(f"the report says {count} {what}, at most {MAX_COUNT} are allowed")
    if not (math.isfinite(report.seconds) and math.isfinite(report.epochs)):
        raise UploadError(f"the report says {report.epochs} epochs in {report.seconds} s; give finite numbers")
    if not 0 <= report.step_size < math.inf:
        raise UploadError(f"the report has the step size {report.step_size}; give a finite number from 0")
    if report.HasField("privacy"):
        _check_privacy(report.privacy)
    check_metrics([*report.metrics, *report.metrics_for_means], report.undefined_metrics)
    try:
        check_values(report.values)
    except ValueError as error:
        raise UploadError(f"in the report, {error}") from error


def _check_privacy(spent: pb.PrivacySpent) -> None:
    if not 0 <= spent.epsilon < math.inf:
        raise UploadError(f"the report says that ε = {spent.epsilon} was spent; give a finite number from 0")
    if not all(0 < multiplier < math.inf for multiplier in spent.noise_multipliers):
        raise UploadError("the report has a noise multiplier that is not a finite number above 0")
    if spent.order and spent.order not in ORDERS:
        raise UploadError(f"the report has the Rényi order {spent.order}, which the accountant does not use")
    try:
        as_divergences(spent.divergences)
    except ValueError as error:
        raise UploadError(f"in the report, {error}") from error


def check_evaluation(evaluation: pb.Evaluation) -> None:
    """Check that an evaluation's examples, metrics and sums can be used and displayed. Raises UploadError otherwise."""
    if evaluation.examples > MAX_COUNT:
        raise UploadError(f"{evaluation.examples} held-out examples, at most {MAX_COUNT} are allowed")
    if max(evaluation.tokens.values(), default=0) > MAX_COUNT:
        raise UploadError(f"{max(evaluation.tokens.values())} held-out tokens, at most {MAX_COUNT} are allowed")
    if evaluation.model and not re.fullmatch(MODEL_NAME, evaluation.model):
        raise UploadError(f"{evaluation.model[:80]!r} is not the name of a model")
    check_metrics(evaluation.metrics, [*evaluation.undefined_metrics, *evaluation.held.sizes])
    check_metrics([], [*evaluation.tokens, *evaluation.held.has_tokens])
    check_metrics([], evaluation.losses.names)
    if max(evaluation.held.sizes.values(), default=0) > MAX_SUMS:
        raise UploadError(f"a metric has more than {MAX_SUMS} sums")
    if evaluation.HasField("validation"):
        _check_validation(evaluation.validation)
    if len(evaluation.sums) > len(POOLED_METRICS):
        raise UploadError(f"sums of {len(evaluation.sums)} metrics; this release knows {', '.join(POOLED_METRICS)}")
    for message in evaluation.sums:
        try:
            sums = sums_of(message.name, message.values)
        except ValueError as error:
            raise UploadError(str(error)) from error
        if not np.isfinite(sums).all():
            raise UploadError(f"the sums of {message.name} are not finite")


def _check_validation(message: pb.Validation) -> None:
    try:
        shapes = parse_shapes(message.shapes or "{}")
        if message.sums:
            unpacked(message.sums, shapes)
    except ValueError as error:
        raise UploadError(str(error)) from error
    are_named = all(re.fullmatch(r"[a-z0-9_]{1,32}(/[0-9]{1,3})?", each.name) for each in message.own)
    numbers = [(each.value, each.lower, each.upper, each.error) for each in message.own]
    if len(numbers) > MAX_METRICS or not are_named or not np.isfinite(numbers).all():
        raise UploadError("the intervals are too many, have invalid names, or are not finite")


def check_metrics(metrics: Iterable[model_pb2.Metric], undefined: Iterable[str] = ()) -> None:
    """Check the number of metrics, that their names are valid, and that their values are finite. Raises UploadError."""
    listed = list(metrics)
    names = [*(metric.name for metric in listed), *undefined]
    if len(names) > MAX_METRICS:
        raise UploadError(f"{len(names)} metrics, at most {MAX_METRICS} are allowed")
    for name in names:
        if len(name) > MAX_METRIC_NAME or not _METRIC_NAME.fullmatch(name):
            raise UploadError(
                f"a metric is named {name[:80]!r}; names are letters, digits and _, at most {MAX_METRIC_NAME}"
            )
    for metric in listed:
        if not math.isfinite(metric.value):
            raise UploadError(f"metric '{metric.name}' is {metric.value}; metrics are finite")
