"""Decisions that the spec configures: selection, termination, weighting and staleness. Pure."""
