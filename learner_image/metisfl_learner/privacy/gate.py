"""The gate through which everything leaves a site: sizes, statistics, metrics, sums, the baseline and updates.

A site cannot rely on the controller, or on the validation of a Federation, because somebody else runs both and can
change them. So the site checks every request itself. There is one gate for learners, evaluators and aggregators,
because a second path would sooner or later lack a check of the first.

`site_rules.py` says what a site allows, and this module says when that is checked. The checks themselves are in
`rules.py` for the policy, in `floors.py` for the floors, and in `approval.py` for the terms of an approved offer.

The gate checks twice. Before the work, it refuses what the policy forbids, and charges the privacy budget, so that a
task which is cancelled or crashes has still been paid for. After the work, it checks what really happened, because the
learner's code may have ignored the task's settings, and removes from the result what must not leave.

Limits belong to a data set and not to a run, since a coordinator could otherwise begin a new run to get new limits. A
policy allows no kind of answer that was added after it was written, so an upgrade never lets more leave.

The gate shares a process with the learner's code. It protects against the controller and against mistakes in that
code, but not against code that is written to get around it. Approval and confinement (`metisfl_site`) address that.
"""

import traceback
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache, cached_property
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

from metisfl.disclosure.persons import least_rows
from metisfl.faults import Warn
from metisfl.logs import ContextLogger
from metisfl.metrics import calibration
from metisfl.metrics.events import is_loss
from metisfl.metrics.pooled import AUC, CALIBRATION, PERPLEXITY, POOLED_METRICS, sums_of
from metisfl.metrics.private import METRICS, NOISY_COUNTS, as_squared_errors
from metisfl.metrics.tokens import UNKNOWN
from metisfl.metrics.validation import Outcomes
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.sites.floors import MIN_COUNT
from metisfl.sites.settings import SiteSettings
from metisfl.user_code.code_digest import Code
from metisfl.wire.layout import Buffer
from metisfl_learner.context.row_tally import DataSize
from metisfl_learner.context.usage import Usage
from metisfl_learner.exits import ExitCode, FatalError, ReportedError, shareable_text
from metisfl_learner.learner import LearnerContext
from metisfl_learner.model_statistics import ModelStatistics
from metisfl_learner.privacy import floors, losses
from metisfl_learner.privacy.budgets import Budgets, Charge, ChargedSteps
from metisfl_learner.privacy.ledger import EVALUATING, TRAINING, Ledger, fields_of, instruction_fields
from metisfl_learner.privacy.metric_details import take_cells, take_details
from metisfl_learner.privacy.metric_totals import MetricTotals, sizes_of
from metisfl_learner.privacy.no_policy import Policy
from metisfl_learner.privacy.noisy_answers import NoisyAnswers
from metisfl_learner.privacy.own_metrics import OwnMetrics
from metisfl_learner.privacy.protection import Protection
from metisfl_learner.privacy.record import SiteRecord, fatal_if_unusable
from metisfl_learner.privacy.rules import check_never_private, withhold_metrics
from metisfl_learner.privacy.safeguards import Safeguards
from metisfl_learner.privacy.shares import take_shares
from metisfl_learner.privacy.site_rules import SiteRules, resolve
from metisfl_learner.privacy.validation import validation_message
from metisfl_learner.terms import Terms, has_texts
from metisfl_learner.user_code.checks import LearnerError
from metisfl_learner.warnings.pending_warnings import PendingWarnings

if TYPE_CHECKING:
    from metisfl.sites.record import Record
    from metisfl.sites.row_sets import UsedRows
    from metisfl_learner.privacy.analyses import AnalysesGate
    from metisfl_learner.privacy.approval import Approval
    from metisfl_learner.privacy.questions import Questions, StatisticsGate


class Gate:
    """Controls everything that leaves a site: it enforces its rules, charges the privacy budget and writes the ledger.

    Learners, evaluators and aggregators all use it. The `accept…` methods decide whether the learner takes part. The
    `begin_…` methods check and charge a request before the work starts. The `release_…` methods check what really
    happened, and remove from the result what must not leave. The client adds each message to `ledger` when it sends it.

    Methods raise FatalError, which is a PolicyError if the policy refuses. The `begin_…` and `release_…` methods may
    write to disk, so they must not run on an event loop.
    """

    def __init__(
        self,
        site: SiteSettings | None = None,
        ledger: Ledger | None = None,
        budgets: Budgets | None = None,
        safeguards: Safeguards | None = None,
        *,
        record: SiteRecord | None = None,
        row_record: Record | None = None,
        file_record: Record | None = None,
        approval: Approval | None = None,
        state_dir: Path | None = None,
    ) -> None:
        """Create a gate for a `site`, or without one for a study's own learner.

        Without `budgets`, differential privacy is refused. `row_record` keeps the rows of analyses, and defaults to
        that of `record`. `file_record` keeps the files that have given exact sums. `state_dir` keeps the record of the
        masked totals of metrics, and an external site's own metrics.
        """
        self._site = site or SiteSettings()
        self.rules = resolve(self._site)
        """The rules for the accepted terms. Before there are any, those for a study that is new to the site."""
        self.ledger = ledger or Ledger()
        self.safeguards = safeguards or Safeguards()
        self.record = record or SiteRecord()
        self.totals = MetricTotals(self.ledger, state_dir, self.record.record, may_vote=bool(self._policy.masked_votes))
        self.own_metrics = OwnMetrics(state_dir if self._site.is_external else None)
        self._row_record = row_record or self.record.record
        self._file_record = file_record
        self._approval = approval
        self._budgets = budgets
        self._terms: Terms | None = None
        self._examples_in_steps: int | None = None
        self._keeps_losses = self.own_metrics.exist() and not self.rules.metric_details
        """Whether the losses of the latest evaluation were kept back. Those of a training are then kept back too.
        After a restart, a training can come before the next evaluation, so a site assumes that they were."""
        self._logged_settings = ""
        self._code_files: dict[Path, str] = {}

    # ---- taking part

    def accept_entrypoint(self, entrypoint: str) -> None:
        """Check the entrypoint, before its class is imported."""
        self.rules.policy.check_entrypoint(entrypoint)

    def accept_for_group(self, terms: Terms, table: str) -> None:
        """Check an aggregator's terms, before its group starts. `table` is the group's own copy of `spec.table`, as
        JSON."""
        rules = resolve(self._site, terms)
        _check_expressions_and_analyses(rules, terms)
        rules.policy.check_terms(terms)
        rules.policy.check_table(table, collects=not terms.statistics)
        floors.check_terms(rules, terms)
        floors.check_terms(rules, replace(terms, table=table))

    def accept(self, terms: Terms, log: ContextLogger) -> None:
        """Check the terms of a Join, before the learner is created, and keep them with the rules for them."""
        rules = resolve(self._site, terms)
        if self._approval is not None:
            self._approval.check_terms(terms)
        _check_expressions_and_analyses(rules, terms)

        rules.policy.check_terms(terms)
        rules.policy.check_identities(terms, self.safeguards.identities)
        if self._row_record is not None and terms.splits_by_time:
            with fatal_if_unusable():
                check_never_private(self._row_record)
        _log_what_policy_leaves_open(rules, terms, log)

        floors.check_terms(rules, terms)
        if terms.differential_privacy is not None and self._budgets is None:
            raise FatalError(
                ExitCode.SETTINGS,
                "privacy.differentialPrivacy is set, and METISFL_STATE_DIR is not: the learner needs a state directory "
                "to record what it spends",
            )
        if not terms.stable_split and (terms.private_metrics or terms.private_statistics):
            raise FatalError(
                ExitCode.REFUSED,
                "private statistics and metrics need a split in which one row does not move others, and this learner "
                "holds out rows by their position, as in release 0.2; start a new federation",
            )
        self.safeguards.accept(terms, log)

        self.rules = rules
        self._terms = terms
        if self.has_masks:
            self.totals.accept(terms)

    def accept_examples(self, examples: int, persons: int | None = None) -> None:
        """Check the number of training examples, before it is sent. The floor counts their `persons`, if known."""
        self.rules.policy.check_examples(examples)
        self._check_floor(min(examples, persons or examples))

    def accept_persons_in_sums(self, terms: Terms, persons: int | None) -> None:
        """Check the number of persons behind the site's column statistics, if it is known."""
        if persons is not None and not (terms.evaluator or terms.analyses):
            floors.check_statistics(self.rules, terms, persons)

    def _check_floor(self, training_examples: int) -> None:
        if self._terms is not None:
            floors.check_examples(self.rules, self._terms, training_examples)

    def accept_rows(self, tables: Sequence[UsedRows], log: ContextLogger) -> None:
        """Check that the rows which the federation's expressions or date select do not single out a few persons.

        This is called before the rows are used for statistics, training or validation, and it writes to disk. Nothing
        is checked if all answers have noise, because a refusal would then be the only exact answer.
        """
        if tables and not self.private_metrics:
            from metisfl.sites.row_sets import TABLE
            from metisfl_learner.privacy.similar_rows import SimilarRows

            assert self._terms is not None
            for used_rows in tables:
                SimilarRows(self._terms, self.rules, self._row_record, self.ledger, log).admit(used_rows, TABLE)

    def accept_script(self, smallest_batch: int | None) -> None:
        """Check a script's declared batch size, which is None if it declares none. A script's loop cannot be
        observed."""
        self.rules.policy.check_script(smallest_batch)

    def protection(self, terms: Terms, threads: int, log: ContextLogger, warn: Warn) -> Protection:
        """Return a new protection for accepted terms."""
        return self.safeguards.protection(terms, threads, log, warn, self._policy.secure_aggregation)

    @property
    def _policy(self) -> Policy:
        return self.rules.policy.spec

    @property
    def budget(self) -> pb.DifferentialPrivacy | None:
        """The differential privacy of the accepted terms; None if they have none."""
        return None if self._terms is None else self._terms.differential_privacy

    @property
    def private_metrics(self) -> bool:
        """Whether the accepted terms allow no exact metric."""
        return self._terms is not None and self._terms.private_metrics

    @property
    def _learners_add_noise(self) -> bool:
        return self._terms is not None and self._terms.learners_add_noise

    @property
    def masks_metrics(self) -> bool:
        """Whether the accepted terms let metrics leave only in masked totals."""
        return self._terms is not None and self._terms.masks_metrics

    @property
    def has_masks(self) -> bool:
        """Whether the learner can take part in masked totals."""
        return self._terms is not None and self._terms.secure_aggregation is not None and not self._terms.evaluator

    @property
    def adds_to_totals(self) -> bool:
        """Whether the learner adds all its metrics to masked totals, or the details of the result's."""
        return self.masks_metrics or (self.has_masks and not self.rules.metric_details)

    @property
    def protects_training_rows(self) -> bool:
        """Whether the policy requires differential privacy for the training rows.

        The controller decides who is an evaluator, so an evaluator must then not treat these rows as held-out rows.
        """
        return self._policy.differential_privacy is not None

    @property
    def hides_fractions(self) -> bool:
        """Whether evaluations and scripts only report that they advance. A fraction reveals their number of batches."""
        return self.rules.hides_sizes or self._learners_add_noise

    def allows_regression_details(self, *, masked: bool) -> bool:
        return self._policy.allows_regression_details(masked=masked)

    @property
    def allows_baseline(self) -> bool:
        """Whether a local baseline may be trained. It has no noise, so its metrics would undo differential privacy."""
        return self.budget is None

    # ---- what is asked for

    def begin_sums(
        self,
        terms: Terms,
        rows: int | None,
        log: ContextLogger,
        warnings: PendingWarnings,
        used_rows: Callable[[], UsedRows] | None = None,
        varies: Callable[[str], bool] = lambda column: False,
    ) -> AnalysesGate | StatisticsGate:
        """Check that the learner may contribute to sums, and return the object that checks each of its answers.

        Call that object's `begin_answer` before an answer is computed, and `release_answer` afterwards. These also
        raise ValueError. `rows` is the number of the site's own training rows, or None for an aggregator. For
        `used_rows` and `varies`, see `StatisticsNeeded`.
        """
        # Imported only here, because learners without a table start faster without pydantic.
        from metisfl_learner.privacy.analyses import AnalysesGate
        from metisfl_learner.privacy.questions import StatisticsGate
        from metisfl_learner.privacy.similar_rows import SimilarRows

        similar_rows = SimilarRows(terms, self.rules, self._row_record, self.ledger, log, self._file_record)
        if terms.analyses:
            assert used_rows is not None or rows is None
            return AnalysesGate(
                policy=self._policy,
                record=self.record,
                ledger=self.ledger,
                similar_rows=similar_rows,
                used_rows=used_rows,
                learner_id=terms.learner_id,
                masked=terms.is_masked,
                min_rows=floors.min_rows(self.rules, terms),
            )

        @cache
        def accept_rows() -> None:
            if used_rows is not None:
                used = used_rows()
                similar_rows.admit_file(used)
                if any(used.sets.values()):
                    self.accept_rows([used], log)

        gate = StatisticsGate(
            terms=terms,
            rules=self.rules,
            approval=self._approval,
            questions=self._questions,
            budgets=self._budgets,
            ledger=self.ledger,
            log=log,
            warnings=warnings,
            is_aggregator=rows is None,
            varies=varies,
            accept_rows=accept_rows,
        )
        if not terms.evaluator:
            gate.begin(rows)
        return gate

    @cached_property
    def _questions(self) -> Questions:
        """The count of questions for statistics. It is kept, so that a collection counts once after a reconnection."""
        from metisfl_learner.privacy.questions import Questions

        return Questions(self._policy, self.record)

    def begin_initialising(self) -> None:
        """Check that the learner may send the initial model. Also raises EncryptionError."""
        if self._approval is not None:
            self._approval.check_initial_model()
        self.rules.policy.check_initial_model()
        if self.ledger.counts[TRAINING] or self.ledger.counts[EVALUATING]:
            self.safeguards.check_untrained()

    def begin_evaluation(self, task: pb.Task) -> None:
        """Check an evaluation against the approval and the policy, count it, and record it in the ledger."""
        if self._approval is not None:
            self._approval.check_evaluation(self.ledger.counts[EVALUATING])
        self.rules.policy.check_received_values(task.instruction.values)
        self.record.count("evaluations", self._policy.max_evaluations)
        self.ledger.write(EVALUATING, taskId=task.task_id, modelVersion=task.model_version, **instruction_fields(task))

    def begin_training(self, task: pb.Task, log: ContextLogger) -> None:
        """Check a training against the approval and the policy, count it, and record it in the ledger.

        Without a policy, the training's settings are logged whenever they change.
        """
        settings = {name: value for name, value in fields_of(task.training).items() if name != "seed"}
        if self._approval is not None:
            self._approval.check_training(task, self.ledger.counts[TRAINING])
        if not task.gradient_step:
            self.check_fine_tuning()
        self._examples_in_steps = floors.examples_in_steps(task.training, is_gradient_step=task.gradient_step)
        if self._examples_in_steps is not None:
            self._check_floor(self._examples_in_steps)

        self.rules.policy.check_training(task.training)
        if task.gradient_step:
            self.rules.policy.check_gradient_step()
        self.rules.policy.check_received_values(task.instruction.values)
        self.record.count("trainings", self._policy.max_trainings)

        if self.rules.logs_requests:
            text = ", ".join(f"{name} {value}" for name, value in settings.items())
            if text != self._logged_settings:
                self._logged_settings = text
                log.info("the federation asks for training with %s", text)

        options = {"localBaseline": task.local_baseline, "gradientStep": task.gradient_step}
        chosen = {name: True for name, is_set in options.items() if is_set}
        self.ledger.write(
            TRAINING, taskId=task.task_id, round=task.round, **settings, **chosen, **instruction_fields(task)
        )

    def begin_private_steps(self, steps: ChargedSteps, examples: int) -> int:
        """Check DP-SGD steps against the policy's minimum sizes, and return the number of rows that they count as
        using.

        The steps draw secret samples from `examples` rows. With strong noise, they count as using all rows. With weak
        noise, only the expected size of the samples counts.
        """
        if self.rules.policy.relies_on_noise(self.budget, steps.shared):
            self.rules.policy.check_examples(examples)
            self.rules.policy.check_steps(examples, smallest=examples)
            return examples

        sample_size = round(steps.rate * examples)
        used_rows = min(examples, steps.count * sample_size)
        self.rules.policy.check_samples(used_rows, sample_size)
        return used_rows

    def charge(self, task: pb.Task, steps: ChargedSteps, context: LearnerContext) -> Charge:
        """Charge the privacy budgets for a training, record that in the ledger, and return the charge.

        Raises OutOfBudgetError if the federation's budget is spent.
        """
        assert self._terms is not None
        assert self._budgets is not None
        plan = task.privacy
        charge = self._budgets.charge(
            self._terms,
            steps,
            known=plan.divergences,
            warn=context.warn,
            reported=plan.reported_epsilon,
            has_unreported=plan.has_unreported,
        )

        noise = charge.noise_multiplier
        epsilon = charge.spent.epsilon
        context.logger.info("%d steps with noise multiplier %.3g; ε %.3g is spent", steps.count, noise, epsilon)
        shares = {} if steps.shared is None else {"shares": steps.shared.shares}
        self.ledger.write(
            "charge",
            taskId=task.task_id,
            steps=steps.count,
            samplingRate=steps.rate,
            noiseMultiplier=noise,
            epsilon=epsilon,
            **shares,
        )
        return charge

    def begin_merging(self, task: pb.Task) -> None:
        self.rules.policy.check_merge()
        self.ledger.write("merging", taskId=task.task_id, round=task.round, updates=len(task.updates))

    @property
    def allows_gradient_steps(self) -> bool:
        return bool(self._policy.gradient_steps)

    @property
    def allows_fine_tuning(self) -> bool:
        return self._terms is None or floors.allows_fine_tuning(self.rules, self._terms)

    def check_fine_tuning(self) -> None:
        """Check a training that can change more than a linear head."""
        if self._terms is not None:
            floors.check_fine_tuning(self.rules, self._terms)

    def usage(self) -> Usage | None:
        """Return a new count of the rows of one training; None if the policy does not depend on them."""
        if not self.rules.policy.limits_rows:
            return None
        return Usage(self._policy.min_batch_size)

    # ---- what has happened

    def release_code(self, entrypoint: str, code: Code) -> str:
        """Record the learner's code in the ledger, and return its digest for the Join request.

        The names of its files stay at the site, except in `release_error`.
        """
        self._code_files = {path: name for name, path in code.files.items()}
        if code.sha256:
            self.ledger.write("code", entrypoint=entrypoint, sha256=code.sha256, files=sorted(code.files))
        return code.sha256

    def release_capabilities(self, capabilities: Sequence[pb.Capability.ValueType]) -> list[pb.Capability.ValueType]:
        """Return the capabilities to announce in Join, so that the controller does not ask what the policy refuses."""
        is_allowed = {
            pb.CAPABILITY_MODEL_CELLS: self.allows_regression_details(masked=True),
            pb.CAPABILITY_UNMASKED_CELLS: self.allows_regression_details(masked=False),
        }
        return [number for number in capabilities if is_allowed.get(number, True)]

    def release_model_statistics(self, statistics: ModelStatistics) -> Sequence[str]:
        """Return the tensors of the initial model that stay at the site, because a masked sum will fit them.

        If there is no such sum, all are sent, which needs a site's consent.
        """
        is_masked = self._site.is_group_masked or (self._terms is not None and self._terms.is_masked)
        if is_masked and statistics.averaged:
            return statistics.averaged
        floors.check_model_statistics(self.rules, statistics)
        return ()

    def release_size(self, size: DataSize) -> DataSize:
        """Return what may be sent about the size of the learner's data. This method does not write to disk.

        The number of usable rows describes rows that the learner does not use. No privacy budget covers them, and a
        policy's checks have not seen them. An evaluator's count can include the rows that learners train on. The number
        of partitions is the controller's own choice.
        """
        if self.rules.hides_sizes or self._learners_add_noise:
            return size._replace(usable_rows=None, rows_without_target=0)
        return size

    def release_error(self, error: Exception, *, share_text: bool) -> str:
        """Return the text about an error that is sent to the controller. This method does not write to disk.

        The text can name the last line of the released code that led to the error. With differential privacy it does
        not, because the line can depend on an example.
        """
        cause = error.origin if isinstance(error, ReportedError) else error
        locations = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(cause.__traceback__)]
        if isinstance(cause, SyntaxError) and cause.filename and cause.lineno:
            locations.append((cause.filename, cause.lineno))

        place = ""
        if self.budget is None:
            for file, line in locations:
                if name := self._code_files.get(Path(file)):
                    place = f"{name}, line {line}"
        return shareable_text(error, share_text=share_text, place=place)

    def release_histogram(
        self,
        model: Buffer,
        examples: int,
        histogram: Callable[[], Sequence[int]],
        warn: Warn,
        limit: float | None = None,
    ) -> list[pb.MetricSums]:
        """Return the noisy sums of a learner's own evaluation with private metrics, or none if they must not be sent.
        `histogram` evaluates the model on `examples` examples. `limit` is `TableAccess.error_limit`."""
        policy_allows = self.rules.policy.allows_histogram(examples, has_errors=limit is not None)
        if not (self.rules.share_sums and policy_allows):
            warn(
                "MetricsWithheld",
                "private metrics are not sent with --no-sums or shareSums: false, if the policy's metrics lack one of "
                f"{', '.join(METRICS)} or a regression's rmse, or of fewer examples than its minExamples",
            )
            return []

        assert self._terms is not None
        assert self._budgets is not None
        sums = NoisyAnswers(self._terms, self._budgets, self.ledger, warn).metrics(model, histogram)
        if sums is None:
            warn("MetricsWithheld", "the privacy budget of the held-out examples is spent; see evaluatedVersions")
            return []
        if limit is not None and len(sums.values) == 2:
            sums.values[:] = as_squared_errors(sums.values, examples, limit)
        return [sums]

    def release_rows(self, task: pb.Task, usage: Usage | None, warn: Warn) -> int:
        """Check the rows that a training or a baseline has used against the policy, and return their number.

        `usage` is the count after the training. The result is 0 if the rows were not counted.
        """
        if usage is None:
            return 0
        if usage.observed:
            self._record_and_check_rows(task, usage.examples, usage.smallest_step)
            return usage.examples
        self._report_unobserved_steps(task, warn, "the training loop does not take its batches from task.batches()")
        return 0

    def release_group_rows(self, task: pb.Task, examples: int, warn: Warn) -> None:
        """Check the number of rows behind an aggregator's update against the policy.

        `examples` is the total that its learners have counted, or 0 if one of them has not counted.
        """
        if not self.rules.policy.limits_rows:
            return
        if examples:
            self._record_and_check_rows(task, examples, smallest=None)
        else:
            self._report_unobserved_steps(
                task, warn, "a learner of the group has a loop of its own, or runs on another machine"
            )

    def _record_and_check_rows(self, task: pb.Task, examples: int, smallest: int | None) -> None:
        step = {} if smallest is None else {"smallestStep": smallest}
        self.ledger.write("usage", taskId=task.task_id, observed=True, examples=examples, **step)
        self.rules.policy.check_steps(examples, smallest)

    def _report_unobserved_steps(self, task: pb.Task, warn: Warn, cause: str) -> None:
        self.ledger.write("usage", taskId=task.task_id, observed=False)
        warn(
            "StepsNotObserved",
            f"{cause}, so its steps cannot be observed: the policy's minExamples only applies to the number of "
            "examples that it reports, and minBatchSize only to training.batchSize",
        )

    def release_update(self, report: pb.TrainingReport, warn: Warn, persons: int | None = None) -> None:
        """Check an update's report, and remove from it what must not be sent. `persons` is the number of
        persons in the training rows, if it is known. Also raises LearnerError."""
        # An aggregator's group may still run on earlier terms.
        if self.budget is not None and report.privacy.epsilon > self.budget.epsilon:
            raise LearnerError("the group has a larger privacy budget than the federation; run `metisfl join` again")
        if self.masks_metrics:
            del report.metrics[:], report.undefined_metrics[:]
        if self._keeps_losses or self.totals.has_masked_losses:
            losses.drop(report.metrics)
        if not self.rules.metric_details:
            take_cells(report.metrics, report.undefined_metrics)
        self.rules.policy.check_examples(report.examples)
        self.rules.policy.check_sent_values(report.values)
        self.rules.policy.drop_metrics(report, warn)
        self._check_floor(report.examples)
        # Masks do not hide the loss of a training, which a single step computes from a single batch.
        trained_examples = min(report.examples, self._examples_in_steps or report.examples, persons or report.examples)
        withhold_metrics(report, trained_examples, floors.min_training_examples(self.rules), warn)
        if not self.rules.metric_details:
            take_shares(report.metrics, report.examples, self._min_count, rounds=False, with_bounds=False)

        if self.rules.policy.group is None:
            report.used_examples = 0  # Only the site's own aggregator gets it.
        if not self.rules.share_metrics:
            report.metrics_for_means.extend(report.metrics)
            del report.metrics[:], report.undefined_metrics[:]

    def release_evaluation(
        self,
        evaluation: pb.Evaluation,
        warn: Warn,
        *,
        protected: bool,
        persons: NDArray[np.int64] | None = None,
        rows: int = 0,
        model_digest: Callable[[], str] = str,
        masks_losses: bool = False,
        count_events: Callable[[], float | None] | None = None,
    ) -> None:
        """Remove from an evaluation what must not be sent. `protected` says whether updates have masks, encryption or
        noise. `persons` is `Description.held_out_persons`. `rows` is needed if the evaluation counts persons instead.
        `model_digest` identifies the evaluated model, which learners with identity keys compare before they open a
        total. `masks_losses` is that of the task. `count_events` is called if no sums count the events."""
        is_exact = not (self.masks_metrics or self.private_metrics)
        events = losses.held_out_events(evaluation, count_events) if is_exact else None
        has_trusted_noise = self.private_metrics and self.rules.trusts_noise(self.budget)
        if persons is not None and not has_trusted_noise:
            withhold_metrics(evaluation, int(persons.sum()), self.rules.min_persons, warn)
        if self.private_metrics:
            without_exact_metrics = pb.Evaluation(
                task_id=evaluation.task_id,
                model_version=evaluation.model_version,
                examples=evaluation.examples,
                sums=[sums for sums in evaluation.sums if sums.name == NOISY_COUNTS],
                only_for_means=True,
            )
            evaluation.CopyFrom(without_exact_metrics)
        elif self.masks_metrics:
            self._hold_for_total(evaluation, warn, model_digest())
        self.rules.policy.drop_metrics(evaluation, warn)
        if not has_trusted_noise:
            withhold_metrics(evaluation, evaluation.examples, self.rules.floors.min_examples, warn)
        if not self.rules.share_metrics:
            evaluation.only_for_means = True
            # No mean needs these.
            del evaluation.undefined_metrics[:], evaluation.local_baseline[:]
        if not self.rules.share_sums:
            del evaluation.sums[:]
        if not (self.rules.metric_details or self.masks_metrics):
            self._keep_details(evaluation, persons, rows or evaluation.examples, model_digest)
        if events is None:
            self._keeps_losses = False
        else:
            has_few_events = events < self._least_rows(persons) and not self.rules.metric_details
            self._keep_losses(evaluation, warn, model_digest, has_few_events=has_few_events, is_asked=masks_losses)

        self._withhold_tokens(evaluation)
        self._hide_small_counts(evaluation, warn, persons)
        if protected and any(sums.name == AUC for sums in evaluation.sums):
            message = "the histograms behind auc have neither masks nor noise, and nearly list a small site's labels"
            warn("ScoresNotMasked", f"{message}; --no-sums, or shareSums: false in site.yaml, withholds them")

    def release_validation(
        self, evaluation: pb.Evaluation, outcomes: Outcomes, model_digest: Callable[[], str]
    ) -> None:
        """Add to a released evaluation what may leave for its validation, and keep the sums that need masks."""
        is_private = self._learners_add_noise or self.private_metrics
        if is_private or evaluation.examples < self.rules.min_examples:
            return
        if outcomes.persons is not None and len(np.unique(outcomes.persons)) < self.rules.min_persons:
            return
        evaluation.validation.SetInParent()  # Even an empty one lets the result say why it has no intervals.
        if not self.rules.intervals:
            return
        if not self._policy.subgroups:
            outcomes = replace(outcomes, subgroups=None)
        needs_masks = self.masks_metrics or not self.rules.metric_details
        shows_own = self.rules.share_metrics and not self.masks_metrics
        allows = self.rules.policy.allows_metric

        def allows_own(metric: str) -> bool:
            # Even a rounded loss could be subtracted from the total of the losses.
            return shows_own and allows(metric, masked=False) and not (self._keeps_losses and is_loss(metric))

        # The publication of a study without a table has the usual limit.
        min_count = self._min_count if self._terms and self._terms.table else max(self._min_count, MIN_COUNT)
        message = validation_message(
            outcomes,
            min_count,
            allows_cells=self.rules.metric_details,
            allows_sums=lambda metric: self.rules.share_sums and allows(metric, masked=needs_masks),
            allows_own=allows_own,
            offers_fine_scores=bool(self._policy.fine_scores and self._terms and self._terms.reads_fine_scores),
        )
        if needs_masks:
            if message.sums and self.adds_to_totals:
                self.totals.keep_validation(evaluation, message, model_digest())
            message.ClearField("sums")
        if message.shapes or message.own:
            evaluation.validation.CopyFrom(message)

    def _hold_for_total(self, evaluation: pb.Evaluation, warn: Warn, model_digest: str) -> None:
        """Keep the metrics that may be added to a masked total, and leave only their names in the evaluation."""
        self.rules.policy.drop_metrics(evaluation, warn, masked=True)
        if not self.rules.share_sums:
            del evaluation.sums[:]
        self._withhold_tokens(evaluation, masked=True)
        evaluation.CopyFrom(self.totals.hold(evaluation, self._min_count, model_digest))

    def _withhold_tokens(self, evaluation: pb.Evaluation, *, masked: bool = False) -> None:
        """Keep only the numbers of tokens whose metrics leave, and only if the sums of perplexity may leave too.

        Those sums have the same number, so a policy allows nothing new.
        """
        is_allowed = self.rules.share_sums and self.rules.policy.allows_metric(PERPLEXITY, masked=masked)
        released = {metric.name for metric in evaluation.metrics}
        if masked:  # A total does not show at which site a metric is undefined.
            released.update(evaluation.undefined_metrics)
        for name in list(evaluation.tokens):
            if name not in released:
                del evaluation.tokens[name]
            elif not is_allowed:
                evaluation.tokens[name] = UNKNOWN

    def _keep_details(
        self, evaluation: pb.Evaluation, persons: NDArray[np.int64] | None, rows: int, model_digest: Callable[[], str]
    ) -> None:
        """Keep back what is finer than the values of metrics, and name what may be added to the result's total.

        Only metrics that may also be sent are kept. With the other sites' values, a total would show any further one.
        """
        details = take_details(evaluation)
        min_count = self._least_rows(persons)
        # The other sites' exact shares could be subtracted from the total, which would give this site's.
        in_total = self.adds_to_totals
        shares = take_shares(evaluation.metrics, rows, min_count, rounds=in_total, of_tokens=evaluation.tokens)
        take_shares(evaluation.local_baseline, rows, min_count, rounds=in_total, of_tokens=evaluation.tokens)
        if in_total:
            details.metrics.extend(shares)
        if not (details.metrics or details.sums):
            return
        # The bins of an aggregator's learners may be merged already, and a total would then understate the error.
        is_merged = any(metric.name == calibration.AT_MOST for metric in evaluation.metrics)
        if is_merged or not self.rules.policy.allows_metric(CALIBRATION, masked=True):
            for sums in [sums for sums in details.sums if sums.name == CALIBRATION]:
                details.sums.remove(sums)

        evaluation.held.min_count = min_count
        evaluation.held.sizes.update(sizes_of(details))
        if in_total:
            self.totals.keep_details(details, model_digest())

    def _keep_losses(
        self,
        evaluation: pb.Evaluation,
        warn: Warn,
        model_digest: Callable[[], str],
        *,
        has_few_events: bool,
        is_asked: bool,
    ) -> None:
        """Keep back a classifier's losses if this site or another has few events, and offer them for a total."""
        has_totals = self.has_masks and self._terms is not None and self._terms.adds_up_losses
        if has_totals:
            self._keeps_losses = has_few_events or is_asked or self.totals.has_masked_losses
            if names := losses.names_in(evaluation):
                evaluation.losses.CopyFrom(
                    pb.LossOffer(names=names, kept=self._keeps_losses, few_events=has_few_events)
                )
        else:
            # Updates that the coordinator can read show more than their loss does.
            shows_updates = self._terms is not None and floors.needs_consent(self.rules, self._terms)
            self._keeps_losses = has_few_events and not shows_updates
        if not self._keeps_losses:
            return

        kept = losses.take(evaluation)
        if has_totals:
            self.totals.keep_losses(kept, model_digest())
        elif kept.metrics:
            warn("MetricsWithheld", losses.WITHHELD)

    def _least_rows(self, persons: NDArray[np.int64] | None) -> int:
        """Return the fewest held-out rows that are no small count of persons."""
        return self._min_count if persons is None else least_rows(persons, self._min_count)

    def _hide_small_counts(self, evaluation: pb.Evaluation, warn: Warn, persons: NDArray[np.int64] | None) -> None:
        """Hide small counts in the sums of those pooled metrics that respect `table.minCount`."""
        # Go backwards, so that deleting an entry does not shift those that are still to come.
        for index, metric_sums in reversed(list(enumerate(evaluation.sums))):
            if (hide := POOLED_METRICS[metric_sums.name].without_small_counts) is None:
                continue
            min_count = self._least_rows(persons)
            exact = sums_of(metric_sums.name, metric_sums.values)
            released = hide(exact, min_count)
            if released is None:
                warn("MetricsWithheld", f"{metric_sums.name} is not sent: it would show a count below table.minCount")
                del evaluation.sums[index]
                continue

            metric_sums.values[:] = released.ravel()
            if metric_sums.name == CALIBRATION and calibration.hides_error(exact, released):
                message = "bins of calibration with a count below table.minCount are merged, so errors cancel"
                warn("CalibrationMerged", f"{message}; {calibration.AT_MOST} is an upper bound of the true error")
                # An aggregator may already have the bound of its learners, from before they merged their bins.
                if all(metric.name != calibration.AT_MOST for metric in evaluation.metrics):
                    bound = calibration.upper_bound(exact)
                    evaluation.metrics.add(name=calibration.AT_MOST, value=bound, examples=metric_sums.examples)

    @property
    def _min_count(self) -> int:
        """The `table.minCount` of the federation or of the site, whichever is larger."""
        table = self._terms.table if self._terms else ""
        own_min_count = self.rules.min_count or 1
        if not table:
            return own_min_count
        # Imported only here, because learners without a table start faster without pydantic.
        from metisfl.spec.derived import read_table

        return max(read_table(table).min_count, own_min_count)


def _log_what_policy_leaves_open(rules: SiteRules, terms: Terms, log: ContextLogger) -> None:
    """Tell the steward what these terms let happen that they may not expect."""
    policy = rules.policy.spec
    if terms.evaluator and policy.differential_privacy is not None:
        log.warning(
            "this learner is an evaluator, and the policy's differentialPrivacy does not cover the examples that its "
            "class evaluates: it sends their exact metrics. To prevent that, set the policy's maxEvaluations to 0"
        )
    # A steward who requires masks may believe that only totals over several sites leave the site.
    sends_exact_metrics = policy.metrics != [] and not (terms.masks_metrics or terms.private_metrics)
    if policy.secure_aggregation is not None and sends_exact_metrics:
        log.info(
            "the policy requires masks, but the site's own metrics leave without them; `metrics: []` in the policy "
            "withholds them, and `maskedMetrics` allows totals"
        )
    if rules.logs_requests and terms.parameters:
        log.info("the federation sets the parameters %s", dict(sorted(terms.parameters.items())))


def _check_expressions_and_analyses(rules: SiteRules, terms: Terms) -> None:
    """Check the federation's expressions (`where` and `derived`), its date and its analyses, if it has any."""
    if terms.has_expressions or terms.splits_by_time or has_texts(terms.table):
        _check_recipe(terms)
    if terms.analyses:
        # Imported only here, because other learners start faster without pydantic.
        from metisfl_learner.privacy.analyses import check_analyses

        check_analyses(terms, rules)


def _check_recipe(terms: Terms) -> None:
    """Raise FatalError if the federation's expressions are invalid. A site does not rely on the controller's
    validation."""
    from metisfl.spec.derived import recipe_of

    try:
        recipe = recipe_of(terms.table_spec)
    except ValueError as error:
        raise FatalError(ExitCode.REFUSED, f"this learner cannot read the federation's expressions: {error}") from error
    if terms.analyses and recipe.table.time is not None:
        raise FatalError(ExitCode.REFUSED, "the federation has both analyses and table.time")
    if terms.analyses and recipe.texts:
        raise FatalError(ExitCode.REFUSED, "the federation has both analyses and texts")
    if recipe.table.counts_buckets and terms.encryption is not None and terms.encryption.scheme == Scheme.SWARM:
        raise FatalError(ExitCode.REFUSED, "a swarm hides updates, but would not hide the counts of hashed words")
    if terms.differential_privacy is not None and (problem := next(recipe.against_noise(), None)):
        raise FatalError(ExitCode.REFUSED, problem)
