"""Base classes for your own aggregation rules and selection policies: see docs/extensions.md."""

from metisfl.extensions.interfaces import Aggregation, Candidate, Selection, Update, Weights

__all__ = ["Aggregation", "Candidate", "Selection", "Update", "Weights"]
