"""Keeps a site's own metrics of each version, so that it can vote on the best one (`metisfl.wire.votes`)."""

import json
import math
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from metisfl.host.files import append_line
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner.user_code.checks import own_metrics

FILE = "own-scores.jsonl"

_MOST_NAMED = 10_000


class OwnScores:
    """The scores of one federation. A site that has lost some of them only has fewer votes, so errors are ignored."""

    def __init__(self, state_dir: Path | None, uids: Collection[str] = ()) -> None:
        """Load the scores of the federations `uids`. New ones belong to the first."""
        self._file = None if state_dir is None else state_dir / FILE
        self._uid = next(iter(uids), "")
        self._scores: dict[int, tuple[int, Mapping[str, float]]] = {}
        """The number of held-out examples and the metrics of each version."""
        with suppress(OSError):
            for line in self._file.read_bytes().splitlines() if self._file else ():
                with suppress(ValueError, TypeError):
                    uid, version, examples, metrics = json.loads(line)
                    if uid in uids:
                        self._scores[version] = examples, metrics

    def add(self, evaluation: pb.Evaluation) -> None:
        metrics = {name: value for name, value in own_metrics(evaluation).items() if math.isfinite(value)}
        self._scores[evaluation.model_version] = evaluation.examples, metrics
        if self._file is not None:
            with suppress(OSError):
                append_line(self._file, json.dumps([self._uid, evaluation.model_version, evaluation.examples, metrics]))

    def of(self, version: int) -> Mapping[str, float]:
        return self._scores[version][1]

    def comparable(self, version: int) -> list[int]:
        """Return this version, and the latest earlier ones that were scored on as many examples."""
        examples = self._scores[version][0]
        alike = (other for other, (count, _) in self._scores.items() if count == examples and other <= version)
        return sorted(alike)[-_MOST_NAMED:]
