"""Keeps at a site what is finer than a metric's value: histograms of scores, and counts of classes and of errors.

The site sends the value of each such metric on its own examples instead. It stores the counts of every version, because
only the end of the run shows which one is the result, for which `metric_totals` adds them to a masked total.
"""

import base64
import json
import zlib
from collections.abc import Collection, Container, MutableSequence
from contextlib import suppress
from pathlib import Path

from metisfl.host.files import append_line
from metisfl.metrics import roc
from metisfl.metrics.pooled import AUC, CELL_METRICS, DETAILED_METRICS, sums_of, values_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.floors import MIN_COUNT

FILE = "metric-details.jsonl"
VALIDATIONS_FILE = "validation-sums.jsonl"


def take_named[Named: (model_pb2.Metric, pb.MetricSums)](
    entries: MutableSequence[Named], names: Container[str]
) -> list[Named]:
    """Remove the metrics or sums with these names, and return them."""
    indices = [index for index, entry in enumerate(entries) if entry.name in names]
    return [entries.pop(index) for index in reversed(indices)]


def take_cells(metrics: MutableSequence[model_pb2.Metric], undefined: MutableSequence[str]) -> list[model_pb2.Metric]:
    """Remove the values from which cells of a confusion matrix follow, and return them."""
    undefined[:] = [name for name in undefined if name not in CELL_METRICS]
    return take_named(metrics, CELL_METRICS)


def take_details(evaluation: pb.Evaluation) -> pb.Evaluation:
    """Remove the details from an evaluation, and return them as one of their own."""
    details = pb.Evaluation(model_version=evaluation.model_version, examples=evaluation.examples)
    details.metrics.extend(take_cells(evaluation.metrics, evaluation.undefined_metrics))
    take_cells(evaluation.local_baseline, [])

    details.sums.extend(take_named(evaluation.sums, DETAILED_METRICS))
    for sums in details.sums:
        own = values_of({sums.name: sums_of(sums.name, sums.values)})
        if sums.name in own and sums.name not in CELL_METRICS:
            evaluation.metrics.add(name=sums.name, value=own[sums.name], examples=sums.examples)
        if sums.name == AUC and AUC in own:
            for metric in (*evaluation.metrics, *evaluation.local_baseline):
                if metric.name == AUC:
                    metric.value = round(metric.value, roc.area_decimals(sums_of(AUC, sums.values), MIN_COUNT))
    return details


class StoredDetails:
    """The details of one federation's versions. Errors are ignored, because the result then only lacks a total."""

    def __init__(self, state_dir: Path | None, uids: Collection[str] = (), name: str = FILE) -> None:
        """Use the details of the federations `uids`. New ones belong to the first."""
        self._file = None if state_dir is None else state_dir / name
        self._uids = uids

    def add(self, details: pb.Evaluation, model_digest: str) -> None:
        if self._file is None:
            return
        # Most bins of a histogram are empty.
        packed = base64.b64encode(zlib.compress(details.SerializeToString())).decode()
        with suppress(OSError):
            append_line(self._file, json.dumps([next(iter(self._uids)), details.model_version, model_digest, packed]))

    def of(self, version: int) -> tuple[pb.Evaluation, str] | None:
        """Return the latest details of a version with the digest of its model, or None if there are none."""
        with suppress(OSError):
            for line in reversed(self._file.read_bytes().splitlines() if self._file else []):
                with suppress(ValueError, TypeError, zlib.error):
                    uid, number, model_digest, packed = json.loads(line)
                    if uid in self._uids and number == version:
                        return pb.Evaluation.FromString(zlib.decompress(base64.b64decode(packed))), model_digest
        return None
