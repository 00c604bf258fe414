"""Warnings: problems that do not end a federation, but may make its result worse or less private than expected."""

from enum import StrEnum

from metisfl.faults import Fault


class WarningReason(StrEnum):
    """The reasons of all built-in warnings. `hack/api-docs` lists them in docs/reference/warnings.md.

    Whatever changes a model or a reported number gets a row here, not only a line in a log. The learner's code names a
    reason by its value, because this package imports pydantic; a test checks those names. Users' learners and other
    releases may send reasons that are not listed.
    """

    # The controller

    MOCK_RUN = "MockRun"
    """`metisfl run --mock` has invented the rows, so the results say nothing about any real data."""
    NEVER_CONTRIBUTED = "NeverContributed"
    """No update of this learner is in the model. With secret participants: no update of any learner is."""
    LEARNER_LOST = "LearnerLost"
    """A learner that had contributed has failed or stopped responding, and rounds were committed without it. With
    masks, a learner that restarts before its upload can still take part, because all learners then exchange new keys
    and upload again, at most once in a round. With differential privacy or overSelect, or if a contributing learner has
    left, the learners repeat this exchange only if the round would otherwise miss its quorum."""
    NO_PROGRESS = "NoProgress"
    """A learner is connected, but its work has not advanced for unusually long, so it may hang. The warning is
    withdrawn when the work advances again."""
    TASK_FAILED = "TaskFailed"
    """A learner could not train, for example because its code raised an exception or its weights became NaN."""
    TASK_REFUSED = "TaskRefused"
    """A site's policy has refused a training task, or the creation of the initial model."""
    TASK_REPEATED = "TaskRepeated"
    """A learner's code or script crashed, and succeeded in a second attempt at the same task. A task gets no second
    attempt if it spends a privacy budget, was refused by an adapter, returns NaN, or has overwritten the weights that
    it was given."""
    EXAMPLES_LEFT_OUT = "ExamplesLeftOut"
    """The result, which is the best version or else the final one, lacks recent training by some learners, whatever the
    cause. The message gives their share of all training examples. With protocol Asynchronous or rule FedRec, a learner
    counts as missing once it has been silent for five of its usual turns. An asynchronous learner also does if it has
    less than a quarter of the weight that aggregation.weighting gives it. Learners that were removed, or that the
    selection has passed over, do not count. This warning does not occur if participants are secret, or in a simulation
    whose clients take turns to connect."""
    LOSS_HAS_RISEN = "LossHasRisen"
    """The run's result may be unusable, but the evidence is too weak for the fault ModelDiverged. Its loss is above
    90 % of the first loss, and also more than four times the lowest loss; if the training loss has risen too, 1.5 times
    is enough. Or the training loss has grown tenfold, and the held-out loss has fallen by less than 10 %. Or the loss
    has doubled only in training, or only for the learners or the evaluators. The checks use the metric `loss`, or the
    only metric whose name ends with `loss` or `loss_epoch`. A run is not checked if it reports no loss, as with private
    metrics, or several of which none is named `loss`."""
    UPDATE_REFUSED = "UpdateRefused"
    """The controller, or in a swarm the learner that merges, could not use a learner's update."""
    EVALUATION_FAILED = "EvaluationFailed"
    """A learner could not evaluate a version, so the metrics do not cover its examples."""
    METRIC_LEFT_OUT = "MetricLeftOut"
    """A learner's metric is NaN, infinite or missing, so the federation's metric does not cover its examples."""
    TRAINING_METRIC_LEFT_OUT = "TrainingMetricLeftOut"
    """A metric of a learner's training is NaN or infinite, so the mean of the round does not include it."""
    VERSIONS_SKIPPED = "VersionsSkipped"
    """An evaluator was too slow, and skipped some versions. This affects the evaluators' mean, the choice of the best
    version, or when the run ends."""
    POOLED_METRICS_INCOMPLETE = "PooledMetricsIncomplete"
    """A metric that is computed from sums over all sites, such as auc, leaves out a learner that withheld its sums, or
    whose sums were not finite. Masked metrics leave out a site that has joined late or does not allow them. They
    are missing while a site is absent, and if an earlier study has a total of the model over other sites."""
    MODEL_UNCHANGED = "ModelUnchanged"
    """After a round, the model is exactly the same as before it."""
    BEST_VERSION_MISSING = "BestVersionMissing"
    """No model version has the metric of evaluation.best, or the best version was deleted before that field was set.
    Or the model had already peaked when the evaluating sites changed, and that version was not evaluated again.
    Or the last versions have no masked metrics, because a site was absent, and too few sites could vote on them. Or the
    best version was evaluated on fewer examples than the last one."""
    VALUES_CLIPPED = "ValuesClipped"
    """Secure aggregation: a learner's update exceeded the clippingRange that the spec sets, and was clipped."""
    DOMINANT_WEIGHT = "DominantWeight"
    """Secure aggregation: one learner had at least 90 % of the total weight in a round, so the sum reveals most of its
    update."""
    WRONG_SHARE = "WrongShare"
    """Secure aggregation: a learner sent an invalid secret share during unmasking. The share was ignored."""
    MERGE_FAILED = "MergeFailed"
    """Swarm: a learner was lost, was late or failed in its turn to merge, so the next learner was asked to merge the
    updates."""
    SETTINGS_CHANGED = "SettingsChanged"
    """Fields that are normally immutable differ from the values in the archive or volume claim from which the run
    continues, or a study with analyses was edited. The warning also occurs if `--resume` continues a run with other
    settings. The message then lists them, with the first round in which they applied. Changes before the initial model
    exists cause no warning."""
    PARTITIONS_CHANGED = "PartitionsChanged"
    """The data is divided differently than in earlier rounds, so rows have moved between learners. Or a new learner
    has found other data than those with which it divides a source, or a group does not read its share of a mounted
    folder."""
    EARLIER_PRIVACY_UNKNOWN = "EarlierPrivacyUnknown"
    """The controller cannot know how much privacy budget has already been spent on the learners' rows, so the true ε
    may exceed the reported one. There are five causes. (1) The run began from an archive, a kept volume, or a model
    that another federation has trained. (2) Rows have moved between learners, or several learners name the same dataset
    in their policies (DatasetShared). (3) A learner has lost track of a cost that the controller does not know either
    (BudgetRecordLost), such as that of private metrics or of a training task that it has not reported. (4) A learner
    that joined late may be an earlier learner under a new name, which has not reported its last training task or has
    already evaluated the same version. (5) The run was restored from a backup. If only external sites know the cost,
    this cause ends when all have reported it."""
    RESTORE_NOT_CONFIRMED = "RestoreNotConfirmed"
    """The run was restored from a backup, which does not know who was revoked since. External sites wait until
    security.confirmedRestore is the code in the message."""
    STATE_NOT_STORED = "StateNotStored"
    """A custom rule changes a class attribute or a global variable. The change is lost if the controller restarts."""
    CHANGE_IGNORED = "ChangeIgnored"
    """The controller cannot use its changed configuration, and continues with the earlier one."""
    CODE_CHANGED = "CodeChanged"
    """The code in learner.sourceRef was replaced after some rounds, or a learner has rejoined with different code."""
    CODE_DIFFERS = "CodeDiffers"
    """Learners have joined with other code than the coordinator or other learners. Set learner.sameCode to refuse such
    learners. In a local run, it can also mean that create_predictor() raised an exception."""
    MODEL_NOT_RECEIVED = "ModelNotReceived"
    """Sites have asked for the final model with `metisfl join --output`, or need it for a script or for personal
    layers, and have not stored it."""
    INACTIVE_TIME_COUNTED = "InactiveTimeCounted"
    """termination.maxDurationSeconds ended the run, but the run was suspended or down for at least a tenth of that
    time. Such periods count towards the limit."""
    TENSORS_SKIPPED = "TensorsSkipped"
    """The file of spec.initialModel has tensors that the learners' model does not have."""
    TRACKING_FAILED = "TrackingFailed"
    """Metrics could not be sent to a tracker. The controller keeps trying, and removes this warning if it succeeds."""
    TRANSFER_PROCESS_REPLACED = "TransferProcessReplaced"
    """One of controller.transferProcesses has ended or stopped answering, so learners lost their connections for a
    moment. Their transfers resume. If this recurs, read the controller's log, and check its memory limit."""
    STATISTICS_INCOMPLETE = "StatisticsIncomplete"
    """The statistics of spec.table were collected without some learners."""
    VALUES_WITHHELD = "ValuesWithheld"
    """The statistics of a column leave out learners that have fewer than table.minCount values in it. With secure
    aggregation, a column gets no statistics if fewer than minContributors learners have it."""
    VALUES_MERGED = "ValuesMerged"
    """With secure aggregation, fewer than minContributors sites have certain values of a column. The statistics
    therefore merge these categories with others, or give only the order of magnitude of a numeric column."""
    DISCLOSURE_NOT_CHECKED = "DisclosureNotChecked"
    """Only in stored runs: a learner could not report which values of each column occur at its site, so the statistics
    may show sums of fewer than minContributors sites."""
    ANALYSES_INCOMPLETE = "AnalysesIncomplete"
    """The results of spec.analyses do not include the rows of some learners."""
    STATISTICS_TOO_NOISY = "StatisticsTooNoisy"
    """Private statistics: the noise is larger than the spread of a column. The column is therefore divided by an upper
    bound on its spread, and its scaled values may be too small."""
    TOO_FEW_ROWS = "TooFewRows"
    """Private metrics: a metric is not shown, because the noise would give it an error above 0.05."""
    SPLIT_BY_POSITION = "SplitByPosition"
    """An earlier release began the run and held out rows by their position, so the tables must not change."""
    INITIAL_MODEL_NOT_RESULT = "InitialModelNotResult"
    """spec.initialModel is the global model of a run with named models. Or it is model.safetensors in the folder of an
    earlier release, which has the final version, and that run's result is another one."""
    SCALING_CHANGED = "ScalingChanged"
    """The model in spec.initialModel was trained with different derived columns, or with a scaling that cannot be
    kept: spec.table asks for another kind, or a column's values have changed greatly, as with another unit."""
    NO_METRICS = "NoMetrics"
    """The learners have evaluated a version, but no metric has arrived, usually because the sites' policies withhold
    them. The run then has no best version, and cannot end by a plateau or a target."""
    ROUND_REPEATED = "RoundRepeated"
    """Secure aggregation: the sum of a round could not be unmasked, or overflowed its 16-bit encoding, so the learners
    trained again. The controller detects an overflow from check values in the uploads. It can occur if a tensor changes
    16 times as much as in the previous round. Later rounds then use a wider range. A run that was restored from a
    backup also repeats rounds."""
    CONTROL_VARIATES_RESET = "ControlVariatesReset"
    """Scaffold: a learner lost its control variate or its weight in the average has changed, so all control variates
    restarted at zero."""
    TOO_MANY_WARNINGS = "TooManyWarnings"
    """Learners have reported more warnings than the list holds."""

    # Learners: state, tables and privacy

    LEARNER_STATE_AHEAD = "LearnerStateAhead"
    """The federation was rolled back, and a learner no longer has its own state from that round, only state from later
    rounds."""
    EVALUATION_STATE_LOST = "EvaluationStateLost"
    """An evaluation has changed `context.state` or, with overlap, other state that the learner keeps between rounds.
    The change is lost."""
    LEARNER_STATE_LOST = "LearnerStateLost"
    """State that a learner keeps between rounds, such as personal tensors, is missing or unreadable and starts anew.
    A large optimizer state that was not written may continue from another round instead."""
    LEARNER_STATE_AT_RISK = "LearnerStateAtRisk"
    """A learner keeps state between rounds, and would lose it with its pod, because its group has no `storage`."""
    LEARNER_STATE_NOT_SAVED = "LearnerStateNotSaved"
    """A learner could not write the state that it keeps between rounds, so its next task runs without it. A large
    optimizer state stays in memory until the learner restarts."""
    LOCAL_BASELINE_FAILED = "LocalBaselineFailed"
    """A learner's local baseline was not trained or evaluated, so the comparison with it is incomplete."""
    ROWS_DROPPED = "RowsDropped"
    """A learner does not use some of its rows. Your own code can report this; the built-in readers log such rows."""
    VALUES_MISSING = "ValuesMissing"
    """More than half of the values in a column of a site's table are missing, or all count as `other`. A column that
    is empty at a site causes `ValuesWithheld` instead, if statistics are collected. An `optional` input only needs
    table.minCount values."""
    VALUES_DIFFER = "ValuesDiffer"
    """A site's values in a numeric column look like those of the other sites in another unit, although it may just be
    larger or have other cases. A site with a policy sends this only with `table.reportUnits`."""
    COLUMN_CONSTANT = "ColumnConstant"
    """A numeric column has the same value in all rows of a site. That value may be a placeholder for something that the
    site does not measure. The warning never includes the value. A column with a heading such as site or hospital is
    exempt."""
    VALUES_TAKEN_AS_MISSING = "ValuesTakenAsMissing"
    """A value such as 0 is declared to mean "missing" in all columns of a table, but it is also a valid value in some
    of them."""
    VALUES_BEYOND_BOUNDS = "ValuesBeyondBounds"
    """With private statistics or metrics, values outside a column's declared bounds are clipped. Only the site's log
    and `metisfl check` show this warning."""
    SPLIT_CHANGED = "SplitChanged"
    """A site's data or its split has changed during a run, so the model may have been trained on held-out examples.
    With private metrics, the same rows may also have incurred the privacy costs of both training and evaluation."""
    TABLE_NOT_COMPARED = "TableNotCompared"
    """A site has restarted during the analyses, and cannot check that its table is the same as before. If the table has
    changed, the results are wrong."""
    SPLIT_ONE_SIDED = "SplitOneSided"
    """A site has so few rows or images, or such dates, that none is held out, or all are."""
    TABLE_NOT_COUNTED = "TableNotCounted"
    """A learner reads several tables, and only the first one is in the statistics."""
    PERSONS_NOT_COUNTED = "PersonsNotCounted"
    """A learner's held-out persons have several rows, and need a higher threshold for small counts than the statistics
    have. A cell of the confusion matrix may therefore describe fewer than minCount persons. That can happen to
    evaluators, to learners that join late, and if table.statistics is Disabled or Private. An external site that keeps
    its counts for the result's masked total raises the threshold instead."""
    BUDGET_RECORD_LOST = "BudgetRecordLost"
    """A learner no longer knows how much privacy budget it has spent, because its state directory was lost or restored
    from a backup. The controller knows only a part of that amount, so the reported ε is a lower bound."""
    DATASET_SHARED = "DatasetShared"
    """The site policies of several learners name the same dataset, so their privacy costs add up. The reported ε is
    then a lower bound."""
    NOISE_RAISED = "NoiseRaised"
    """A site adds more noise than the federation asks for, in order to stay within its own remaining privacy budget."""
    METRICS_WITHHELD = "MetricsWithheld"
    """A site does not send some metrics, for one of these causes. They are based on fewer examples than its policy's
    minExamples; they would reveal a count below table.minCount; or they are differentially private metrics that its
    policy or the privacy budget does not allow."""
    CALIBRATION_MERGED = "CalibrationMerged"
    """A site has merged calibration bins to give each at least table.minCount rows. The exact calibration error is
    therefore unknown, and the upper bound calibration_at_most is reported instead. The bound is the mean of the sites'
    own calibration errors. For a site that did not give this warning, 0.01 is added to its error, because merging can
    have changed the error by that much. A site policy that allows the metric calibration also allows
    calibration_at_most."""
    STEPS_NOT_OBSERVED = "StepsNotObserved"
    """A site's policy sets a minimum number of examples for training or for a batch. The learner cannot fully enforce
    it, because it cannot see which examples the training loop uses in each step."""
    BASELINE_WITHHELD = "BaselineWithheld"
    """A learner did not train the comparison model of evaluation.localBaseline, because it uses differential privacy or
    runs a script."""
    SCORES_NOT_MASKED = "ScoresNotMasked"
    """Updates are protected, but the histograms of scores from which auc is computed have neither masks nor noise."""

    # Learners: examples and settings

    EXAMPLES_NOT_COUNTED = "ExamplesNotCounted"
    """The number of examples in a stream, or behind a sampler, had to be assumed, so the site's weight may be wrong."""
    EXAMPLES_REPEATED = "ExamplesRepeated"
    """Examples may be used twice. An external site has the same path as other learners, and has not confirmed with
    `metisfl join -p` that the data is its own; a Flower evaluator may score training rows; or many near-duplicate
    images are on both sides of the split."""
    PARAMETER_NOT_READ = "ParameterNotRead"
    """A parameter was not read by any learner or evaluator that received it, so its name may be misspelt."""
    FILE_NOT_LISTED = "FileNotListed"
    """The learner's code reads a file of the project that learner.files does not list. The run keeps no copy of it, and
    pods and sites do not get it."""
    SETTING_IGNORED = "SettingIgnored"
    """A setting is not read or not applied, such as a field of spec.training in a script's own loop, or a Keras
    callback's monitor. The value that is used instead may be the same."""
    DEFAULT_SETTING_USED = "DefaultSettingUsed"
    """Flower: the client gets a default of spec.training, and a cluster cannot tell whether you have written it. A
    parameter of that name settles it."""
    TRAINED_OUTSIDE_MODEL = "TrainedOutsideModel"
    """A Flower client, or a second optimiser of a script, trains tensors outside the model. They are not sent to the
    controller."""
    METRIC_OF_LOCAL_MODEL = "MetricOfLocalModel"
    """Lightning: a module logs the best value of a metric so far. That value was reached by the site's locally trained
    model, not by any version of the global model. Scripts: `torch.save` writes the locally trained model inside the
    loop."""

    # Learners: scripts

    RANKS_DISAGREE = "RanksDisagree"
    """The ranks of a script return different metrics without their numbers of examples, so only the metrics of rank 0
    are reported."""
    SCRIPT_RESTARTED = "ScriptRestarted"
    """A script was started again, and does not continue exactly where it stopped, for example because its optimiser is
    not listed in `keep`."""
    SCRIPT_HANGS = "ScriptHangs"
    """A script did not finish a cancelled task within the time set by the parameter cancelSeconds, and was stopped."""

    # Learners: adapters

    NO_STEP_TAKEN = "NoStepTaken"
    """Training changed no weight, for example because mixed precision skipped all steps of the round."""
    GPU_NOT_USED = "GpuNotUsed"
    """A learner computes on the CPU, although its machine has a GPU or its parameter `device` names one."""
    OPTIMIZER_CHANGED = "OptimizerChanged"
    """The optimizer or its parameters no longer match the state that was saved in earlier rounds, so the optimizer
    starts with a new state."""
    AMBIGUOUS_CLASS_AXIS = "AmbiguousClassAxis"
    """PyTorch: the shape of the outputs does not show which axis has the classes; the default loss uses axis 1."""
    BATCH_NORM_IN_MICRO_BATCHES = "BatchNormInMicroBatches"
    """PyTorch: BatchNorm normalises each micro-batch separately, so the steps differ from those of whole batches."""
    LOSS_IN_MICRO_BATCHES = "LossInMicroBatches"
    """PyTorch: the loss that the model returns is not a mean over examples, so `micro_batch_size` changes the steps."""
    EXPORT_NOT_CHECKED = "ExportNotChecked"
    """PyTorch: an exported model or adapter could not be compared with the trained model."""
    EXPORT_NEEDS_CODE = "ExportNeedsCode"
    """Keras: `load_model` cannot build the exported model, so only `load_weights` reads the file."""
    NO_METRICS_LOGGED = "NoMetricsLogged"
    """Lightning: validation_step() logs no metrics."""
    ACCURACY_LEFT_OUT = "AccuracyLeftOut"
    """Keras: the metric 'accuracy' would be wrong for this model, and is not reported."""
    EVALUATED_IN_TRAINING_MODE = "EvaluatedInTrainingMode"
    """JAX: the held-out loss is computed with the loss function for training, so any dropout or batch statistics behave
    as in training."""
    CLASSES_BALANCED_LOCALLY = "ClassesBalancedLocally"
    """scikit-learn: class_weight='balanced' balances only the classes that a site has, and the site lacks some."""
    SITE_DIFFERENCES_IGNORED = "SiteDifferencesIgnored"
    """scikit-learn: the estimator centres each site's examples, so it cannot learn from differences between sites."""
    SCALER_DOES_NOT_FIT = "ScalerDoesNotFit"
    """scikit-learn: the federation's shared scaler produces far too large values in some of a site's columns, so
    training may diverge."""
    EARLIER_LAYOUT = "EarlierLayout"
    """The federation's stored model, from an earlier release or a Flower learner, confuses some parameters, statistics
    and constants. Clipping, server optimisers and codecs treat these tensors wrongly."""
    STEPS_ROUNDED = "StepsRounded"
    """The model's weights have 16 bits, and most steps of the first round were too small to change them."""
    INTEGERS_ROUNDED = "IntegersRounded"
    """A tensor that is sent in each round contains integers of 2^40 or more, which may be rounded when they are
    averaged."""

    # The simulator

    LEARNER_NOT_REPEATABLE = "LearnerNotRepeatable"
    """Simulation: a new instance of the learner trains differently from one that has trained before."""


FINAL_REASONS = (
    Fault.MODEL_DIVERGED,
    Fault.LEARNER_ALWAYS_FAILED,
    Fault.MODEL_NEVER_CHANGED,
    WarningReason.LOSS_HAS_RISEN,
    WarningReason.EXAMPLES_LEFT_OUT,
)
"""The warnings about a run's result. They no longer apply when a run is continued."""
