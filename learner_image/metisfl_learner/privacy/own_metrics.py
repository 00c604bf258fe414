"""Keeps a site's own metrics before its gate filters them, so that it learns what it has gained. They never leave."""

import json
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from metisfl.host.files import append_line, write_private
from metisfl.local_baseline import Criterion
from metisfl.logs import logger
from metisfl.metrics.pooled import AUC, CONFUSION_MATRIX, sums_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.gains import paired_gains
from metisfl.sites.outcome import COMPARISON_FILE
from metisfl_learner.user_code.checks import own_metrics

_log = logger(__name__)
_OF_CLASSES = ("precision", "recall", "f1")


def _class_sizes(evaluation: pb.Evaluation) -> list[int]:
    """Return the number of examples in each class, or nothing if no pooled metric shows it.

    Of two classes, the positive one is the second.
    """
    for metric in evaluation.sums:
        sums = sums_of(metric.name, metric.values)
        if metric.name == CONFUSION_MATRIX:
            sizes = sums.sum(axis=1)
        elif metric.name == AUC:
            sizes = sums[len(sums) // 2 :].sum(axis=0)
        elif metric.name in _OF_CLASSES:
            sizes = sums[1]
        else:
            continue
        examples = metric.examples or evaluation.examples
        if (sizes <= examples).all():  # Otherwise, they are numbers of tokens or pixels.
            counts = [round(size) for size in sizes]
            return counts if len(counts) > 1 else [examples - counts[0], *counts]
    return []


class OwnMetrics:
    """A file with a line for each evaluation. Without a `state_dir`, nothing is kept. Errors are only logged."""

    def __init__(self, state_dir: Path | None) -> None:
        self._file = None if state_dir is None else state_dir / "own-metrics.jsonl"

    def exist(self) -> bool:
        """Return whether the site has evaluated a model, also before a restart."""
        return self._file is not None and self._file.exists()

    def add(self, federation_uid: str, evaluation: pb.Evaluation) -> None:
        if self._file is None or not (together := own_metrics(evaluation)):
            return
        sizes = _class_sizes(evaluation)
        if sizes[1:] == [0]:  # Without a positive example, these metrics are 0 for any model.
            together = {name: together[name] for name in together if name not in _OF_CLASSES} or together
        entry = {
            "version": evaluation.model_version,
            "examples": evaluation.examples,
            "rarestClass": min(sizes, default=None),
            "together": together,
            "alone": {metric.name: metric.value for metric in evaluation.local_baseline},
        }
        try:
            append_line(self._file, json.dumps([federation_uid, entry]))
        except OSError as error:
            _log.warning("the site's own metrics of version %d were not kept: %s", evaluation.model_version, error)

    def report(self, federation_uids: Collection[str], result: pb.RunResult, folder: Path | None) -> None:
        """Log how the run's result compares with the local baseline, and store that in `folder`."""
        if self._file is None or not self._file.exists():
            return
        # Imported only here, because learners start faster without pydantic.
        from metisfl.sites.comparison import Comparison, OwnEvaluation

        try:
            evaluations = []
            for line in self._file.read_bytes().splitlines():
                with suppress(ValueError, TypeError):
                    uid, entry = json.loads(line)
                    if uid in federation_uids:
                        evaluations.append(OwnEvaluation.model_validate(entry))
            comparison = Comparison.of(evaluations, result.version, Criterion(result.metric, result.maximise))
            comparison = comparison.with_remark(result.remark)
            if comparison.round is not None:
                comparison = comparison.with_gains(paired_gains(self._file.parent, result.version, comparison.round))
            for text in comparison.lines():
                _log.info("%s", text)
            if folder is not None:
                write_private(folder / COMPARISON_FILE, comparison.model_dump_json(by_alias=True, indent=2).encode())
        except (OSError, ValueError) as error:
            _log.warning("%s was not written: %s", COMPARISON_FILE, error)
