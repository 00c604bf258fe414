"""The built-in warnings that a learner sends in a private study, which has private statistics or private metrics.

That a warning occurs is an answer without noise. So a reason belongs here only if the values of rows do not decide it.
Every other warning stays in the site's log, including one that is added later.
"""

from metisfl.faults import Fault

_FROM_CODE_OR_SETTINGS = {
    Fault.APP_DIFFERS,
    Fault.PARAMETER_MISSPELT,
    Fault.SETTING_OVERRIDDEN,
    Fault.EXAMPLES_SHARED,
    Fault.ROWS_REPEATED,
    "BaselineWithheld",
    "BatchNormInMicroBatches",
    "DefaultSettingUsed",
    "EarlierLayout",
    "EvaluatedInTrainingMode",
    "EvaluationStateLost",
    Fault.FLOAT16_OPTIMIZER,
    Fault.GLOBAL_MODEL_IGNORED,
    Fault.LIGHTNING_HOOKS_IGNORED,
    Fault.LOSS_IS_SUM,
    "NoMetricsLogged",
    "OptimizerChanged",
    Fault.PARAMETER_NOT_IN_STATE,
    "ParameterNotRead",
    "ScoresNotMasked",
    "SettingIgnored",
    Fault.STATISTICS_IN_PARAMETERS,
    "StepsNotObserved",
    Fault.TERM_NOT_APPLIED,
    "TrainedOutsideModel",
}
_FROM_MACHINE_OR_FILES = {
    Fault.APP_FILES_SHARED,
    "BudgetRecordLost",
    "DatasetShared",
    "ExamplesRepeated",  # only between learners on the controller's own machine
    "FileNotListed",
    "GpuNotUsed",
    "LearnerStateAhead",
    "LearnerStateAtRisk",
    "LearnerStateLost",
    "LearnerStateNotSaved",
    "ScriptHangs",
    "ScriptRestarted",
    "SplitChanged",  # This reveals that the table has changed, but without it the reported ε would be too low.
    Fault.STORAGE_MISSING,
    "TableNotCompared",
    "TableNotCounted",
}
_FROM_WHAT_IS_SENT_ANYWAY = {
    # These follow from the numbers of examples and from the budget.
    "MetricsWithheld",
    "NoiseRaised",
    "SplitOneSided",
    # This follows from the metrics that are sent.
    # These follow from an update, which already has its noise.
    "NoStepTaken",
    "StepsRounded",
    "ValuesClipped",
}

HARMLESS = frozenset(_FROM_CODE_OR_SETTINGS | _FROM_MACHINE_OR_FILES | _FROM_WHAT_IS_SENT_ANYWAY)

ABOUT_VALUES = frozenset(
    {
        Fault.PREDICTOR_DIFFERS,
        Fault.ROWS_LOST,
        "AccuracyLeftOut",
        "AmbiguousClassAxis",
        "CalibrationMerged",
        "ClassesBalancedLocally",
        Fault.CLASSES_DIFFER,
        "CodeDiffers",
        "ColumnConstant",
        "ExamplesNotCounted",
        Fault.FROZEN_TENSOR_CHANGED,
        Fault.HELD_OUT_EXAMPLES_TRAINED,
        "IntegersRounded",
        "LocalBaselineFailed",
        "LossInMicroBatches",
        "MetricOfLocalModel",
        "PersonsNotCounted",
        "RanksDisagree",
        "ScalerDoesNotFit",
        "SiteDifferencesIgnored",
        "TaskRepeated",
        Fault.UNITS_DIFFER,
        "ValuesBeyondBounds",
        "ValuesDiffer",
        "ValuesMissing",
        "ValuesTakenAsMissing",
    }
)
"""The other built-in warnings of a learner. The values or lengths of examples decide whether they occur."""

ABOUT_VALUES_IN_STORED_LISTS = frozenset(
    {"ExamplesOneAtATime", "MetricsDropped", Fault.NEGATIVE_TARGETS, "RowsDropped", "UnlabelledTestSplit"}
)
"""Further such reasons, which the stored list of an aggregator's group can have."""
