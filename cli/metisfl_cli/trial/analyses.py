"""Tries `spec.analyses` for `metisfl check`, on one site's table, with the messages that a federation would send."""

import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from metisfl.api.analyses import AnalysisResult
from metisfl.display.formatting import size
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation
from metisfl.text import plural
from metisfl_analyses.runner import AnalysisRunner
from metisfl_analyses.sums import Census, Step
from metisfl_learner.adapters.statistics import analysed_rows
from metisfl_learner.tasks.local import local_context
from metisfl_learner.terms import Terms
from metisfl_learner.user_code.loading import explained

_WORD_BYTES = 4


class AnalysesFailedError(Exception):
    """The site would not answer some analyses, or their code has failed."""


def results(federation: Federation, terms: Terms, parameters: Mapping[str, str]) -> Iterator[str]:
    """Run the analyses, and yield each line as soon as it is known. Raises ReportedError and AnalysesFailedError."""
    spec = federation.spec
    assert spec.derived_table is not None
    # Behind an aggregator, learners have masks although the federation's controller has none.
    masked = spec.has_secure_aggregation
    masks = pb.SecureAggregation() if masked else None
    context = local_context(replace(terms, secure_aggregation=masks), parameters)
    with explained(spec.learner.entrypoint, "reading the table", context):
        site = analysed_rows(context)
    yield f"  {'table':<12} {plural(site.count_rows(), 'row')}"
    with suppress(ValueError):  # The analysis whose code fails is named below.
        site.answer(Census().to_json())  # Answer the census first, or the site would conclude that it has restarted.

    earlier_results: dict[str, AnalysisResult] = {}
    failed = []
    for entry in spec.analyses or ():
        began = time.monotonic()
        sent_bytes = 0
        steps = 0
        try:
            runner = AnalysisRunner(entry, spec.derived_table, masked=masked, study=spec.analyses or ())
            step_or_result: Step | AnalysisResult = runner.first(earlier_results)
            while isinstance(step_or_result, Step):
                sent_bytes += _WORD_BYTES * step_or_result.shape.words
                steps += 1
                step_or_result = runner.after(step_or_result, site.answer(step_or_result.to_json()))
        except ValueError as error:
            failed.append(entry.name)
            yield f"  {entry.name:<12} no result: {error}"
        else:
            earlier_results[entry.name] = step_or_result
            seconds = time.monotonic() - began
            yield f"  {entry.name:<12} {plural(steps, 'step')} in {seconds:.2g} s, {size(sent_bytes)} sent"
            for problem in step_or_result.problems:
                yield f"  {'':<12} on this table alone: {problem.message}"
    if failed:
        raise AnalysesFailedError(f"there is no result for {', '.join(failed)}")
