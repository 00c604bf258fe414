"""Immutable values that the state machine shares with its callers: task ids, reports and evaluations."""
