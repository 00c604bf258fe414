"""This module has the base classes for your own aggregation rules, selection policies and analyses: see
docs/training/aggregation.md."""

from metisfl.extensions.analysis import Analysis, AnalysisError, Question, Rows
from metisfl.extensions.interfaces import Aggregation, Candidate, Instruction, Selection, Update, Weights

__all__ = [
    "Aggregation",
    "Analysis",
    "AnalysisError",
    "Candidate",
    "Instruction",
    "Question",
    "Rows",
    "Selection",
    "Update",
    "Weights",
]
