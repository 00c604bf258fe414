"""The controller's side of one analysis, without connections: from each total to the next question.

The controller imports no module of a particular analysis. This module exports what it needs from them.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from metisfl.api.analyses import AnalysisResult, RegressionResult
from metisfl.disclosure import sites
from metisfl.extensions.analysis import AnalysisError, Question, Rows
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.table import TableSpec
from metisfl.user_code.entrypoints import CodeError, explain
from metisfl.wire.sums import Summands
from metisfl_analyses.building import build_analysis, document_of
from metisfl_analyses.built_in import COUNTS_CELLS, MIN_SITES, BuiltIn, without
from metisfl_analyses.differences import small_differences
from metisfl_analyses.regression.details import with_missing_details
from metisfl_analyses.regression.pooled_curve import CURVE, CoxWithPooledCurve, covering_curves
from metisfl_analyses.regression.site_estimates import with_site_names
from metisfl_analyses.sums import Step

__all__ = ["AnalysisRunner", "covering_curves", "small_differences", "with_site_names"]


class AnalysisRunner:
    """Leads one analysis from each total to the next question.

    The constructor and the methods may run a user's code, and raise AnalysisError.
    """

    def __init__(
        self,
        entry: AnalysisSpec,
        table: TableSpec,
        *,
        masked: bool,
        min_sites: int = 1,
        study: Sequence[AnalysisSpec] = (),
    ) -> None:
        """Build the analysis. `min_sites` is minContributors, or 1 without masks."""
        self._name = entry.name
        self._masked = masked
        self._min_sites = min_sites
        with _as_analysis_error("the constructor"):
            self._analysis = build_analysis(entry, table, masked=masked, study=study)
        # Kept for its cache, which the steps of an analysis share.
        self._no_rows = Rows.empty(self._analysis.columns)

    def first(
        self,
        results: Mapping[str, AnalysisResult] | None = None,
        *,
        pools_curves: bool = True,
        counts_cells: bool = True,
        learners: Sequence[str] = (),
    ) -> Step:
        """Return the first step, given the `results` of the earlier analyses.

        `pools_curves` says whether a Cox model is tested along the survival curve of all sites. `learners` names the
        sites whose own estimates may be asked for. An aggregator rules out both. For `counts_cells`, see COUNTS_CELLS.
        """
        analysis = self._analysis
        with _as_analysis_error("first()"):
            question = analysis.first_after(results or {}) if isinstance(analysis, BuiltIn) else analysis.first()
        if not isinstance(question, Question):
            raise AnalysisError(f"first() must return a Question, and returned {type(question).__name__}")
        if isinstance(analysis, BuiltIn):
            question = question.replace(**{MIN_SITES: self._min_sites})
            if counts_cells and analysis.spec.is_regression:
                question = question.replace(**{COUNTS_CELLS: 1})
        if not pools_curves and isinstance(analysis, CoxWithPooledCurve):
            question = without(question, CURVE)
        if learners and analysis.spec.heterogeneity:
            question = question.replace(**{sites.KEYS: list(map(sites.key_of, learners))})
        return self._step(1, question)

    def after(self, step: Step, total: Summands) -> Step | AnalysisResult:
        """Return the next step or the result, from the total of a step. Raises SumError and AnalysisError."""
        totals = step.totals(total)
        with _as_analysis_error("step()"):
            question_or_result = self._analysis.step(step.question, totals)
            if not isinstance(question_or_result, Question):
                result = document_of(question_or_result)
                if isinstance(result, RegressionResult) and not step.counts_cells:
                    result = with_missing_details(result, self._analysis.spec, masked=self._masked)
                return result
        return self._step(step.step + 1, question_or_result)

    def _step(self, number: int, question: Question) -> Step:
        """Return the step for a question. The shapes of its answer are taken from a contribution without rows."""
        with _as_analysis_error("contribute(), for a site without rows,"):
            empty = self._analysis.contribute(self._no_rows, question)
            return Step.of(self._name, number, question, empty)


@contextmanager
def _as_analysis_error(what: str) -> Iterator[None]:
    """Raise any error of the block as an AnalysisError. `what` names the code that the block runs."""
    try:
        yield
    except AnalysisError:
        raise
    except CodeError as error:
        raise AnalysisError(str(error)) from error
    except (Exception, SystemExit) as error:
        raise AnalysisError(f"{what} raised {explain(error)}") from error
