"""Checks a finished run against the documented formulas. Imports nothing of the product but decryption.

Who contributed to a version can depend on timing, so it is read from the history, and checked against what selection
and quorum allow. Everything else is computed. Each check raises AssertionError.
"""

from tests.combinations.oracle import learner_state, masks, metrics, participation, privacy, table, versions
from tests.combinations.oracle.record import Record

CHECKS = (
    participation.check_rounds,
    participation.check_mergers,
    participation.check_updates_count_once,
    participation.check_events_happened,
    versions.check_inputs,
    versions.check_versions,
    versions.check_published_model,
    metrics.check_evaluations,
    metrics.check_member_evaluations,
    metrics.check_evaluator,
    metrics.check_best_version,
    metrics.check_training_metrics,
    masks.check_uploads,
    privacy.check_epsilon,
    privacy.check_ledgers,
    table.check_scaling,
    learner_state.check_control_variates,
    learner_state.check_personal_tensors,
    learner_state.check_baselines,
)


def check(record: Record) -> None:
    for one in CHECKS:
        one(record)
