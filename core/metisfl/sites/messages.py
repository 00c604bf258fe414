"""The kinds of entry in a site's ledger. The approval page and the site's report describe each kind of message."""

from enum import StrEnum


class Message(StrEnum):
    """The kinds of entry for what leaves a site, in the order in which the approval page lists them."""

    SUMS = "sums"
    READY = "ready"
    STATISTICS = "statistics"
    FROZEN = "frozen"
    MODEL = "model"
    UPDATE = "update"
    MASKING = "masking"
    EVALUATION = "evaluation"
    MASKED_METRICS = "maskedMetrics"
    MASKED_VOTE = "maskedVote"
    CODE = "code"
    WARNING = "warning"
    LEAVE = "leave"
    FAILURE = "failure"


NOT_SENT = frozenset(
    {
        "terms",
        "training",
        "evaluating",
        "merging",
        "charge",
        "usage",
        "question",
        "total",
        "vote",
        "analysis",
        "published",
        "similarRows",
    }
)
"""The kinds of entry for what a learner was asked for, and for what it did at the site."""
