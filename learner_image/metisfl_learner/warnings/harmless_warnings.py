"""The built-in warnings that a learner sends in a private study, which has private statistics or private metrics.

That a warning occurs is an answer without noise. So a reason belongs here only if the values of rows do not decide it.
Every other warning stays in the site's log, including one that is added later.
"""

_FROM_CODE_OR_SETTINGS = {
    "AppDiffers",
    "ParameterMisspelt",
    "SettingOverridden",
    "ExamplesShared",
    "BaselineWithheld",
    "BatchNormInMicroBatches",
    "DefaultSettingUsed",
    "EarlierLayout",
    "EvaluatedInTrainingMode",
    "EvaluationStateLost",
    "Float16Optimizer",
    "GlobalModelIgnored",
    "LightningHooksIgnored",
    "LossIsSum",
    "NoMetricsLogged",
    "OptimizerChanged",
    "ParameterNotInState",
    "ParameterNotRead",
    "ScoresNotMasked",
    "SettingIgnored",
    "StatisticsInParameters",
    "StepsNotObserved",
    "TermNotApplied",
    "TrainedOutsideModel",
}
_FROM_MACHINE_OR_FILES = {
    "AppFilesShared",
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
        "PredictorDiffers",
        "RowsLost",
        "AccuracyLeftOut",
        "AmbiguousClassAxis",
        "CalibrationMerged",
        "ClassesBalancedLocally",
        "ClassesDiffer",
        "CodeDiffers",
        "ColumnConstant",
        "ExamplesNotCounted",
        "FrozenTensorChanged",
        "HeldOutExamplesTrained",
        "IntegersRounded",
        "LocalBaselineFailed",
        "LossInMicroBatches",
        "MetricOfLocalModel",
        "PersonsNotCounted",
        "RanksDisagree",
        "ScalerDoesNotFit",
        "SiteDifferencesIgnored",
        "TaskRepeated",
        "UnitsDiffer",
        "ValuesBeyondBounds",
        "ValuesDiffer",
        "ValuesMissing",
        "ValuesTakenAsMissing",
    }
)
"""The other built-in warnings of a learner. The values or lengths of examples decide whether they occur."""

ABOUT_VALUES_IN_STORED_LISTS = frozenset(
    {"ExamplesOneAtATime", "MetricsDropped", "NegativeTargets", "RowsDropped", "UnlabelledTestSplit"}
)
"""Further such reasons, which the stored list of an aggregator's group can have."""
