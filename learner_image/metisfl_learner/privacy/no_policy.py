"""What stands in for the policy of a learner that has no policy file."""

from collections.abc import Container
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from metisfl.sites.policy import PolicySpec


class _AllNames(Container[str]):
    def __contains__(self, name: object) -> bool:
        return True


class NoPolicy:
    """Has the attributes of `PolicySpec` that the checks read, with values that refuse nothing.

    An empty policy would be stricter, because it lacks the permissions. It would also need pydantic, without which
    learners start faster. The floors of an external site hold all the same (`site_rules.py`).
    """

    # Nothing is limited or required.
    entrypoints = None
    parameters = None
    table = None
    metrics = None
    min_examples = None
    min_batch_size = 0
    min_time_step = None
    max_trainings = None
    max_evaluations = None
    max_statistics = None
    max_sums = None
    secure_aggregation = None
    differential_privacy = None
    protected_person = None
    refuses_similar_rows = False
    row_set_exceptions = None

    # These are allowed.
    analyses = _AllNames()
    masked_metrics = _AllNames()
    received_values = ("*",)
    sent_values = ("*",)
    expressions = True
    allows_time_split = True
    allows_texts = True
    fine_scores = True
    subgroups = True
    masked_votes = True
    gradient_steps = True
    send_initial_model = True
    send_statistics = True
    merge = True

    def allows_regression_details(self, *, masked: bool) -> bool:
        return True

    # Nobody has consented to these. An option can still allow plain updates.
    show_own_sums = False
    plain_updates = None


type Policy = PolicySpec | NoPolicy
"""Through this type, mypy demands a value in `NoPolicy` for each field that a check reads."""
