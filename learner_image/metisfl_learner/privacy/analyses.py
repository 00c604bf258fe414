"""A site's rules for `spec.analyses` and for their questions (`metisfl_analyses.sums`)."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from decimal import Decimal

from metisfl.disclosure.sites import consenting
from metisfl.metrics.pooled import AUC, CALIBRATION
from metisfl.sites.row_sets import UsedRows
from metisfl.spec.analyses import AnalysisSpec, AnalysisType
from metisfl.spec.derived import Recipe, recipe_of
from metisfl.spec.studies import read_analyses, unequal_times
from metisfl.wire.sums import Summands
from metisfl_analyses.sums import Census, Sizes, Step, read_asked
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.no_policy import Policy
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.rules import PolicyError, check_expressions, check_parameter
from metisfl_learner.privacy.similar_rows import SimilarRows
from metisfl_learner.privacy.site_rules import SiteRules
from metisfl_learner.terms import Terms

_CHECKED_TYPES = (
    AnalysisType.TABLE,
    AnalysisType.GLM,
    AnalysisType.KAPLAN_MEIER,
    AnalysisType.COX,
    AnalysisType.BOOSTED_TREES,
    AnalysisType.CUSTOM,
)
"""The types whose sums this module has been written to judge. A site refuses any other type, so that a new one cannot
get around a rule such as minTimeStep."""


def check_analyses(terms: Terms, rules: SiteRules) -> None:
    """Check the analyses in the terms of a Join, before any of their code is imported.

    Raises FatalError, which is a PolicyError if the policy refuses.
    """
    try:
        analyses = read_analyses(terms.analyses)
        table = terms.table_spec
    except ValueError as error:
        message = "the controller has sent analyses that this learner cannot read; use images of the same release"
        raise FatalError(ExitCode.REFUSED, message) from error
    if terms.differential_privacy is not None or terms.encryption is not None:
        raise FatalError(ExitCode.REFUSED, "the federation has noise or encryption, and asks for analyses without them")
    if problem := next(unequal_times(analyses, table), None):
        raise FatalError(ExitCode.REFUSED, problem)

    policy = rules.policy.spec
    for entry in analyses:
        if entry.type not in _CHECKED_TYPES:
            raise FatalError(
                ExitCode.REFUSED, f"analysis {entry.name} has type {entry.type}, for which sites have no rules"
            )
        if entry.reports_performance and not rules.share_sums:
            raise FatalError(
                ExitCode.REFUSED,
                f"analysis {entry.name} needs the sums of the metrics auc and calibration; join without --no-sums, "
                "or set shareSums in site.yaml",
            )
        if entry.entrypoint is not None and not rules.imports_analyses:
            raise FatalError(
                ExitCode.REFUSED,
                f"analysis {entry.name} would import {entry.entrypoint}; to allow that, join with a --policy whose "
                "spec.analyses lists it",
            )
        _check_entry(entry, policy, analyses, recipe_of(table))

    if policy.table is not None:
        least = policy.table.min_count or 0
        if table.min_count < least:
            raise PolicyError("table.minCount", f"the federation has {table.min_count}, and must have {least} or more")


def _check_entry(entry: AnalysisSpec, policy: Policy, analyses: Sequence[AnalysisSpec], recipe: Recipe) -> None:
    """Raise PolicyError unless the policy allows `entry`, which is one of the federation's `analyses`."""
    kind = entry.entrypoint or entry.type
    if kind not in policy.analyses:
        needed_kinds = ", ".join(dict.fromkeys(analysis.entrypoint or analysis.type for analysis in analyses))
        raise PolicyError(
            "analyses", f"{kind}, of analysis {entry.name}, is not allowed; the list must have {needed_kinds}"
        )
    if entry.where is not None:
        check_expressions(policy)
    if entry.weights is not None and AnalysisType.TABLE not in policy.analyses:
        raise PolicyError("analyses", f"the balance of the weights of analysis {entry.name} is a Table; list that too")
    if entry.reports_performance and policy.metrics is not None and not {AUC, CALIBRATION} <= set(policy.metrics):
        raise PolicyError("metrics", f"analysis {entry.name} sends the sums of {AUC} and {CALIBRATION}; list both")
    # The site's own parameters do not reach an analysis, so they override nothing here.
    for name, value in sorted((entry.parameters or {}).items()):
        check_parameter(policy, name, value, f"analysis {entry.name}")
    if policy.min_time_step is not None:
        _check_time_steps(entry, policy.min_time_step, analyses, recipe)


def _check_time_steps(entry: AnalysisSpec, least: str, analyses: Sequence[AnalysisSpec], recipe: Recipe) -> None:
    """Raise PolicyError if an analysis could count times in steps below `least`, the policy's minTimeStep."""
    is_kaplan_meier = entry.type is AnalysisType.KAPLAN_MEIER
    if is_kaplan_meier and entry.step_of_time < Decimal(least):
        raise PolicyError(
            "minTimeStep", f"analysis {entry.name} has timeStep {entry.step_of_time}, and must have {least} or more"
        )

    # A derived column could be a time under another name.
    time_columns = [name for analysis in analyses for name in (analysis.time, analysis.exposure) if name]
    time_sources = recipe.behind(time_columns)

    # A derivation that stretches the time, for example from days to hours, makes each step shorter in the file's unit.
    if is_kaplan_meier and recipe.stretch(entry.time or "") > float(entry.step_of_time) / float(least):
        raise PolicyError(
            "minTimeStep", f"analysis {entry.name} derives a time in which its steps could be below {least}"
        )
    if entry.baseline is not None:
        shortest_piece = float(entry.baseline.shortest)
        if shortest_piece < float(least) * recipe.stretch(entry.time or ""):
            raise PolicyError("minTimeStep", f"the baseline of analysis {entry.name} has pieces below {least}")

    # A median ranks the values of a column, and so shows a time more finely than its steps.
    ranked = [name for name in entry.medians or () if time_sources & recipe.behind([name])]
    if ranked:
        raise PolicyError(
            "minTimeStep",
            f"analysis {entry.name} would count the time '{ranked[0]}' in steps below {least}; remove it from medians",
        )


@dataclass(frozen=True)
class AnalysesGate:
    """Applies the site's policy to each answer for an accepted analysis. `Gate.begin_sums` creates it."""

    policy: Policy
    record: SiteRecord
    ledger: Ledger
    similar_rows: SimilarRows
    used_rows: Callable[[], UsedRows] | None
    """Returns the rows that the analyses use. It is None for an aggregator."""

    learner_id: str
    masked: bool
    min_rows: int = 0
    """The site's floor for the rows behind an answer, if its policy has no minExamples."""

    def begin_answer(self, question: str, rows: int) -> None:
        """Check and count a question, and record it in the ledger. Call this before its answer is computed."""
        asked = read_asked(question)
        self.similar_rows.begin()
        if isinstance(asked, Step):
            _check_step(asked, self.policy, masked=self.masked)
        self.record.count("sums", self.policy.max_sums)
        step_fields = {"name": asked.analysis, "step": asked.step} if isinstance(asked, Step) else {}
        self.ledger.analysis(question, rows, **step_fields)

    def release_answer(self, question: str, answer: Summands) -> Summands:
        """Check the rows behind an answer against the policy, and return the answer to send.

        A site without rows for an analysis may answer, with zeros.
        """
        if min_examples := self.policy.min_examples or self.min_rows:
            sizes = Sizes.of(answer)
            if sizes.rows < min_examples or 0 < sizes.used < min_examples:
                raise PolicyError("minExamples", f"an analysis needs at least {min_examples} rows that it can use")

        asked = read_asked(question)
        self._compare_rows(asked.analysis if isinstance(asked, Step) else None)
        consents = self.policy.show_own_sums
        if isinstance(asked, Census):
            return Census.abstention(answer) if consents and asked.objecting else answer
        if consents:
            answer = asked.with_sites(answer, consenting)
        answer = asked.with_own_slot(answer, self.learner_id if consents else None)
        if terms := asked.own_estimates(answer):
            self.ledger.write("estimates", name=asked.analysis, terms=terms)
        return answer

    def _compare_rows(self, analysis: str | None) -> None:
        """Compare an analysis's rows with earlier ones. An aggregator repeats its learners' notices instead."""
        if self.used_rows is None:
            self.similar_rows.repeat_notices(analysis)
        else:
            self.similar_rows.admit_file(self.used_rows(), is_census=analysis is None)
            self.similar_rows.admit(self.used_rows(), analysis)


def _check_step(step: Step, policy: Policy, *, masked: bool) -> None:
    """Raise PolicyError if the policy refuses the details of a step, or if too few sites contribute to it."""
    if step.counts_cells and not policy.allows_regression_details(masked=masked):
        raise PolicyError(
            "regressionDetails",
            f"analysis {step.analysis} asks for sums that can cover a single row, which need the value "
            f"{'Masked' if masked else 'Always'}",
        )

    # Masks do not hide sums to which the other sites add zeros.
    masks = policy.secure_aggregation
    if masks is not None and (step.contributors or 0) < masks.min_contributors:
        raise PolicyError(
            "secureAggregation.minContributors",
            f"analysis {step.analysis} needs {masks.min_contributors} learners that have rows and values for it",
        )
