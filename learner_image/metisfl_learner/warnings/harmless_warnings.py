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
    "BatchNormFrozen",
    "BatchNormInMicroBatches",
    "BatchNormNotFrozen",
    "BuffersTrainable",
    "DefaultSettingUsed",
    "EarlierLayout",
    "EvaluatedInTrainingMode",
    "EvaluationStateLost",
    "EvaluatorRows",
    "Float16Optimizer",
    "GlobalModelIgnored",
    "GroupNotMasked",
    "GroupOutdated",
    "LightningHooksIgnored",
    "LossIsSum",
    "MetricsRenamed",
    "MonitorUnavailable",
    "NoMetricsLogged",
    "OptimizerChanged",
    "OptimizerNotUsed",
    "OverlapDeclined",
    "ParameterNotInState",
    "ParameterNotRead",
    "ScheduleRestarts",
    "ScoresNotMasked",
    "ScriptSettingsIgnored",
    "SeedNotApplied",
    "SettingIgnored",
    "StatisticsInParameters",
    "StepsAveraged",
    "StepsNotObserved",
    "TermNotApplied",
    "TrainedOutsideModel",
}
_FROM_MACHINE_OR_FILES = {
    "AppFilesShared",
    "BudgetRecordLost",
    "DatasetShared",
    "ExamplesRepeated",  # only between learners on the controller's own machine
    "GpuNotUsed",
    "LearnerStateAhead",
    "LearnerStateAtRisk",
    "LearnerStateLost",
    "LearnerStateNotSaved",
    "ScriptHangs",
    "ScriptRestarted",
    "SheetIgnored",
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
    "MetricsNotMasked",
    # These follow from an update, which already has its noise.
    "NoStepTaken",
    "StepsRounded",
    "ValuesClipped",
}

HARMLESS = frozenset(_FROM_CODE_OR_SETTINGS | _FROM_MACHINE_OR_FILES | _FROM_WHAT_IS_SENT_ANYWAY)

ABOUT_VALUES = frozenset(
    {
        "PredictorDiffers",
        "NegativeTargets",
        "RowsLost",
        "AccuracyLeftOut",
        "AmbiguousClassAxis",
        "CalibrationMerged",
        "ClassesBalancedLocally",
        "ClassesDiffer",
        "CodeDiffers",
        "ColumnConstant",
        "ExamplesNotCounted",
        "ExamplesOneAtATime",
        "FrozenTensorChanged",
        "HeldOutExamplesTrained",
        "IntegersRounded",
        "LocalBaselineFailed",
        "LossInMicroBatches",
        "MetricOfLocalModel",
        "MetricsDropped",
        "PersonsNotCounted",
        "RanksDisagree",
        "RowsDropped",
        "ScalerDoesNotFit",
        "SiteDifferencesIgnored",
        "TaskRepeated",
        "UnitsDiffer",
        "UnlabelledTestSplit",
        "ValuesBeyondBounds",
        "ValuesMissing",
        "ValuesTakenAsMissing",
    }
)
"""The other built-in warnings of a learner. The values or lengths of examples decide whether they occur."""
